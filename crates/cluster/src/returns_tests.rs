//! Tests of how a single state machine reacts to nodes that return changed, late or twice.

use super::driven_tests::{INBOUND, at, connect, hear, last_map, pong, requests, save, started};
use super::message::{Body, Extension, Flags, Gossip, Header, Heartbeat};
use super::sim::plan::{id, ip};
use super::tests::{node, outputs, replied};
use super::*;

fn header(host: usize) -> Header {
    node(host, at(0)).header()
}

fn tell(cluster: &mut Cluster, conn: ConnId, header: Header, body: Body) {
    cluster.handle(cluster.now, Input::Message { conn, message: Arc::new(Message { header, body }) });
}

fn heartbeat(kind: Heartbeat, gossip: Vec<Gossip>) -> Body {
    Body::Heartbeat { kind, gossip, extensions: Vec::new() }
}

fn news(host: usize, flags: Flags) -> Gossip {
    let (node, ip) = (id(host), ip(host).into());
    Gossip { node, ping_sent_s: 0, pong_received_s: 1, ip, port: 7000, other_port: 0, bus_port: 17000, flags }
}

fn seen(cluster: &Cluster, host: usize) -> &Node {
    &cluster.members[cluster.members.find(&id(host)).unwrap()]
}

/// The warnings that the node has logged, joined into one string.
fn warnings(cluster: &mut Cluster) -> String {
    let text = |output| match output {
        Output::Log(LogLine { level: Level::Warning, text }) => Some(text + "\n"),
        _ => None,
    };
    outputs(cluster).into_iter().filter_map(text).collect()
}

fn pass_time(cluster: &mut Cluster, until: Ms) {
    while cluster.poll_timeout() <= until {
        cluster.handle_timeout(at(cluster.poll_timeout().max(cluster.now.ms + 1)));
    }
}

#[test]
fn a_master_whose_address_a_stranger_has_is_suspected_and_gossiped_about() {
    let mut master = started(1);
    let conn = connect(&mut master, 0);
    tell(&mut master, conn, Header { sender: id(20), ..header(0) }, pong(Vec::new()));
    assert!(warnings(&mut master).contains("CLUSTER FORGET"));
    let mut restarted = Cluster::new(master.config.clone(), Some(master.conf()), 1, at(0));
    for cluster in [&mut master, &mut restarted] {
        pass_time(cluster, 1100);
        let gossip = cluster.pick_gossip(None);
        assert!(
            gossip
                .iter()
                .any(|news| news.node == id(0) && news.flags.any(Flags::SUSPECTED) && news.ip.is_empty())
        );
    }
}

#[test]
fn a_meet_from_another_cluster_is_refused_whichever_of_its_nodes_sends_it() {
    let stranger = |header| Header { sender: id(20), ip: ip(20).into(), ..header };
    let replica = Header { master: Some(id(21)), ..header(3) };
    let without_slots = Header { slots: Arc::default(), state_ok: true, ..header(0) };
    for header in [header(1), replica, without_slots].map(stranger) {
        let mut master = started(0);
        for kind in [Heartbeat::Meet, Heartbeat::Ping] {
            tell(&mut master, INBOUND, header.clone(), heartbeat(kind, vec![news(21, Flags::MASTER)]));
        }
        assert_eq!(master.members.len(), 6);
        assert_eq!(
            master.traffic.sent.iter().sum::<u64>(),
            0,
            "an answer would complete the other side's handshake"
        );
        assert_eq!(warnings(&mut master).matches("belongs to another cluster").count(), 1);
    }
}

#[test]
fn the_answer_of_another_cluster_to_our_meet_ends_the_handshake() {
    let mut master = started(0);
    master.command(at(1), Command::Meet { ip: ip(20).into(), port: 7000, bus_port: None }).unwrap();
    let conn = master.members.iter().find(|(_, node)| node.handshake).unwrap().1.link.unwrap().conn;
    master.handle(at(1), Input::Connected { conn });
    tell(&mut master, conn, Header { sender: id(20), config_epoch: 9, ..header(0) }, pong(Vec::new()));
    assert_eq!((master.members.len(), seen(&master, 0).slot_count), (6, 5461));
    assert!(warnings(&mut master).contains("slot 0 has an owner both there and here"));
}

#[test]
fn a_meet_from_a_successor_that_we_have_missed_is_taken() {
    let mut master = started(0);
    let header = Header { sender: id(20), ip: ip(20).into(), ..header(1) };
    tell(&mut master, INBOUND, header, heartbeat(Heartbeat::Meet, vec![news(2, Flags::MASTER)]));
    assert_eq!(master.members.len(), 7);
}

#[test]
fn the_slots_of_a_master_that_says_it_was_replaced_pass_to_its_successor() {
    for knows_epoch in [false, true] {
        let mut other = started(1);
        if knows_epoch {
            tell(&mut other, INBOUND, Header { sender: id(3), config_epoch: 9, ..header(0) }, Body::Other(9));
        }
        tell(
            &mut other,
            INBOUND,
            Header { master: Some(id(3)), config_epoch: 9, ..header(0) },
            pong(Vec::new()),
        );
        assert!(other.is_covered() && seen(&other, 3).is_voter() && seen(&other, 0).is_replica());
    }
}

#[test]
fn a_replica_that_may_not_stand_says_why_once() {
    let mut replica = started(3);
    replica.handle(at(1), Input::Replication { offset: 0, master_heard_at: NEVER });
    hear(&mut replica, INBOUND, 1, Body::Fail(id(0)));
    pass_time(&mut replica, 3000);
    let said = warnings(&mut replica);
    assert_eq!(said.matches("Currently unable to failover").count(), 1, "{said}");
    assert!(said.contains("since it started") && said.contains("CLUSTER FAILOVER FORCE"), "{said}");
    replica.configure(replica.now, Config { replica_no_failover: true, ..replica.config.clone() });
    assert!(warnings(&mut replica).contains("cluster-replica-no-failover"));
}

#[test]
fn a_clone_gets_a_members_place_only_when_the_member_has_stopped_answering() {
    let mut master = started(1);
    let link = connect(&mut master, 0);
    hear(&mut master, INBOUND, 0, heartbeat(Heartbeat::Ping, Vec::new()));
    let clone_speaks = |master: &mut Cluster, ms| {
        let conn = ConnId::In(ms);
        master.handle(at(ms), Input::Accepted { conn, local_ip: ip(1).into(), peer_ip: ip(20).into() });
        tell(master, conn, Header { ip: ip(20).into(), ..header(0) }, heartbeat(Heartbeat::Ping, Vec::new()));
        seen(master, 0).ip.to_string()
    };
    assert_eq!(clone_speaks(&mut master, 10), ip(0));
    assert_eq!(warnings(&mut master), "", "the member may just have moved");
    master.handle_timeout(at(11));
    hear(&mut master, link, 0, pong(Vec::new()));
    assert_eq!(clone_speaks(&mut master, 20), ip(0));
    assert!(warnings(&mut master).contains("the same id"));
    pass_time(&mut master, 400);
    assert_eq!(clone_speaks(&mut master, 400), ip(20));
}

#[test]
fn a_dead_node_is_not_learned_from_a_member_that_slept_through_its_removal() {
    let never_answered = Gossip { ping_sent_s: 5, pong_received_s: 0, ..news(22, Flags::MASTER) };
    let dead = [
        news(20, Flags::REPLICA | Flags::SUSPECTED),
        news(21, Flags::MASTER | Flags::FAILED),
        never_answered,
    ];
    let mut master = started(0);
    hear(&mut master, INBOUND, 1, heartbeat(Heartbeat::Pong, dead.into()));
    assert_eq!(master.members.len(), 6);
    // A member that missed the node's failure may still report it as healthy.
    hear(&mut master, INBOUND, 1, heartbeat(Heartbeat::Pong, vec![news(20, Flags::REPLICA)]));
    assert_eq!(master.members.len(), 7);
    pass_time(&mut master, 7000);
    assert_eq!(master.members.len(), 6);
}

#[test]
fn a_node_that_hung_logs_it() {
    let mut master = started(0);
    master.handle_timeout(at(master.poll_timeout() + 3000));
    assert!(warnings(&mut master).contains("did not run for 3000 milliseconds"));
}

#[test]
fn a_replica_keeps_its_masters_open_slots_over_a_restart_and_acts_on_them_once_promoted() {
    let mut replica = started(3);
    let open = |importing, slot| Extension::OpenSlots {
        importing,
        peer: id(1),
        slots: Arc::new(SlotSet::from_iter([slot])),
    };
    hear(&mut replica, INBOUND, 0, pong(vec![open(false, 7), open(true, 6000)]));
    assert!(!replica.describe_nodes(false).contains('['));
    let conf = NodesConf::parse(&replica.conf().to_text(), false).unwrap();
    let mut replica = Cluster::new(replica.config.clone(), Some(conf), 1, at(0));
    assert!(last_map(&mut replica).importing_from(6000).is_none());
    replica.command(at(1), Command::Failover(Takeover::Alone)).unwrap();
    save(&mut replica);
    let map = last_map(&mut replica);
    assert_eq!([map.migrating_to(7), map.importing_from(6000)].map(|node| node.unwrap().id), [id(1); 2]);
}

#[test]
fn open_slots_pass_to_the_successor_of_the_other_master() {
    let mut master = started(0);
    for (slot, change) in [(7, SlotChange::Migrating(id(1))), (6000, SlotChange::Importing(id(1)))] {
        master.command(at(1), Command::SetSlot { slot, change }).unwrap();
    }
    tell(&mut master, INBOUND, Header { sender: id(4), config_epoch: 9, ..header(1) }, pong(Vec::new()));
    let map = last_map(&mut master);
    assert_eq!(
        [map.migrating_to(7), map.importing_from(6000), map.owner(6000)].map(|node| node.unwrap().id),
        [id(4); 3]
    );
}

/// Creates a node in whose view host 0 has no slots.
fn beside_an_empty_shard(host: usize) -> Cluster {
    let mut cluster = started(host);
    cluster.command(at(1), Command::DelSlots((0..=5460).collect())).unwrap();
    cluster
}

#[test]
fn the_replica_of_a_master_without_slots_stands_and_its_master_follows_it() {
    let mut replica = beside_an_empty_shard(3);
    hear(&mut replica, INBOUND, 1, Body::Fail(id(0)));
    assert_eq!(requests(&mut replica), [false]);
    for slots in [SlotSet::default(), SlotSet::from_iter([7])] {
        let mut master = beside_an_empty_shard(0);
        let header = Header { sender: id(3), config_epoch: 9, slots: Arc::new(slots), ..header(0) };
        tell(&mut master, INBOUND, header, pong(Vec::new()));
        assert_eq!(master.master_id(), Some(id(3)));
    }
}

#[test]
fn replicas_and_links_are_listed_in_the_order_of_their_ids() {
    let mut master = started(0);
    for host in [5, 4, 3] {
        let conn = ConnId::In(host as u64 + 10);
        master.handle(at(1), Input::Accepted { conn, local_ip: ip(0).into(), peer_ip: ip(host).into() });
        tell(&mut master, conn, Header { sender: id(host), offset: 1, ..header(3) }, pong(Vec::new()));
    }
    let ids = |text: String| -> Vec<String> {
        text.split(' ').filter(|word| word.len() == 40).map(String::from).collect()
    };
    assert!(id(3) > id(5), "the order in which they became known is another one");
    let slots = ids(replied(|reply| master.reply_slots(Audience::default(), reply)));
    assert!(slots.len() == 6 && slots[1..4].is_sorted(), "{slots:?}");
    assert!(master.describe_replicas(&id(0), false).unwrap().is_sorted());
    let links = ids(replied(|reply| master.reply_links(|_| 0, reply)));
    assert!(links.len() == 8 && links.is_sorted(), "{links:?}");
}

#[test]
fn a_past_event_keeps_its_time_until_the_wall_clock_is_set() {
    let mut master = node(0, Now { ms: 10, unix_ms: 5010 });
    for (ms, unix_ms, told) in [(11, 5012, 5010), (20, 5019, 5010), (30, 9030, 9010)] {
        master.handle_timeout(Now { ms, unix_ms });
        assert_eq!(master.unix_ms(10), told);
    }
}

/// As soon as `can_replace_master` is false, replication gives up its data to a master that forgot them.
#[test]
fn a_replica_that_has_won_can_replace_its_master_while_that_is_not_on_disk_yet() {
    let mut replica = started(3);
    replica.command(at(1), Command::Failover(Takeover::Alone)).unwrap();
    assert!(!outputs(&mut replica).contains(&Output::Promote) && replica.can_replace_master());
}

#[test]
fn a_replica_that_shuts_down_does_not_stand_until_that_is_called_off() {
    let mut replica = started(3);
    replica.set_shutting_down(at(1), true);
    hear(&mut replica, INBOUND, 1, Body::Fail(id(0)));
    assert!(warnings(&mut replica).contains("this replica is shutting down"));
    replica.set_master_forgot(at(1), true);
    assert!(replica.election.since.is_none() && replica.can_replace_master());
    replica.set_master_forgot(at(1), false);
    replica.set_shutting_down(at(1), false);
    assert_eq!(requests(&mut replica), [false]);
}
