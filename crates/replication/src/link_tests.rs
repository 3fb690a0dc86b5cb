//! Tests of the link to the master, message by message.

use redoubt_wire::secret::Secret;

use super::info::{LinkState, TransferInfo};
use super::lineage::ReplId;
use super::link::*;

const HERE: ReplId = ReplId::NONE;

struct Bench {
    link: ReplicaLink,
    log: Vec<String>,
}

impl Bench {
    fn new(resumable: bool, change: impl FnOnce(&mut LinkConfig)) -> Bench {
        let mut config = LinkConfig {
            host: "10.0.0.1".into(),
            port: 6379,
            user: None,
            password: None,
            listening_port: 6380,
            announce_ip: None,
            timeout_ms: 60_000,
            ..LinkConfig::default()
        };
        change(&mut config);
        Bench { link: ReplicaLink::new(0, config, resumable), log: Vec::new() }
    }

    /// The link's outputs, without logs, as text in which line breaks are spaces.
    fn outputs(&mut self) -> Vec<String> {
        let applied = Applied { replid: HERE, offset: 99, fsynced: None, receipt: None, may_differ: false };
        let mut outputs = Vec::new();
        while let Some(output) = self.link.poll_output(&applied) {
            match output {
                LinkOutput::Log(line) => self.log.push(line.text),
                LinkOutput::Send(bytes) => {
                    let text = String::from_utf8(bytes).expect("text");
                    let words = text.split("\r\n").filter(|word| !word.starts_with(['*', '$']));
                    outputs.push(words.collect::<Vec<_>>().join(" ").trim_end_matches(' ').to_owned());
                }
                other => outputs.push(format!("{other:?}")),
            }
        }
        outputs
    }

    fn receive(&mut self, now_ms: u64, text: &str) -> Vec<String> {
        let mut input = text.as_bytes();
        let mut events = Vec::new();
        while let Some(event) = self.link.handle_bytes(now_ms, &mut input) {
            events.push(match event {
                LinkEvent::Payload(part) => format!("Payload {}", String::from_utf8_lossy(&part)),
                LinkEvent::Stream(part) => format!("Stream {}", String::from_utf8_lossy(part)),
                other => format!("{other:?}"),
            });
        }
        if !input.is_empty() {
            events.push(format!("left {}", String::from_utf8_lossy(input)));
        }
        events
    }

    /// Runs the handshake up to PSYNC.
    fn shake_hands(&mut self) -> Vec<String> {
        self.outputs();
        self.link.connected(1);
        self.outputs();
        self.receive(2, "+PONG\r\n");
        self.outputs();
        self.receive(3, "+OK\r\n+OK\r\n+OK\r\n");
        self.outputs()
    }

    /// Drives the link from a lost connection to the start of a payload. Returns how long it waited before it
    /// connected.
    fn ask_again(&mut self, now_ms: u64) -> u64 {
        let at = self.link.poll_timeout().expect("it tries again");
        self.link.handle_timeout(at);
        assert_eq!(self.outputs(), ["Connect"]);
        self.grant(at);
        at - now_ms
    }

    fn grant(&mut self, now_ms: u64) {
        self.shake_hands();
        let events = self.receive(now_ms, &format!("+FULLRESYNC {} 17\r\n$4\r\nab", "a".repeat(40)));
        assert_eq!(events.last().map(String::as_str), Some("Payload ab"));
    }
}

#[test]
fn the_handshake_goes_on_with_a_master_whose_disk_fails() {
    let mut bench = Bench::new(true, |_| {});
    bench.link.connected(1);
    assert_eq!(bench.outputs(), ["Connect", "PING"]);
    bench.receive(2, "-MISCONF Errors writing to the AOF file: No space left on device\r\n");
    assert_eq!(bench.outputs()[0], "REPLCONF listening-port 6380");
}

#[test]
fn the_handshake_says_who_we_are() {
    let mut bench = Bench::new(true, |config| {
        config.user = Some("repl".into());
        config.password = Some(Secret(b"secret".to_vec()));
        config.announce_ip = Some("1.2.3.4".into());
    });
    assert_eq!(bench.outputs(), ["Connect"]);
    assert_eq!(bench.link.state(), LinkState::Connecting);
    bench.link.connected(1);
    assert_eq!(bench.outputs(), ["PING"]);
    assert_eq!(bench.link.state(), LinkState::Handshake);
    assert!(bench.receive(2, "-NOAUTH Authentication required.\r\n").is_empty());
    assert_eq!(
        bench.outputs(),
        [
            "AUTH repl secret",
            "REPLCONF listening-port 6380",
            "REPLCONF ip-address 1.2.3.4",
            "REPLCONF capa eof capa psync2 capa insync capa introduction",
            "REPLCONF version 9.0.0",
        ]
    );
    bench.receive(3, "+OK\r\n+OK\r\n-ERR what?\r\n+OK\r\n");
    assert!(bench.outputs().is_empty());
    bench.receive(3, "-ERR Unrecognized REPLCONF option: version\r\n");
    assert_eq!(bench.outputs(), [format!("PSYNC {HERE} 100")]);
    assert!(
        bench
            .log
            .contains(&"(Non critical) Master does not understand REPLCONF ip-address: -ERR what?".into())
    );
}

#[test]
fn a_missing_password_ends_the_attempt_and_is_named() {
    let mut bench = Bench::new(true, |_| {});
    bench.link.connected(1);
    bench.receive(2, "-NOAUTH Authentication required.\r\n");
    bench.receive(3, "-NOAUTH Authentication required.\r\n");
    assert_eq!(bench.outputs().last().map(String::as_str), Some("Close"));
    assert!(bench.log.iter().any(|line| line.ends_with("Check masterauth.")), "{:?}", bench.log);
}

#[test]
fn a_refused_password_ends_the_attempt() {
    let mut bench = Bench::new(true, |config| config.password = Some(Secret(b"wrong".to_vec())));
    bench.link.connected(1);
    bench.receive(2, "+PONG\r\n");
    bench.receive(3, "-WRONGPASS no\r\n+OK\r\n");
    assert_eq!(bench.outputs().last().map(String::as_str), Some("Close"));
    assert!(bench.log.contains(&"Unable to AUTH to MASTER: -WRONGPASS no".into()));
    assert_eq!((bench.link.state(), bench.link.poll_timeout()), (LinkState::Connect, Some(1003)));
}

#[test]
fn a_full_synchronization_ends_with_an_acknowledgement() {
    let mut bench = Bench::new(false, |_| {});
    assert_eq!(bench.shake_hands(), ["PSYNC ? -1"]);
    let (id, mark) = ("a".repeat(40), "b".repeat(40));
    let events = bench.receive(4, &format!("\n+FULLRESYNC {id} 17\r\n\n\n$EOF:{mark}\r\nDATA{mark}rest"));
    let start =
        format!("StartLoad {{ lineage: Some(({id}, 17)), payload: EofMarked({:?}) }}", mark.as_bytes());
    assert_eq!(events, [start.as_str(), "Payload DATA", "PayloadEnd", "left rest"]);
    assert_eq!(bench.link.state(), LinkState::Sync);
    assert!(!bench.link.wants_bytes());
    bench.link.handle_timeout(1_004);
    assert_eq!(bench.outputs(), ["\n"], "the master must see that we live");
    assert_eq!(bench.link.load_succeeded(2_000), ReplId::parse(id.as_bytes()).map(|id| (id, 17)));
    assert_eq!(bench.outputs(), ["REPLCONF ACK 99"]);
    assert_eq!(bench.receive(2_001, "rest"), ["Stream rest"]);
    assert_eq!(bench.link.poll_timeout(), Some(3_000));
    bench.link.handle_timeout(3_000);
    assert_eq!(bench.outputs(), ["REPLCONF ACK 99"]);
}

#[test]
fn a_payload_of_known_length_ends_by_itself() {
    let mut bench = Bench::new(false, |_| {});
    bench.shake_hands();
    let id = "a".repeat(40);
    bench.receive(4, &format!("+FULLRESYNC {id} 17\r\n"));
    assert_eq!(bench.receive(4, "$6\r\nabc")[1..], ["Payload abc"]);
    let transfer = TransferInfo { total_bytes: 6, read_bytes: 3, last_io_seconds_ago: 2 };
    assert_eq!(bench.link.transfer(2_500), Some(transfer));
    assert_eq!(bench.receive(5, "defSTREAM"), ["Payload def", "PayloadEnd", "left STREAM"]);
    bench.link.load_succeeded(6);
    assert!(bench.outputs().is_empty(), "nothing is held back, so that there is no hurry");
}

#[test]
fn continuing_and_losing_the_link_and_continuing() {
    let mut bench = Bench::new(true, |_| {});
    bench.shake_hands();
    let id = "a".repeat(40);
    let events = bench.receive(4, &format!("+CONTINUE {id}\r\nabc"));
    assert_eq!(events, [format!("Continue(Some({id}))"), "Stream abc".into()]);
    bench.link.closed(5_000, "reset");
    assert_eq!(bench.outputs(), ["Close", "Connect"], "at once");
    assert_eq!(bench.link.down_since_seconds(7_000), Some(2));
    bench.link.connect_failed(5_001, "refused");
    assert_eq!(bench.outputs(), ["Close"]);
    assert_eq!(bench.link.poll_timeout(), Some(6_001), "and then once a second");
    for line in [
        "Connection with master lost.",
        "Reconnecting to MASTER 10.0.0.1:6379",
        "Error condition on socket for SYNC: refused",
    ] {
        assert!(bench.log.contains(&line.into()), "{line}: {:?}", bench.log);
    }
}

#[test]
fn a_master_that_cannot_is_asked_again_later() {
    for refusal in ["-NOMASTERLINK Can't SYNC\r\n", "-LOADING later\r\n"] {
        let mut bench = Bench::new(true, |_| {});
        bench.shake_hands();
        bench.receive(4, refusal);
        assert_eq!(bench.outputs(), ["Close"]);
        assert_eq!(bench.link.poll_timeout(), Some(1_004));
        bench.link.handle_timeout(1_004);
        assert_eq!(bench.outputs(), ["Connect"]);
    }
}

#[test]
fn a_master_without_psync_is_asked_with_sync() {
    let mut bench = Bench::new(true, |_| {});
    bench.shake_hands();
    bench.receive(4, "-ERR unknown command 'PSYNC'\r\n");
    assert_eq!(bench.outputs(), ["SYNC"]);
    assert_eq!(bench.receive(5, "$2\r\nab")[1..], ["Payload ab", "PayloadEnd"]);
    assert_eq!(bench.link.load_succeeded(6), None);
    bench.link.request_ack();
    assert!(bench.outputs().is_empty(), "it would not understand");
    assert!(!bench.link.is_resumable());
}

#[test]
fn a_master_that_continues_what_we_do_not_have_is_asked_with_sync() {
    let mut bench = Bench::new(false, |_| {});
    bench.shake_hands();
    assert!(bench.receive(4, "+CONTINUE\r\n").is_empty());
    assert_eq!(bench.outputs(), ["SYNC"]);
}

#[test]
fn silence_and_cut_lines_time_out() {
    let mut bench = Bench::new(true, |_| {});
    assert_eq!(bench.link.poll_timeout(), Some(1_000));
    bench.link.connected(1);
    bench.receive(10, "+PO");
    assert_eq!(bench.link.poll_timeout(), Some(5_010));
    bench.link.handle_timeout(5_010);
    bench.outputs();
    assert!(bench.log.contains(&"Master did not respond to command during SYNC handshake".into()));
    bench.link.handle_timeout(6_010);
    bench.link.handle_timeout(66_010);
    assert_eq!(bench.outputs(), ["Connect", "Close", "Connect"]);
    assert!(bench.log.contains(&"Timeout connecting to the MASTER...".into()));
}

#[test]
fn a_connection_that_hangs_is_soon_tried_anew() {
    for (host, limits_s) in [("10.0.0.1", [1, 2, 4, 8, 8]), ("master", [1, 2, 4, 8, 16])] {
        let mut bench = Bench::new(true, |config| config.host = host.into());
        bench.outputs();
        let mut now_ms = 0;
        for limit_s in limits_s {
            now_ms += limit_s * 1_000;
            assert_eq!(bench.link.poll_timeout(), Some(now_ms));
            bench.link.handle_timeout(now_ms);
            assert_eq!(bench.outputs(), ["Close", "Connect"]);
        }
    }
}

#[test]
fn an_endless_line_is_cut_off() {
    let mut bench = Bench::new(true, |_| {});
    bench.link.connected(1);
    assert!(bench.receive(2, &"x".repeat(100_000)).is_empty());
    assert_eq!(bench.outputs().last().map(String::as_str), Some("Close"));
    assert!(bench.link.line.capacity() < 1024);
    let cause = "Failed to read response from the server: line too long, it begins with 'xxx";
    assert!(bench.log.iter().any(|line| line.starts_with(cause)), "{:?}", bench.log);
}

#[test]
fn a_master_that_turns_replicas_away_is_quoted() {
    let mut bench = Bench::new(true, |_| {});
    bench.link.connected(1);
    let why =
        format!("-DENIED Redis is running in protected mode because {} and that is why.", "x".repeat(900));
    bench.receive(2, &format!("{why}\r\n"));
    assert_eq!(bench.outputs().last().map(String::as_str), Some("Close"));
    assert!(bench.log.contains(&format!("Error reply to PING from master: '{why}'")), "{:?}", bench.log);
}

#[test]
fn the_pause_grows_with_every_snapshot_that_fails() {
    let mut bench = Bench::new(false, |_| {});
    bench.grant(4);
    let mut now_ms = 4;
    for pause_ms in [1_000, 2_000, 4_000, 8_000, 16_000, 32_000, 60_000, 60_000] {
        bench.link.load_failed(now_ms);
        assert_eq!(bench.outputs(), ["Close"]);
        assert_eq!(bench.ask_again(now_ms), pause_ms);
        now_ms += pause_ms;
    }
    assert_eq!(bench.receive(now_ms, "cd"), ["Payload cd", "PayloadEnd"]);
    bench.link.load_succeeded(now_ms);
    bench.link.closed(now_ms + 10_000, "reset");
    assert_eq!(bench.outputs(), ["Close", "Connect"], "a link that was up is made anew at once");
}

#[test]
fn a_bad_announcement_is_not_retried_in_a_hot_loop() {
    for bad in ["$-5\r\n", "-ERR no\r\n", "HTTP/1.1 400\r\n", "$EOF:short\r\n"] {
        let mut bench = Bench::new(true, |_| {});
        bench.shake_hands();
        let events = bench.receive(4, &format!("+FULLRESYNC {} 17\r\n{bad}", "a".repeat(40)));
        assert!(events.is_empty(), "{events:?}");
        assert_eq!(bench.outputs(), ["Close"]);
        assert_eq!(bench.link.poll_timeout(), Some(1_004), "a second later");
    }
}

#[test]
fn a_target_that_refuses_a_failover_is_not_synchronized_from() {
    let mut bench = Bench::new(true, |_| {});
    bench.link.request_takeover();
    assert_eq!(bench.shake_hands(), [format!("PSYNC {HERE} 100 FAILOVER")]);
    bench.receive(4, "-ERR PSYNC FAILOVER replid must match my replid.\r\n");
    assert_eq!(bench.link.takeover(), Takeover::Refused);
    assert_eq!(bench.outputs(), ["Close"]);
}

#[test]
fn a_target_that_is_a_master_without_having_been_asked_refuses() {
    let mut bench = Bench::new(true, |_| {});
    bench.link.request_takeover();
    bench.shake_hands();
    bench.receive(4, "-ERR PSYNC FAILOVER can't be sent to a master.\r\n");
    assert_eq!(bench.link.takeover(), Takeover::Refused);
}

#[test]
fn an_answer_that_was_lost_is_asked_for_again() {
    let mut bench = Bench::new(true, |_| {});
    bench.link.request_takeover();
    bench.shake_hands();
    bench.link.closed(5, "Connection closed by the master");
    assert_eq!(bench.link.takeover(), Takeover::Wanted { asked: 1 }, "it may have taken over or not");
    assert_eq!(bench.outputs(), ["Close"]);
    bench.link.handle_timeout(1_005);
    assert_eq!(bench.outputs(), ["Connect"]);
    assert_eq!(bench.shake_hands(), [format!("PSYNC {HERE} 100 FAILOVER")]);
    bench.receive(1_010, "-ERR PSYNC FAILOVER can't be sent to a master.\r\n");
    assert_eq!(bench.link.takeover(), Takeover::Granted);
    assert_eq!(bench.outputs(), [format!("PSYNC {HERE} 100")]);
    bench.receive(1_011, "+CONTINUE\r\n");
    assert_eq!(bench.link.state(), LinkState::Connected);
}

#[test]
fn after_an_answer_that_was_lost_only_one_that_tells_counts() {
    for (answer, expected, next) in [
        ("-LOADING Redis is loading\r\n", Takeover::Wanted { asked: 2 }, "Close".to_owned()),
        ("-NOPERM this user has no permissions\r\n", Takeover::Wanted { asked: 2 }, "Close".to_owned()),
        (
            "-ERR PSYNC FAILOVER replid must match my replid.\r\n",
            Takeover::Granted,
            format!("PSYNC {HERE} 100"),
        ),
    ] {
        let mut bench = Bench::new(true, |_| {});
        bench.link.request_takeover();
        bench.shake_hands();
        bench.link.closed(5, "Connection closed by the master");
        bench.outputs();
        bench.link.handle_timeout(1_005);
        bench.outputs();
        bench.shake_hands();
        bench.receive(1_010, answer);
        assert_eq!(bench.link.takeover(), expected, "{answer}");
        assert_eq!(bench.outputs(), [next]);
    }
}

/// After a command of the master has failed on the replica, the next connection repairs the data with a full sync. That
/// would not help if the replica lacks the command.
#[test]
fn a_replica_that_differs_from_its_master_asks_for_all_of_it_when_that_helps() {
    for copy_helps in [true, false] {
        let mut bench = Bench::new(true, |_| {});
        bench.shake_hands();
        bench.receive(3, "+CONTINUE\r\n");
        assert_eq!(bench.link.failed_commands(), 0);
        bench.link.note_failed_command(copy_helps);
        bench.link.note_failed_command(false);
        assert_eq!((bench.link.failed_commands(), bench.link.is_resumable()), (2, !copy_helps));
        bench.link.closed(20_000, "gone");
        let asked = bench.shake_hands();
        let wanted = if copy_helps { "PSYNC ? -1".to_owned() } else { format!("PSYNC {HERE} 100") };
        assert_eq!(asked, [wanted]);
        bench.receive(20_001, &format!("+FULLRESYNC {} 17\r\n$2\r\nab", "a".repeat(40)));
        bench.link.load_succeeded(20_002);
        assert_eq!((bench.link.failed_commands(), bench.link.is_resumable()), (0, true), "it has a new copy");
    }
}
