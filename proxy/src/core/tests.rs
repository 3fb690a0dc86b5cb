//! One client against a node that the test plays: the cases that the simulator's commands do not reach.

use proptest::prelude::*;
use redoubt_wire::resp::value::{Value, decode, encode_command};

use super::finder::{Address, Finder, Report, UNSUPPORTED_MS};
use super::*;

const MASTER: &str = "*2\r\n+role\r\n+master\r\n";

/// The answer to the opening of a session, from the process `node`.
fn opened(node: char, verdict: &str, kept: &str) -> String {
    format!("{MASTER}*3\r\n$1\r\n{node}\r\n${}\r\n{verdict}\r\n${}\r\n{kept}\r\n", verdict.len(), kept.len())
}

struct Bench {
    client: Client,
    now_ms: u64,
    ending: Option<Ending>,
    is_reachable: bool,
}

impl Bench {
    fn new() -> Bench {
        let terms = Rc::new(Terms::new(30_000, true));
        Bench { client: Client::new(terms, 7), now_ms: 0, ending: None, is_reachable: true }
    }

    /// A client whose node `a` has answered a PING, with a session if the `verdict` is not "off".
    fn linked(verdict: &str) -> Bench {
        let mut bench = Bench::new();
        bench.send("PING").node(&opened('a', verdict, "")).node("+PONG\r\n");
        assert_eq!((bench.sent(), bench.told()), ("HELLO 2, PING".into(), "+PONG\r\n".into()));
        bench
    }

    fn input(&mut self, input: Input<'_>) -> &mut Bench {
        self.client.handle(self.now_ms, input);
        self.pass(0)
    }

    fn pass(&mut self, ms: u64) -> &mut Bench {
        self.now_ms += ms;
        self.client.handle_timeout(self.now_ms);
        while let Some(output) = self.client.poll_output() {
            match output {
                Output::Connect if self.is_reachable => self.client.handle(self.now_ms, Input::Connected(1)),
                Output::Close(ending) => self.ending = Some(ending),
                _ => {}
            }
        }
        self
    }

    fn send(&mut self, commands: &str) -> &mut Bench {
        let mut bytes = Vec::new();
        commands.split(", ").for_each(|line| encode_command(&mut bytes, &Vec::from_iter(line.split(' '))));
        self.input(Input::FromClient(&bytes))
    }

    fn node(&mut self, replies: &str) -> &mut Bench {
        self.input(Input::FromNode(replies.as_bytes()))
    }

    /// Breaks the link, and has the node `b` greet the next.
    fn fail_over(&mut self, verdict: &str, kept: &str) -> &mut Bench {
        self.input(Input::LinkLost).pass(100).sent();
        self.node(&opened('b', verdict, kept))
    }

    /// The commands that the node has got since the last call, without frames.
    fn sent(&mut self) -> String {
        let mut commands = Vec::new();
        while let Some((Value::Array(words), len)) = decode(self.client.to_node.bytes()).unwrap() {
            let words =
                Vec::from_iter(words.iter().map(|word| String::from_utf8_lossy(word.as_bytes().unwrap())));
            commands.push(words.join(" "));
            self.client.to_node.consume(len);
        }
        commands.retain(|command| !command.starts_with("REDOUBT.SESSION"));
        commands.join(", ")
    }

    fn told(&mut self) -> String {
        let text = String::from_utf8_lossy(self.client.to_client.bytes()).into();
        self.client.to_client.clear();
        text
    }
}

#[test]
fn a_new_link_gets_what_the_node_has_accepted() {
    let mut bench = Bench::new();
    bench.send("HELLO 3 AUTH app secret SETNAME web, AUTH app wrong, SELECT 3, SELECT 99, CLIENT TRACKING ON, SUBSCRIBE a b");
    bench.node("%0\r\n").node("-WRONGPASS\r\n").node(&opened('a', "doubt", ""));
    bench.node("+OK\r\n").node("-ERR DB index is out of range\r\n").node("+OK\r\n");
    let confirmation = |name| format!(">3\r\n$9\r\nsubscribe\r\n$1\r\n{name}\r\n:1\r\n");
    bench.node(&confirmation('a')).node(&confirmation('b')).told();

    bench.input(Input::MasterChanged).pass(1);
    assert_eq!(bench.sent(), "AUTH app secret, HELLO 3 SETNAME web");
    bench.node("+OK\r\n").node(&opened('b', "known", "")).send("GET k");
    assert_eq!(bench.sent(), "SELECT 3, CLIENT TRACKING ON, subscribe a, subscribe b");
    bench.node("+OK\r\n+OK\r\n").node(&confirmation('a')).node(&confirmation('b'));
    assert_eq!(bench.sent(), "GET k");
    assert_eq!(bench.told(), ">2\r\n$10\r\ninvalidate\r\n_\r\n".repeat(2));
}

#[test]
fn a_blocked_command_waits_for_its_remaining_time() {
    for (first, second) in [
        ("BRPOP jobs 5", "BRPOP jobs 2.900"),
        ("BLMPOP 0.5 1 jobs LEFT", "BLMPOP 0.001 1 jobs LEFT"),
        ("BRPOP jobs 0", "BRPOP jobs 0"),
        (
            "XREADGROUP GROUP block c BLOCK 9000 STREAMS s >",
            "XREADGROUP GROUP block c BLOCK 6900 STREAMS s >",
        ),
    ] {
        let mut bench = Bench::linked("doubt");
        assert_eq!(bench.send(first).pass(2000).fail_over("known", "").sent(), second);
    }
}

#[test]
fn what_no_master_can_vouch_for_closes_the_client_without_a_reply() {
    for (verdict, commands) in [
        ("off", "INCR n"),
        ("off", "PUBLISH c m"),
        ("doubt", "SHUTDOWN"),
        ("doubt", "MULTI, CONFIG SET a b, EXEC"),
        ("doubt", "XREAD BLOCK 0 STREAMS s $"),
        ("doubt", "CLIENT REPLY OFF"),
        ("doubt", "MONITOR"),
    ] {
        let mut bench = Bench::linked(verdict);
        bench.send(commands).input(Input::LinkLost);
        assert!(bench.ending.is_some() && bench.told().is_empty(), "{commands}");
    }
}

#[test]
fn nothing_is_sent_again_for_a_client_that_has_left() {
    let mut bench = Bench::linked("doubt");
    bench.is_reachable = false;
    bench.send("INCR n").input(Input::LinkLost).input(Input::ClientLeft);
    assert_eq!(bench.ending, Some(Ending::Ordinary));

    let mut bench = Bench::new();
    bench.send("INCR n").input(Input::ClientLeft).node(&opened('a', "doubt", "")).node(":1\r\n");
    assert_eq!((bench.told(), bench.ending), (":1\r\n".into(), Some(Ending::Ordinary)));
}

#[test]
fn a_client_that_has_left_keeps_no_link_waiting_for_ever() {
    let mut bench = Bench::linked("doubt");
    assert_eq!(bench.send("WAIT 5 0").input(Input::ClientLeft).ending, Some(Ending::Ordinary));

    // RESET has ended the transaction, so this pop blocks.
    let mut bench = Bench::linked("doubt");
    bench
        .send("MULTI, RESET, BRPOP jobs 0")
        .node("+OK\r\n")
        .node("+RESET\r\n")
        .node(&opened('a', "doubt", ""));
    assert_eq!(bench.input(Input::ClientLeft).ending, Some(Ending::Ordinary));
}

#[test]
fn a_request_that_breaks_every_link_is_given_up() {
    let mut bench = Bench::linked("doubt");
    bench.send("EVAL loop 0");
    for _ in 0..3 {
        assert_eq!(bench.fail_over("known", "").sent(), "EVAL loop 0");
    }
    assert_eq!(bench.input(Input::LinkLost).ending, Some(Ending::Repeated("EVAL".into())));
}

#[test]
fn the_wait_for_a_master_ends_with_an_error_only_if_nothing_has_run() {
    for (command, is_told) in [("GET k", true), ("INCR n", false)] {
        let mut bench = Bench::linked("doubt");
        bench.is_reachable = false;
        assert_eq!(bench.send(command).input(Input::LinkLost).pass(29_999).ending, None);
        assert_eq!(bench.pass(1).ending, Some(Ending::NoMaster));
        assert_eq!(bench.told().starts_with("-MASTERDOWN"), is_told);
    }
}

#[test]
fn a_master_that_loses_its_set_amid_the_greeting_is_asked_again() {
    const UNCOMMITTED: &str = "-UNCOMMITTED The command was executed\r\n";
    for replies in [UNCOMMITTED.into(), format!("+OK\r\n{MASTER}{UNCOMMITTED}")] {
        let mut bench = Bench::new();
        bench.send("AUTH secret, INCR n").node("+OK\r\n").node(&opened('a', "doubt", "")).told();
        bench.input(Input::LinkLost).pass(100).node(&replies).pass(100);
        bench.node("+OK\r\n").node(&opened('b', "known", ":1\r\n"));
        assert_eq!((bench.told(), bench.ending), (":1\r\n".into(), None));
    }
}

#[test]
fn a_node_without_sessions_is_asked_again_soon_and_then_ever_more_rarely() {
    let mut bench = Bench::linked("off");
    assert_eq!(bench.pass(50).send("INCR n").sent(), "HELLO 2");
    assert_eq!(bench.node(&opened('a', "off", "")).node(":1\r\n").sent(), "INCR n");
    assert_eq!(bench.pass(50).send("INCR n").node(":2\r\n").sent(), "INCR n");
    assert_eq!(bench.pass(50).send("INCR n").sent(), "HELLO 2");
    bench.node(&opened('a', "doubt", "")).told();
    assert_eq!(bench.fail_over("known", ":3\r\n").told(), ":3\r\n");
}

#[test]
fn the_position_goes_before_a_write_and_before_reads_only_now_and_then() {
    let mut bench = Bench::linked("doubt");
    let mut has_position = |command: &str, reply: &str| {
        let has_position =
            bench.send(command).client.to_node.bytes().starts_with(b"*4\r\n$15\r\nREDOUBT.SESSION");
        bench.node(reply).sent();
        has_position
    };
    assert!(!has_position("GET a", &format!("+{}\r\n", "x".repeat(5000))));
    assert!(has_position("GET a", ":1\r\n"));
    assert!(!has_position("GET a", ":1\r\n"));
    assert!(has_position("INCR a", ":2\r\n"));
}

#[test]
fn the_settings_on_a_new_link_do_not_shift_the_numbers_of_reads() {
    let mut bench = Bench::linked("doubt");
    bench.send("SELECT 1").node("+OK\r\n").send("EVAL_RO x 0").fail_over("known", "").node("+OK\r\n");
    let mut expected = Vec::new();
    for line in ["SELECT 1", "REDOUBT.SESSION at 3 4", "EVAL_RO x 0"] {
        encode_command(&mut expected, &Vec::from_iter(line.split(' ')));
    }
    assert_eq!(bench.client.to_node.bytes().escape_ascii().to_string(), expected.escape_ascii().to_string());
}

#[test]
fn no_question_comes_between_client_caching_and_its_read() {
    let mut bench = Bench::linked("off");
    bench.send("CLIENT CACHING yes").node("+OK\r\n").sent();
    assert_eq!(bench.pass(20_000).send("GET k").sent(), "GET k");
}

#[test]
fn a_replica_gets_no_request() {
    let mut bench = Bench::new();
    bench.send("GET k").node("*2\r\n+role\r\n+replica\r\n-ERR unknown command\r\n");
    assert!(!bench.pass(100).sent().contains("GET"));
}

#[test]
fn a_cursor_of_another_node_begins_again() {
    let mut bench = Bench::linked("doubt");
    let told = bench.send("HSCAN h 0").node("*2\r\n$2\r\n17\r\n*0\r\n").told();
    let cursor = told.lines().nth(2).unwrap();
    assert!(cursor.parse::<u64>().unwrap() < 1 << 53);
    bench.sent();
    assert_eq!(bench.send(&format!("HSCAN h {cursor}")).sent(), "HSCAN h 17");
    assert_eq!(bench.fail_over("known", "").sent(), "HSCAN h 0");
    assert_eq!(bench.node("*2\r\n$1\r\n0\r\n*0\r\n").told(), "*2\r\n$1\r\n0\r\n*0\r\n");
}

#[test]
fn wait_does_not_speak_for_writes_that_the_master_may_lack() {
    for (verdict, goes_on) in [("known", true), ("off", false)] {
        let mut bench = Bench::linked("doubt");
        bench.send("INCR n").node(":1\r\n").send("WAIT 1 0").fail_over(verdict, "");
        assert_eq!(bench.ending.is_none(), goes_on);
    }
}

#[test]
fn a_subscriber_that_its_node_has_closed_is_closed_too() {
    let mut bench = Bench::linked("doubt");
    bench.send("SUBSCRIBE a").node("*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n");
    bench.input(Input::LinkLost).pass(1).node(&opened('a', "known", ""));
    assert!(matches!(bench.ending, Some(Ending::Unmovable(_))));
}

#[test]
fn a_subscriber_outlasts_failovers_that_follow_each_other_closely() {
    const CONFIRMED: &str = "*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n";
    let mut bench = Bench::linked("doubt");
    bench.send("SUBSCRIBE a").node(CONFIRMED);
    for node in "bc".chars().cycle().take(100) {
        bench.input(Input::LinkLost).pass(100).node(&opened(node, "known", "")).node(CONFIRMED).pass(500);
    }
    assert_eq!(bench.ending, None);
}

#[test]
fn a_worker_outlasts_failovers_that_follow_each_other_closely() {
    let mut bench = Bench::linked("doubt");
    bench.send("BRPOP jobs 0");
    for node in "bc".chars().cycle().take(100) {
        bench.input(Input::LinkLost).pass(100).node(&opened(node, "known", "")).pass(200);
    }
    assert_eq!((bench.sent().ends_with("BRPOP jobs 0"), bench.ending), (true, None));
}

#[test]
fn a_master_that_keeps_restarting_and_refusing_is_not_waited_for_longer() {
    let mut bench = Bench::linked("off");
    bench.send("GET k");
    for node in "bc".chars().cycle().take(30) {
        bench.node("-LOADING Redis is loading\r\n").pass(2000).node(&opened(node, "off", ""));
    }
    assert_eq!(bench.ending, Some(Ending::NoMaster));
}

#[test]
fn without_resubscribe_a_subscriber_learns_of_a_move() {
    for (command, reply, goes_on) in
        [("SUBSCRIBE a", "*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n", false), ("GET a", "$-1\r\n", true)]
    {
        let mut bench = Bench::linked("doubt");
        bench.client.terms = Rc::new(Terms::new(30_000, false));
        assert_eq!(bench.send(command).node(reply).input(Input::MasterChanged).ending.is_none(), goes_on);
    }
}

/// A library that reconnects subscribes to all its channels in one command. Work for each pair of them would take hours here.
#[test]
fn one_command_subscribes_to_many_channels() {
    let (mut bench, names) =
        (Bench::linked("doubt"), Vec::from_iter((100_000..200_000).map(|n| n.to_string())));
    let confirmations = String::from_iter(
        names.iter().map(|name| format!("*3\r\n$9\r\nsubscribe\r\n$6\r\n{name}\r\n:1\r\n")),
    );
    assert!(
        bench.send(&format!("SUBSCRIBE {}", names.join(" "))).node(&confirmations).told() == confirmations
    );
}

#[test]
fn a_new_node_gets_the_text_of_a_script_until_it_has_run_it() {
    const BY_SHA: &str = "EVALSHA 11F6AD8EC52A2984ABAAFD7C3B516503785C2072 1 k";
    let mut bench = Bench::linked("doubt");
    assert_eq!(bench.send("EVAL x 0").node(":1\r\n").send(BY_SHA).sent(), format!("EVAL x 0, {BY_SHA}"));
    assert_eq!(bench.fail_over("known", "").sent(), "EVAL x 1 k");
    bench.node("-OOM\r\n");
    for outcome in ["*-1\r\n", "*1\r\n:1\r\n"] {
        assert_eq!(bench.send(&format!("MULTI, {BY_SHA}, EXEC")).sent(), "MULTI, EVAL x 1 k, EXEC");
        bench.node("+OK\r\n+QUEUED\r\n").node(outcome);
    }
    assert_eq!(bench.send(BY_SHA).sent(), BY_SHA);
}

#[test]
fn an_error_that_a_script_has_made_up_is_no_refusal() {
    let mut bench = Bench::linked("off");
    assert_eq!(bench.send("EVAL x 0").node("-MOVED already\r\n").told(), "-MOVED already\r\n");
    assert_eq!(bench.send("EVAL x 0").node("-MOVED 7 host:6379\r\n").told(), "");
}

#[test]
fn after_a_long_reply_writes_wait_for_reads() {
    let mut bench = Bench::linked("doubt");
    assert_eq!(bench.send("GET k, INCR n").sent(), "GET k, INCR n");
    bench.node(&format!("+{}\r\n:1\r\n", "x".repeat(20_000)));
    assert_eq!(bench.send("GET k, INCR n").sent(), "GET k");
    assert_eq!(bench.node("$-1\r\n").sent(), "INCR n");
}

#[test]
fn no_command_in_a_request_of_http_reaches_the_node() {
    let mut bench = Bench::linked("doubt");
    bench.input(Input::FromClient(b"POST / HTTP/1.1\r\nHost: localhost\r\n\r\nFLUSHALL\r\n"));
    assert_eq!((bench.sent(), bench.ending), (String::new(), Some(Ending::Ordinary)));
}

#[test]
fn a_lower_epoch_counts_only_when_nobody_names_the_master_any_more() {
    let report = |port, epoch| Report { master: Address { host: "h".into(), port }, epoch };
    let mut finder = Finder::default();
    assert!(finder.handle(0, report(1, 5)));
    assert!(finder.handle(1, report(2, 6)));
    assert!(!finder.handle(UNSUPPORTED_MS, report(2, 6)));
    assert!(!finder.handle(2 * UNSUPPORTED_MS - 1, report(1, 5)));
    assert!(finder.handle(2 * UNSUPPORTED_MS, report(1, 5)));
}

#[test]
fn a_cluster_has_to_have_one_shard() {
    let source = Address { host: "first".into(), port: 1 };
    let read = |text: String| Report::of_cluster(&Value::Bulk(text.into()), &source);
    let one = "a :7@17 myself,master - 0 0 4 connected 0-9\nb ::1:8@18 master,fail - 0 0 3 connected\n";
    assert_eq!(read(one.into()), Ok(Report { master: Address { host: "first".into(), port: 7 }, epoch: 4 }));
    assert!(read(format!("{one}c h:9@19 master - 0 0 5 connected 10\n")).unwrap_err().contains("2 shards"));
}

proptest! {
    #[test]
    fn no_bytes_of_either_side_cause_a_panic(steps in prop::collection::vec((0..4, 0..14usize), 0..40)) {
        const REQUESTS: [&str; 14] = [
            "MULTI", "EXEC", "SELECT", "SUBSCRIBE", "UNSUBSCRIBE", "HELLO 3 AUTH", "SCAN", "BRPOP", "XREAD BLOCK",
            "XREADGROUP", "CLIENT, EVAL", "CLIENT CAPA x", "RESET", "INCR n, EVALSHA",
        ];
        const REPLIES: [&str; 14] = [
            "+OK\r\n", "+OK\r\n+OK\r\n", "-ERR\r\n", "-MOVED 1 a:1\r\n", "*3\r\n", "$1\r\n", ">0\r\n", "*-1\r\n", "?",
            ">1\r\n$9\r\ndismissed\r\n", ">1\r\n$9\r\nsubscribe\r\n", "*2\r\n$1\r\n5\r\n:1\r\n", "+QUEUED\r\n", MASTER,
        ];
        let mut bench = Bench::linked("doubt");
        for (action, index) in steps {
            match action {
                0 | 1 => bench.send(REQUESTS[index]),
                2 => bench.node(REPLIES[index]),
                _ => bench.fail_over("known", REPLIES[index]),
            };
        }
        prop_assert!(bench.client.head <= bench.client.next && bench.client.next <= bench.client.queue.len());
    }
}
