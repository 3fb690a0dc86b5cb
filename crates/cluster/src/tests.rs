//! Tests of the state machine, one node at a time: its replies to clients, and how it handles nonsensical messages.

use proptest::prelude::*;
use rand::{RngExt, SeedableRng};
use redoubt_wire::resp::reply::{Protocol, Reply};

use super::message::{Body, Extension, Flags, Gossip, Header, Heartbeat, Marks, Refusal};
use super::sim::plan::{Plan, id, ip};
use super::*;

/// A node of a cluster of three masters and three replicas, which has not received any message yet.
pub(super) fn node(host: usize, now: Now) -> Cluster {
    let plan = Plan::small(3, 1);
    Cluster::new(plan.config(host), Some(NodesConf::parse(&plan.files()[host], false).unwrap()), 1, now)
}

pub(super) fn replied(write: impl FnOnce(&mut Reply)) -> String {
    let mut reply = Reply::new(Protocol::Resp2);
    write(&mut reply);
    String::from_utf8(reply.buf).unwrap().replace("\r\n", " ")
}

#[test]
fn nodes_are_told_as_in_the_file_without_what_is_for_the_node_itself() {
    let text = node(0, Now::default()).describe_nodes(false);
    assert_eq!(text.lines().count(), 6);
    let me = format!("{} 10.0.0.1:7000@17000 myself,master - 0 0 1 connected 0-5460", id(0));
    assert!(text.lines().any(|line| line == me), "{text}");
    let replica = format!("{} 10.0.0.5:7000@17000 slave {} 0 0 2 disconnected", id(4), id(1));
    assert!(text.lines().any(|line| line == replica), "{text}");
}

#[test]
fn slots_and_shards_name_masters_and_replicas_that_work() {
    let cluster = node(0, Now::default());
    let audience = Audience::default();
    let slots = replied(|reply| cluster.reply_slots(audience, reply));
    let first = format!("*3 *3 :0 :5460 *4 $8 10.0.0.1 :7000 $40 {} *0 ", id(0));
    assert!(slots.starts_with(&first), "a replica without data is not shown: {slots}");
    let unknown = Audience { endpoints: Endpoints::Unknown, ..audience };
    let slots = replied(|reply| cluster.reply_slots(unknown, reply));
    assert!(slots.starts_with("*3 *3 :0 :5460 *4 $-1 :7000 "), "{slots}");
    assert!(slots.contains("*2 $2 ip $8 10.0.0.1 "), "{slots}");
    let shards = replied(|reply| cluster.reply_shards(Endpoints::Ip, reply));
    assert!(shards.starts_with("*3 *4 $5 slots *2 :0 :5460 $5 nodes *2 *14 $2 id $40 "), "{shards}");
    assert_eq!(shards.matches("$4 role $7 replica").count(), 3);
    assert_eq!(shards.matches("$6 health $7 loading").count(), 3);
}

#[test]
fn info_counts_slots_and_messages() {
    let info = node(4, Now::default()).describe_state(7);
    assert!(
        info.starts_with("cluster_state:ok\r\ncluster_slots_assigned:16384\r\ncluster_slots_ok:16384\r\n")
    );
    for line in ["cluster_known_nodes:6", "cluster_size:3", "cluster_current_epoch:3", "cluster_my_epoch:2"] {
        assert!(info.contains(line), "{line} is not in {info}");
    }
    assert!(info.ends_with("total_cluster_links_buffer_limit_exceeded:7\r\n"));
}

#[test]
fn commands_are_refused_in_the_words_of_redis() {
    let now = Now::default();
    let mut master = node(0, now);
    let mut replica = node(3, now);
    let slot = |slot: u16| SlotSet::from_iter([slot]);
    let set = |slot, change| Command::SetSlot { slot, change };
    let stranger = NodeId::parse(&[b'a'; 40]).unwrap();
    for (command, error) in [
        (Command::AddSlots(slot(7)), "Slot 7 is already busy"),
        (Command::FlushSlots { holds_keys: true }, "DB must be empty to perform CLUSTER FLUSHSLOTS."),
        (Command::Forget(id(0)), "I tried hard but I can't forget myself..."),
        (Command::Replicate { master: id(0), holds_keys: false }, "Can't replicate myself"),
        (
            Command::Replicate { master: id(4), holds_keys: false },
            "I can only replicate a master, not a replica.",
        ),
        (
            Command::Replicate { master: id(1), holds_keys: false },
            "To set a master the node must be empty and without assigned slots.",
        ),
        (Command::Failover(Takeover::Forced), "You should send CLUSTER FAILOVER to a replica"),
        (set(16000, SlotChange::Migrating(id(1))), "I'm not the owner of hash slot 16000"),
        (set(1, SlotChange::Importing(id(1))), "I'm already the owner of hash slot 1"),
        (set(1, SlotChange::Migrating(id(4))), "Target node is not a master"),
        (
            set(1, SlotChange::Node { owner: id(1), holds_keys: true }),
            "Can't assign hashslot 1 to a different node while I still hold keys for this hash slot.",
        ),
        (
            Command::SetConfigEpoch(9),
            "The user can assign a config epoch only when the node does not know any other node.",
        ),
        (
            Command::Reset { hard: false, holds_keys: true },
            "CLUSTER RESET can't be called with master nodes containing keys",
        ),
        (
            Command::Meet { ip: "example.org".into(), port: 7000, bus_port: None },
            "Invalid node address specified: example.org:7000",
        ),
    ] {
        assert_eq!(master.command(now, command.clone()), Err(error.into()), "{command:?}");
    }
    let unknown = format!("Unknown node {stranger}");
    assert_eq!(master.command(now, Command::Forget(stranger)), Err(unknown));
    assert_eq!(replica.command(now, Command::Forget(id(0))), Err("Can't forget my master!".into()));
    let down = "Master is down or failed, please use CLUSTER FAILOVER FORCE";
    assert_eq!(replica.command(now, Command::Failover(Takeover::Agreed)), Err(down.into()));
}

#[test]
fn a_hard_reset_makes_a_new_node() {
    let now = Now::default();
    let mut replica = node(3, now);
    let before = replica.id();
    assert_eq!(replica.command(now, Command::Reset { hard: true, holds_keys: true }), Ok(Done::Ok));
    assert_ne!(replica.id(), before);
    assert_eq!(replica.describe_nodes(false).lines().count(), 1);
    let outputs: Vec<_> = std::iter::from_fn(|| replica.poll_output()).collect();
    assert!(outputs.contains(&Output::DropData));
}

#[test]
fn a_vote_waits_for_the_disk_and_a_failed_write_is_tried_again() {
    let at = |ms| Now { ms, unix_ms: 0 };
    let mut voter = node(1, at(0));
    let conn = ConnId::In(1);
    let outputs =
        |cluster: &mut Cluster| -> Vec<Output> { std::iter::from_fn(|| cluster.poll_output()).collect() };
    let written = |outputs: &[Output]| {
        outputs.iter().find_map(|o| if let Output::Persist { seq, .. } = o { Some(*seq) } else { None })
    };
    let votes = |outputs: &[Output]| {
        outputs
            .iter()
            .filter(|o| matches!(o, Output::Send { message, .. } if message.body == Body::Vote))
            .count()
    };
    voter.handle(at(1), Input::Accepted { conn, local_ip: ip(1).into(), peer_ip: ip(3).into() });
    // A master that has just started does not vote: it may have been replaced.
    for ms in (2..4000).step_by(40) {
        for (host, conn) in [(0, ConnId::In(2)), (2, ConnId::In(3))] {
            voter.handle(at(ms), Input::Accepted { conn, local_ip: ip(1).into(), peer_ip: ip(host).into() });
            let body = Body::Heartbeat { kind: Heartbeat::Pong, gossip: Vec::new(), extensions: Vec::new() };
            let message = Arc::new(Message { header: node(host, at(0)).header(), body });
            voter.handle(at(ms), Input::Message { conn, message });
        }
        voter.handle_timeout(at(ms));
        if let Some(seq) = written(&outputs(&mut voter)) {
            voter.handle(at(ms), Input::Persisted { seq, result: Ok(()) });
        }
    }
    let mut header = node(3, at(0)).header();
    header.current_epoch = 9;
    header.marks.force = true;
    let message = Arc::new(Message { header, body: Body::VoteRequest });
    voter.handle(at(4003), Input::Message { conn, message: message.clone() });
    let out = outputs(&mut voter);
    assert_eq!(votes(&out), 0, "not before it is on disk");
    let seq = written(&out).unwrap();
    voter.handle(at(4004), Input::Persisted { seq, result: Err("disk full".into()) });
    assert_eq!(votes(&outputs(&mut voter)), 0);
    voter.handle_timeout(at(5100));
    let out = outputs(&mut voter);
    let seq = written(&out).expect("the write is tried again");
    voter.handle(at(5101), Input::Persisted { seq, result: Ok(()) });
    assert_eq!(votes(&outputs(&mut voter)), 1);
    voter.handle(at(5102), Input::Message { conn, message });
    let out = outputs(&mut voter);
    assert_eq!(written(&out), None, "one vote an epoch");
}

/// A master that has just started may have been replaced meanwhile. Its vote would be a second one of its shard, and a
/// new epoch would take the slots back from its successor.
#[test]
fn a_master_that_has_just_started_gives_no_vote_and_takes_no_epoch() {
    let now = Now { ms: 10, unix_ms: 0 };
    let mut master = node(0, now);
    let conn = ConnId::In(1);
    master.handle(now, Input::Accepted { conn, local_ip: ip(0).into(), peer_ip: ip(1).into() });
    let mut header = node(1, now).header();
    header.config_epoch = 1;
    let body = Body::Heartbeat { kind: Heartbeat::Ping, gossip: Vec::new(), extensions: Vec::new() };
    master.handle(now, Input::Message { conn, message: Arc::new(Message { header, body }) });
    assert_eq!(master.members[master.me].config_epoch, 1);
    let mut header = node(4, now).header();
    (header.current_epoch, header.marks.force) = (9, true);
    master
        .handle(now, Input::Message { conn, message: Arc::new(Message { header, body: Body::VoteRequest }) });
    assert_eq!((master.current_epoch, master.last_vote_epoch), (9, 0));
}

/// Drains the pending outputs.
pub(super) fn outputs(cluster: &mut Cluster) -> Vec<Output> {
    std::iter::from_fn(|| cluster.poll_output()).collect()
}

/// A takeover must be announced only as far as it would survive a crash.
#[test]
fn an_update_never_tells_what_is_not_on_disk() {
    let mut replica = node(3, Now::default());
    let conn = ConnId::In(1);
    replica.handle(Now::default(), Input::Accepted { conn, local_ip: ip(3).into(), peer_ip: ip(0).into() });
    let first = outputs(&mut replica).into_iter().find_map(|o| match o {
        Output::Persist { seq, .. } => Some(seq),
        _ => None,
    });
    if let Some(seq) = first {
        replica.handle(Now::default(), Input::Persisted { seq, result: Ok(()) });
    }
    assert_eq!(replica.command(Now::default(), Command::Failover(Takeover::Alone)), Ok(Done::Ok));
    let seq = replica.unsaved().unwrap();
    outputs(&mut replica);
    let old_master = node(0, Now::default()).header();
    let body = Body::Heartbeat { kind: Heartbeat::Ping, gossip: Vec::new(), extensions: Vec::new() };
    let ping = Arc::new(Message { header: old_master, body });
    let updates = |cluster: &mut Cluster| {
        cluster.handle(Now::default(), Input::Message { conn, message: ping.clone() });
        let of = |o: &Output| matches!(o, Output::Send { message, .. } if matches!(message.body, Body::Update { .. }));
        outputs(cluster).iter().filter(|o| of(o)).count()
    };
    assert_eq!(updates(&mut replica), 0);
    replica.handle(Now::default(), Input::Persisted { seq, result: Ok(()) });
    assert_eq!(updates(&mut replica), 1);
}

/// A master that has just been replaced may be missing from the table for a moment, but that must not lower the quorum.
#[test]
fn slots_without_an_owner_do_not_make_the_majority_smaller() {
    let plan = Plan::small(4, 1);
    let conf = NodesConf::parse(&plan.files()[7], false).unwrap();
    let mut cluster = Cluster::new(plan.config(7), Some(conf), 1, Now::default());
    assert_eq!(cluster.quorum(), 3);
    let replaced = cluster.members.find(&id(0)).unwrap();
    let slots = cluster.members[replaced].slots.clone();
    cluster.assign(&slots, None);
    assert_eq!((cluster.members.voters().count(), cluster.quorum()), (3, 3));
}

/// A PING can be lost with the process that should have read it, while the peer goes on sending us messages.
#[test]
fn who_talks_and_never_answers_is_asked_over_a_new_connection() {
    let at = |ms| Now { ms, unix_ms: 0 };
    let mut cluster = node(0, at(0));
    cluster.handle_timeout(at(1));
    let peer = cluster.members.find(&id(1)).unwrap();
    let conn = cluster.members[peer].link.unwrap().conn;
    cluster.handle(at(2), Input::Connected { conn });
    let inbound = ConnId::In(1);
    cluster.handle(at(2), Input::Accepted { conn: inbound, local_ip: ip(0).into(), peer_ip: ip(1).into() });
    let header = node(1, at(0)).header();
    let body = Body::Heartbeat { kind: Heartbeat::Ping, gossip: Vec::new(), extensions: Vec::new() };
    let ping = Arc::new(Message { header, body });
    let mut closed = None;
    for ms in (10..5000).step_by(100) {
        cluster.handle(at(ms), Input::Message { conn: inbound, message: ping.clone() });
        cluster.handle_timeout(at(ms + 1));
        if closed.is_none() && outputs(&mut cluster).contains(&Output::Close { conn }) {
            closed = Some(ms);
        }
    }
    assert!(closed.is_some_and(|ms| ms > 1500), "{closed:?}");
    assert!(cluster.members[peer].is_up(), "who talks is not down");
}

#[test]
fn a_connection_stays_while_its_queue_drains_but_not_for_ever() {
    for (drains_until, closes) in [(3000, 3000..4000), (Ms::MAX, 5000..6000)] {
        let at = |ms| Now { ms, unix_ms: 0 };
        let mut cluster = node(0, at(0));
        cluster.handle_timeout(at(1));
        let conn = cluster.members[cluster.members.find(&id(1)).unwrap()].link.unwrap().conn;
        cluster.handle(at(2), Input::Connected { conn });
        let closed = (10..9000).step_by(50).find(|ms| {
            if *ms < drains_until {
                cluster.handle(at(*ms), Input::Draining { conn });
            }
            cluster.handle_timeout(at(ms + 1));
            outputs(&mut cluster).contains(&Output::Close { conn })
        });
        assert!(closed.is_some_and(|ms| closes.contains(&ms)), "{closed:?}");
    }
}

/// A random message that makes little sense, from a member or a stranger.
fn nonsense(rng: &mut Xoshiro256PlusPlus) -> Message {
    let who = |rng: &mut Xoshiro256PlusPlus| id(rng.random_range(0..8));
    let slots = |rng: &mut Xoshiro256PlusPlus| -> Arc<SlotSet> {
        let from = rng.random_range(0..16384);
        Arc::new((from..rng.random_range(from..16384)).collect())
    };
    let address = |rng: &mut Xoshiro256PlusPlus| -> Text {
        if rng.random_bool(0.2) { Text::default() } else { ip(rng.random_range(0..9)).into() }
    };
    let body = match rng.random_range(0..10) {
        0 => Body::Fail(who(rng)),
        1 => Body::VoteRequest,
        2 => Body::Vote,
        3 => Body::VoteRefused { epoch: rng.random_range(0..20), reason: Refusal::AlreadyVoted },
        4 => Body::Update { node: who(rng), config_epoch: rng.random_range(0..20), slots: slots(rng) },
        5 => Body::HandOver,
        kind => Body::Heartbeat {
            kind: [Heartbeat::Ping, Heartbeat::Pong, Heartbeat::Meet][kind % 3],
            gossip: (0..rng.random_range(0..4))
                .map(|_| Gossip {
                    node: who(rng),
                    ping_sent_s: rng.random(),
                    pong_received_s: rng.random(),
                    ip: address(rng),
                    port: rng.random(),
                    other_port: rng.random(),
                    bus_port: rng.random(),
                    flags: Flags(rng.random()),
                })
                .collect(),
            extensions: match rng.random_range(0..4) {
                0 => vec![Extension::Forgotten { node: who(rng), ttl_s: rng.random() }],
                1 => vec![Extension::Shard(who(rng)), Extension::Hostname("x".into())],
                _ => Vec::new(),
            },
        },
    };
    let header = Header {
        sender: who(rng),
        current_epoch: rng.random_range(0..20),
        config_epoch: rng.random_range(0..20),
        offset: rng.random(),
        slots: slots(rng),
        master: rng.random_bool(0.4).then(|| who(rng)),
        ip: address(rng),
        port: rng.random(),
        other_port: rng.random(),
        bus_port: rng.random(),
        flags: Flags(rng.random()),
        state_ok: rng.random(),
        proof: crate::message::Proof::Unknown,
        marks: Marks {
            insync: Default::default(),
            paused: rng.random(),
            force: rng.random(),
            extensions: rng.random(),
            light: false,
            standing: message::Standing {
                master_forgot: rng.random(),
                may_differ: rng.random(),
                is_sick: rng.random(),
            },
        },
    };
    Message { header, body }
}

fn any_command(rng: &mut Xoshiro256PlusPlus) -> Command {
    let who = id(rng.random_range(0..8));
    let slot = rng.random_range(0..16384);
    match rng.random_range(0..9) {
        0 => Command::Forget(who),
        1 => Command::DelSlots(SlotSet::from_iter([slot])),
        2 => Command::AddSlots(SlotSet::from_iter([slot])),
        3 => Command::SetSlot { slot, change: SlotChange::Importing(who) },
        4 => Command::SetSlot { slot, change: SlotChange::Node { owner: who, holds_keys: false } },
        5 => Command::Replicate { master: who, holds_keys: false },
        6 => Command::Failover([Takeover::Agreed, Takeover::Forced, Takeover::Alone][slot as usize % 3]),
        7 => Command::Reset { hard: slot % 2 == 0, holds_keys: false },
        _ => Command::Meet { ip: ip(3).into(), port: 7000, bus_port: None },
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// No sequence of messages may cause a panic, or make the slot table disagree with the node table.
    #[test]
    fn nonsense_never_panics(seed in any::<u64>(), host in 0..6usize) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut now = Now { ms: 10, unix_ms: 1_700_000_000_000 };
        let mut cluster = node(host, now);
        let mut conns = Vec::new();
        for step in 0..150u64 {
            now.ms += rng.random_range(0..300);
            match rng.random_range(0..10) {
                0 => {
                    let conn = ConnId::In(step);
                    conns.push(conn);
                    cluster.handle(now, Input::Accepted { conn, local_ip: ip(host).into(), peer_ip: ip(7).into() });
                }
                1 => {
                    if let Some(conn) = conns.pop() {
                        cluster.handle(now, Input::Disconnected { conn });
                    }
                }
                2 => drop(cluster.command(now, any_command(&mut rng))),
                3 => cluster.handle_timeout(now),
                4 => cluster.handle(now, Input::Replication { offset: rng.random(), master_heard_at: now.ms }),
                _ if conns.is_empty() => {}
                _ => {
                    let conn = conns[rng.random_range(0..conns.len())];
                    cluster.handle(now, Input::Message { conn, message: Arc::new(nonsense(&mut rng)) });
                }
            }
            while let Some(output) = cluster.poll_output() {
                match output {
                    Output::Connect { conn, .. } => {
                        conns.push(conn);
                        if rng.random() {
                            cluster.handle(now, Input::Connected { conn });
                        }
                    }
                    Output::Close { conn } => conns.retain(|open| *open != conn),
                    Output::Persist { seq, text } => {
                        prop_assert!(NodesConf::parse(&text, false).is_ok(), "{}", text);
                        cluster.handle(now, Input::Persisted { seq, result: Ok(()) });
                    }
                    Output::HoldWrites { .. } => cluster.handle(now, Input::WritesHeld { offset: 5 }),
                    _ => {}
                }
            }
        }
        let owned: usize = cluster.members.iter().map(|(_, node)| node.slots.len()).sum();
        prop_assert_eq!(owned, cluster.table.owners.iter().flatten().count());
        for (key, node) in cluster.members.iter() {
            prop_assert_eq!(usize::from(node.slot_count), node.slots.len());
            prop_assert!(node.slots.iter().all(|slot| cluster.table.owner(slot) == Some(key)));
            prop_assert!(node.slot_count == 0 || node.is_master() || node.master().is_none());
        }
    }
}
