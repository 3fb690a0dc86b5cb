//! Tests of `nodes.conf`, as Redis writes it and as users break it.

use proptest::prelude::*;

use super::*;

/// A `nodes.conf` written by redis-server 7.0.15.
const REDIS_7_0: &str = include_str!("captures/nodes-7.0.conf");
const A: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
const B: &str = "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb";

fn id(text: &str) -> NodeId {
    NodeId::parse(text.as_bytes()).unwrap()
}

fn parse(text: &str) -> NodesConf {
    NodesConf::parse(text, false).unwrap()
}

fn refused(text: &str) -> String {
    NodesConf::parse(text, false).unwrap_err().to_string()
}

#[test]
fn a_file_of_redis_7_0_is_read_whole() {
    let conf = parse(REDIS_7_0);
    assert_eq!((conf.nodes.len(), conf.current_epoch, conf.last_vote_epoch), (6, 7, 6));
    let me = conf.myself().unwrap();
    assert!(me.flags.any(Flags::MASTER) && me.slots.len() > 5000 && me.hostname.ends_with(".example"));
    assert_eq!(me.bus_port, me.tcp_port + 10000);
    let failed = conf.nodes.iter().find(|n| n.flags.any(Flags::FAILED)).unwrap();
    assert!(!failed.connected, "who is connected is not read back");
    let replicas: Vec<_> = conf.nodes.iter().filter(|n| n.flags.any(Flags::REPLICA)).collect();
    assert_eq!(replicas.len(), 2);
    assert!(replicas.iter().all(|r| conf.nodes.iter().any(|n| Some(n.id) == r.master)));
}

#[test]
fn the_zone_of_valkey_9_is_kept_and_its_other_fields_are_passed_over() {
    let address = "10.0.0.1:7000@17000,,availability-zone=a,client-tcp-port=1,client-tls-port=2";
    let conf = parse(&format!(
        "{A} {address} myself,master - 0 0 1 connected 0\nvars currentEpoch 1 lastVoteEpoch 0\n"
    ));
    assert_eq!(conf.nodes[0].tcp_port, 7000);
    assert!(conf.to_text().contains(",availability-zone=a "));
}

#[test]
fn the_form_of_redis_7_2_is_written_and_read() {
    let text = format!(
        "{A} 127.0.0.1:30001@40001,,tls-port=0,nodename=rack-1/a,shard-id={B} myself,master - 0 0 3 connected \
         0-5 7 [7->-{B}] [9-<-{B}]\n\
         {B} 127.0.0.1:0@40002,b.example,tls-port=30002,shard-id={B} slave {A} 5 6 3 disconnected\n\
         vars currentEpoch 4 lastVoteEpoch 2\n"
    );
    let conf = parse(&text);
    assert_eq!(conf.nodes[0].migrating, [(7, id(B))]);
    assert_eq!(conf.nodes[0].importing, [(9, id(B))]);
    assert_eq!((conf.nodes[1].tcp_port, conf.nodes[1].tls_port), (0, 30002));
    let mut again = conf;
    again.nodes[0].connected = true;
    assert_eq!(again.to_text(), text);
}

#[test]
fn old_lines_without_bus_port_or_names_are_read() {
    let line = format!("{A} 10.0.0.1:7000 myself,master - 0 0 1 connected 0-16383\n");
    let conf = parse(&line);
    assert_eq!((conf.nodes[0].tcp_port, conf.nodes[0].bus_port, conf.nodes[0].shard), (7000, 17000, None));
    let conf = NodesConf::parse(&line, true).unwrap();
    assert_eq!((conf.nodes[0].tcp_port, conf.nodes[0].tls_port), (0, 7000));
}

#[test]
fn a_node_without_address_and_an_ipv6_address_are_read() {
    let conf = parse(&format!(
        "{A} fe80::1:7000@17000 myself,master - 0 0 1 connected\n\n{B} :0@0 master,noaddr - 0 0 1 disconnected\n"
    ));
    assert_eq!((&*conf.nodes[0].ip, &*conf.nodes[1].ip), ("fe80::1", ""));
    assert!(conf.nodes[1].flags.any(Flags::NO_ADDRESS));
}

#[test]
fn errors_name_the_line_and_what_is_wrong() {
    let me = format!("{A} 10.0.0.1:7000@17000 myself,master - 0 0 1 connected");
    for (text, error) in [
        (format!("{me} 0-5\nx"), "line 2: 1 fields instead of 8 or more"),
        (format!("{me} 16384"), "line 1: '16384' names no slots"),
        (format!("{me} [5->-{A}"), "names no slots"),
        (format!("{me}\nvars currentEpoch"), "line 2: 'currentEpoch' has no value"),
        (format!("{me}\nvars currentEpoch -1"), "'-1' is no epoch"),
        (format!("{me}\n{me}"), "several nodes have the flag 'myself'"),
        (me.replace("myself,", ""), "no node has the flag 'myself'"),
        (me.replace("master", "maestro"), "unknown flag 'maestro'"),
        (me.replace("@17000", "@17000,,colour=red"), "unknown field 'colour'"),
        (me.replace(":7000", ":70000"), "'70000' is no port"),
        (format!("{me} 7\n{B} 10.0.0.2:7000@17000 master - 0 0 1 connected 7"), "slot 7 has two owners"),
        (format!("{me} 7\n{}", me.replace("myself,", "")), "stands twice"),
        (String::new(), "no node has the flag 'myself'"),
    ] {
        let found = refused(&text);
        assert!(found.contains(error), "{found}");
    }
}

proptest! {
    #[test]
    fn arbitrary_text_never_panics(text in "[a-f0-9 :@,=\\[\\]<>\\-\n]{0,300}") {
        let _ = NodesConf::parse(&text, false);
    }

    #[test]
    fn damaged_files_never_panic(cut in any::<prop::sample::Index>(), at in any::<prop::sample::Index>(), by in "[ -~\n]") {
        let mut text = REDIS_7_0.to_owned();
        let at = at.index(text.len());
        text.replace_range(at..=at, &by);
        let _ = NodesConf::parse(&text, false);
        let _ = NodesConf::parse(&text[..cut.index(text.len())], true);
    }
}

#[test]
fn a_nodes_name_never_keeps_the_file_from_being_read() {
    for (name, read) in [("zürich-1", "zürich-1"), ("東京", "東京"), ("a=b", "")] {
        let text = format!("{A} 127.0.0.1:7000@17000,,nodename={name} myself,master - 0 0 1 connected");
        let conf = NodesConf::parse(&text, false).unwrap();
        assert_eq!(&*conf.nodes[0].nodename, read);
        assert_eq!(&*NodesConf::parse(&conf.to_text(), false).unwrap().nodes[0].nodename, read);
    }
}
