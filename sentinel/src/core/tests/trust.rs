//! Forged hellos and impostors, by default and under `strict-trust`.

use std::collections::BTreeMap;

use super::solo::{OWN_ID, Solo, node, peer, peer_id, replica_info};
use crate::core::hello::MAX_EPOCH_STEP;
use crate::core::introductions::{INTRODUCTION_MS, MAX_INTRODUCTIONS, MAX_LOOKUPS};
use crate::core::value::Value;
use crate::core::{ClientId, Input};

const SECRET: &str = "trust-secret 0123456789abcdef0123456789abcdef";
const OTHER_SECRET: &str = "trust-secret another-deployment-has-this-secret";
const STRICT: [&str; 4] =
    ["strict-trust yes", SECRET, "sentinel-pass own-secret", "auth-pass m nodes-secret"];
const IMPOSTOR: &str = "10.9.9.9";

/// A real Sentinel that answers challenges.
fn sentinel(ip: &str, id: &str, options: &[&str]) -> Solo {
    let own = [format!("myid {id}"), format!("announce-ip {ip}"), format!("monitor m {} 6379 2", node(0))];
    let lines: Vec<String> = own.into_iter().chain(options.iter().map(|option| option.to_string())).collect();
    Solo::of_lines(&lines, BTreeMap::new())
}

/// Lets the peer `n` answer challenges, and waits until it has been connected anew.
fn let_prove(solo: &mut Solo, n: usize, options: &[&str]) {
    solo.provers.insert(peer(n), sentinel(&peer(n), &peer_id(n), options));
    solo.reset(&peer(n));
    solo.run(1100);
}

/// A Sentinel under `strict-trust`, with two nodes and two peers that have proved themselves.
fn strict() -> Solo {
    let mut solo = Solo::new(2, 2, &STRICT);
    (0..2).for_each(|n| let_prove(&mut solo, n, &STRICT));
    solo.up.insert(IMPOSTOR.into());
    solo
}

fn hello(ip: &str, id: &str, master: &str, epoch: u64) -> String {
    format!("{ip},26379,{id},{epoch},m,{master},6379,{epoch}")
}

fn hint_at_impostor(solo: &mut Solo, id: &str) {
    solo.relay(&node(0), &hello(IMPOSTOR, id, IMPOSTOR, 9));
    solo.run(INTRODUCTION_MS);
}

/// Asserts that `ip` was challenged, and sent nothing else.
fn was_only_challenged(solo: &Solo, ip: &str) {
    let challenges = solo.sent_to(ip, "SENTINEL TRUST CHALLENGE");
    assert!(!challenges.is_empty() && challenges == solo.sent_to(ip, ""), "{:?}", solo.last_to(ip, ""));
}

fn is_unmoved(solo: &mut Solo) {
    assert_eq!(solo.field("ip").unwrap(), node(0));
    assert_eq!(solo.field("num-other-sentinels").unwrap(), "2");
    for event in ["+new-epoch", "+sentinel", "+sentinel-address-switch", "+sentinel-invalid-addr"] {
        assert_eq!(solo.count(event), 0, "{event}");
    }
}

fn proofs(solo: &mut Solo) -> Vec<String> {
    let peers = solo.ask(&["SENTINEL", "SENTINELS", "m"]).unwrap();
    let last = |peer: &Value| peer.as_slice().unwrap().last().unwrap().as_bytes().unwrap().to_vec();
    peers.as_slice().unwrap().iter().map(|peer| String::from_utf8(last(peer)).unwrap()).collect()
}

fn error(reply: Option<Value>) -> String {
    String::from_utf8_lossy(reply.expect("a reply").error_text().unwrap_or_default()).into_owned()
}

#[test]
fn a_hello_through_a_node_cannot_make_an_unknown_address_the_master() {
    let mut solo = Solo::new(2, 2, &["auth-pass m nodes-secret"]);
    solo.up.insert(IMPOSTOR.into());
    for epoch in 1..100 {
        solo.relay(&node(0), &hello(&peer(0), &peer_id(0), IMPOSTOR, epoch));
    }
    solo.run(1000);
    assert_eq!(solo.field("ip").unwrap(), node(0));
    assert!(!solo.connects.iter().any(|(_, ip)| ip == IMPOSTOR));
    assert_eq!(solo.warnings.iter().filter(|text| text.contains("which no node knows")).count(), 1);
}

#[test]
fn a_sentinel_that_was_away_learns_of_a_new_node_from_a_peer_or_from_a_replica() {
    let mut solo = Solo::new(2, 2, &[]);
    solo.hello(0, 3, 7, 3);
    assert_eq!(solo.field("ip").unwrap(), node(7));

    let mut solo = Solo::new(2, 2, &[]);
    solo.infos.insert(node(1), replica_info(1, 7, 100));
    solo.run(11_000);
    solo.relayed_hello(&node(1), 0, 3, 7, 3);
    assert_eq!(solo.field("ip").unwrap(), node(7));
}

#[test]
fn an_address_in_a_forged_hello_is_only_challenged() {
    for id in [peer_id(4), peer_id(0)] {
        let mut solo = strict();
        let saved = solo.lines.clone();
        hint_at_impostor(&mut solo, &id);
        was_only_challenged(&solo, IMPOSTOR);
        is_unmoved(&mut solo);
        assert_eq!(solo.lines, saved);
    }
}

#[test]
fn a_forged_hello_in_the_name_and_address_of_a_real_peer_moves_nothing() {
    let mut solo = strict();
    solo.relayed_hello(&node(0), 0, 9, 1, 9);
    solo.relay(&node(0), &hello(&peer(0), &peer_id(4), &node(1), 9));
    solo.run(INTRODUCTION_MS);
    is_unmoved(&mut solo);
    assert_eq!(proofs(&mut solo), ["secret", "secret"]);
}

#[test]
fn a_challenge_that_is_passed_on_or_reflected_proves_nothing() {
    let answerers = [
        sentinel(&peer(0), &peer_id(0), &STRICT),
        sentinel("10.0.2.1", OWN_ID, &STRICT),
        sentinel(IMPOSTOR, &peer_id(0), &[OTHER_SECRET]),
    ];
    for answerer in answerers {
        let mut solo = strict();
        solo.provers.insert(IMPOSTOR.into(), answerer);
        hint_at_impostor(&mut solo, &peer_id(0));
        was_only_challenged(&solo, IMPOSTOR);
    }
}

#[test]
fn a_recorded_answer_proves_nothing_on_another_connection() {
    let mut solo = strict();
    let challenge = solo.last_to(&peer(0), "SENTINEL TRUST CHALLENGE").unwrap();
    let mut real = solo.provers.remove(&peer(0)).unwrap();
    let recorded = real.ask(&challenge.split(' ').collect::<Vec<_>>()).unwrap();
    assert!(recorded.as_slice().is_some(), "{recorded:?}");
    let proof = solo.last_to(&peer(0), "SENTINEL TRUST PROOF").unwrap();
    assert!(error(real.ask(&proof.split(' ').collect::<Vec<_>>())).contains("does not fit"));

    solo.replies.insert(format!("{} SENTINEL TRUST", peer(0)), recorded);
    solo.sent.clear();
    solo.reset(&peer(0));
    solo.run(3000);
    was_only_challenged(&solo, &peer(0));
}

#[test]
fn the_answer_to_a_challenge_is_no_proof_of_a_client() {
    let mut solo = strict();
    let answer =
        solo.ask_as(ClientId(900), &["SENTINEL", "TRUST", "CHALLENGE", "10.0.2.1", "26379", "n"]).unwrap();
    for part in answer.as_slice().unwrap() {
        let part = std::str::from_utf8(part.as_bytes().unwrap()).unwrap();
        let reply = solo.ask_as(ClientId(900), &["SENTINEL", "TRUST", "PROOF", OWN_ID, part]);
        assert!(error(reply).contains("does not fit"));
    }
}

#[test]
fn a_client_without_proof_is_not_heard_as_a_sentinel() {
    let mut solo = strict();
    let text = hello(&peer(0), &peer_id(0), &node(1), 9);
    let publish = ["PUBLISH", "__sentinel__:hello", &text];
    let vote = ["SENTINEL", "is-master-down-by-addr", &node(0), "6379", "9", &peer_id(0)];
    for command in [&publish[..], &vote, &["SENTINEL", "INSYNC", "m", "WRITE", "x"]] {
        assert!(error(solo.ask(command)).starts_with("NOPROOF"), "{command:?}");
    }
    is_unmoved(&mut solo);

    let client = ClientId(900);
    solo.input(Input::ClientCertified { client });
    solo.ask_as(client, &publish);
    assert_eq!(solo.field("ip").unwrap(), node(1));
    solo.input(Input::ClientGone { client });
    assert!(solo.core.trust.clients.is_empty());
}

#[test]
fn peers_without_proof_make_no_quorum_and_still_count_among_all() {
    let mut solo = Solo::new(2, 2, &STRICT);
    solo.agree(2);
    solo.kill(&node(0));
    solo.run(10_000);
    assert_eq!(solo.count("+odown"), 0);
    was_only_challenged(&solo, &peer(0));
    assert_eq!(proofs(&mut solo), ["none", "none"]);
    assert!(
        error(solo.ask(&["SENTINEL", "CKQUORUM", "m"])).contains("10.0.1.0:26379 refuses to prove itself")
    );

    let_prove(&mut solo, 0, &STRICT);
    solo.run(1000);
    assert_eq!(solo.count("+odown"), 1);
}

#[test]
fn a_real_sentinel_in_a_hint_is_sent_our_hello_and_is_no_peer_before_it_sends_its_own() {
    let mut solo = strict();
    solo.up.insert(peer(3));
    solo.provers.insert(peer(3), sentinel(&peer(3), &peer_id(3), &STRICT));
    solo.relayed_hello(&node(0), 3, 9, 1, 9);
    assert_eq!(solo.last_to(&peer(3), "AUTH").unwrap(), "AUTH own-secret");
    assert!(solo.last_to(&peer(3), "PUBLISH").unwrap().contains(OWN_ID));
    assert_eq!(solo.provers[&peer(3)].core.trust.clients.len(), 1, "we have proved ourselves");
    is_unmoved(&mut solo);
}

#[test]
fn a_flood_of_hints_opens_few_connections_and_leaves_none() {
    let mut solo = strict();
    let before = solo.connects.len();
    for n in 0..10_000 {
        let ip = format!("10.8.{}.{}", n / 250, n % 250);
        solo.hung.insert(ip.clone());
        solo.relay(&node(0), &hello(&ip, &format!("id{n}"), &ip, 9));
    }
    assert_eq!(solo.connects.len() - before, MAX_INTRODUCTIONS);
    solo.run(INTRODUCTION_MS);
    assert_eq!(solo.core.introductions.due(), u64::MAX);
    is_unmoved(&mut solo);
}

#[test]
fn a_certificate_proves_a_sentinel_of_any_kind_but_not_a_data_node() {
    let mut solo = Solo::new(2, 2, &STRICT);
    solo.certified.extend([peer(0), peer(1)]);
    solo.replies.insert(
        format!("{} SENTINEL TRUST", peer(1)),
        Value::Error(b"ERR unknown command 'SENTINEL'".to_vec()),
    );
    solo.run(1100);
    assert_eq!(proofs(&mut solo), ["certificate", "none"]);
    was_only_challenged(&solo, &peer(1));
}

#[test]
fn strict_trust_is_turned_on_without_dropping_a_proven_peer() {
    let mut solo = Solo::new(2, 2, &[]);
    let set = |solo: &mut Solo, line: &str| {
        error(solo.ask(&["SENTINEL", "CONFIG", "SET"].into_iter().chain(line.split(' ')).collect::<Vec<_>>()))
    };
    assert!(set(&mut solo, "strict-trust yes").contains("needs 'sentinel trust-secret'"));
    assert!(set(&mut solo, "trust-secret short").contains("32 characters"));
    assert_eq!(set(&mut solo, SECRET), "");
    let_prove(&mut solo, 0, &[SECRET]);
    assert_eq!(proofs(&mut solo), ["secret", "none"]);
    assert_eq!(solo.count("+sdown"), 0, "a peer without the secret still counts");

    let connects = |solo: &Solo| solo.connects.iter().filter(|(_, ip)| *ip == peer(0)).count();
    let before = connects(&solo);
    assert_eq!(set(&mut solo, "strict-trust yes"), "");
    solo.run(3000);
    assert_eq!((connects(&solo), solo.count("+sdown")), (before, 1));
    for line in ["strict-trust yes", SECRET] {
        assert!(solo.lines.contains(&format!("sentinel {line}")), "{:?}", solo.lines);
    }
    assert_eq!(set(&mut solo, OTHER_SECRET), "");
    solo.run(100);
    assert_eq!(proofs(&mut solo), ["none", "none"], "the old secret proves nothing any more");
}

#[test]
fn a_certificate_proves_nothing_with_another_id_or_at_another_address() {
    let mut solo = Solo::new(2, 2, &STRICT);
    solo.certified.extend([peer(0), peer(1)]);
    solo.replies.insert(format!("{} SENTINEL MYID", peer(0)), Value::Bulk(OWN_ID.into()));
    solo.provers.insert(peer(1), sentinel(&peer(3), &peer_id(1), &[]));
    solo.agree(2);
    solo.kill(&node(0));
    solo.run(10_000);
    assert_eq!(proofs(&mut solo), ["none", "none"]);
    assert_eq!(solo.count("+odown"), 0);
    was_only_challenged(&solo, &peer(1));
}

#[test]
fn an_introduction_names_us_as_a_sentinel_at_the_address_that_the_nodes_see() {
    let mut solo = strict();
    solo.certified.insert(IMPOSTOR.into());
    solo.local_ips.insert(IMPOSTOR.into(), "127.0.0.1".into());
    hint_at_impostor(&mut solo, &peer_id(4));
    assert!(solo.last_to(IMPOSTOR, "PUBLISH").unwrap().contains(" 10.0.2.1,26379,"));
    assert!(solo.last_to(IMPOSTOR, "CLIENT SETNAME sentinel-").is_some());
}

#[test]
fn a_peer_of_two_masters_is_challenged_and_saved_under_the_host_that_it_announces() {
    let known = format!("known-sentinel n {} 26379 {}", peer(0), peer_id(0));
    let options = [&STRICT[..], &["resolve-hostnames yes", "monitor n 10.0.0.9 6379 2", &known]].concat();
    let mut solo = Solo::new(2, 1, &options);
    let client = ClientId(900);
    solo.input(Input::ClientCertified { client });
    for host in ["b.example", &peer(0)] {
        solo.provers.insert(peer(0), sentinel(host, &peer_id(0), &STRICT));
        solo.reset(&peer(0));
        solo.run(1100);
        assert_eq!(proofs(&mut solo), ["none"]);
        solo.ask_as(client, &["PUBLISH", "__sentinel__:hello", &hello(host, &peer_id(0), &node(0), 0)]);
        solo.input(Input::Resolved { host: "b.example".into(), ip: Some(peer(0)) });
        solo.run(1100);
        assert_eq!(proofs(&mut solo), ["secret"], "{host}");
        let line = format!("sentinel known-sentinel m {host} 26379 {}", peer_id(0));
        assert!(solo.lines.contains(&line), "{:?}", solo.lines);
    }
}

#[test]
fn a_link_by_certificate_is_made_anew_when_its_peer_gets_the_secret() {
    let mut solo = Solo::new(2, 1, &[SECRET]);
    solo.certified.insert(peer(0));
    let_prove(&mut solo, 0, &[]);
    assert_eq!(proofs(&mut solo), ["certificate"]);

    // The peer, which now has the secret, connects to us.
    solo.provers.insert(peer(0), sentinel(&peer(0), &peer_id(0), &[SECRET]));
    let mut caller =
        sentinel(&peer(0), &peer_id(0), &[SECRET, &format!("known-sentinel m 10.0.2.1 26379 {OWN_ID}")]);
    caller.up.insert("10.0.2.1".into());
    caller.provers.insert("10.0.2.1".into(), solo);
    caller.run(100);
    let mut solo = caller.provers.remove("10.0.2.1").unwrap();
    solo.run(100);
    assert_eq!(proofs(&mut solo), ["secret"]);
}

#[test]
fn one_hello_cannot_use_the_epochs_up_and_a_far_epoch_is_reached_in_steps() {
    let mut solo = Solo::new(2, 2, &[]);
    let last = i64::MAX as u64 - 1;
    solo.relayed_hello(&node(0), 0, last, 1, last);
    assert_eq!((solo.core.epoch, solo.field("ip").unwrap()), (MAX_EPOCH_STEP, node(0)));
    let far = 3 * MAX_EPOCH_STEP;
    (0..2).for_each(|_| solo.hello(0, far, 1, far));
    assert_eq!((solo.core.epoch, solo.field("ip").unwrap()), (far, node(1)));
}

/// The reason why a change of the driver's settings and of `parameters` is refused, if it is.
fn refusal(solo: &Solo, parameters: &str, port: u16, expects_peer_names: bool) -> String {
    let words: Vec<String> = parameters.split_whitespace().map(str::to_string).collect();
    solo.core.check_change(&words, port, expects_peer_names).err().unwrap_or_default()
}

#[test]
fn a_change_of_tls_and_of_trust_is_checked_as_a_whole() {
    let mut solo = Solo::new(2, 2, &[]);
    assert!(refusal(&solo, "strict-trust yes", 26379, false).contains("needs 'sentinel trust-secret'"));
    assert_eq!(refusal(&solo, "strict-trust yes", 26379, true), "");
    solo.core.peer_names_changed(true, solo.now);
    solo.ask(&["SENTINEL", "CONFIG", "SET", "strict-trust", "yes"]);
    assert!(refusal(&solo, "", 26379, false).contains("needs 'sentinel trust-secret'"));
    assert_eq!(refusal(&solo, "strict-trust no", 26379, false), "");
}

#[test]
fn port_0_is_never_announced() {
    let mut solo = Solo::new(2, 2, &[]);
    assert!(refusal(&solo, "", 0, false).contains("'tls-replication yes'"));
    assert_eq!(refusal(&solo, "announce-port 7", 0, false), "");
    solo.sent.clear();
    solo.core.set_port(0, solo.now);
    solo.run(5000);
    assert_eq!([node(0), peer(0)].map(|ip| solo.last_to(&ip, "PUBLISH __sentinel__:hello")), [None, None]);
    assert_eq!(refusal(&solo, "", 0, false), "", "one that was started so takes other changes");
}

#[test]
fn only_a_proven_sentinel_with_our_id_is_told_of_its_twin() {
    let mut solo = strict();
    hint_at_impostor(&mut solo, OWN_ID);
    was_only_challenged(&solo, IMPOSTOR);
    assert!(!solo.warnings.iter().any(|text| text.contains("has our id")));

    solo.provers.insert(IMPOSTOR.into(), sentinel(IMPOSTOR, OWN_ID, &STRICT));
    hint_at_impostor(&mut solo, OWN_ID);
    let publish = solo.last_to(IMPOSTOR, "PUBLISH").unwrap();
    let twin = solo.provers.get_mut(IMPOSTOR).unwrap();
    let client = *twin.core.trust.clients.keys().next().unwrap();
    twin.ask_as(client, &publish.split(' ').collect::<Vec<_>>());
    assert!(twin.warnings.iter().any(|text| text.contains("has our id")));
    is_unmoved(&mut solo);
}

#[test]
fn host_names_in_hints_cause_few_lookups_and_one_warning() {
    let mut solo = Solo::new(2, 0, &[&STRICT[..], &["resolve-hostnames yes"]].concat());
    let flood = |solo: &mut Solo, round: &str| {
        (0..100).for_each(|n| solo.relay(&node(0), &hello(&format!("{round}{n}"), "id", &node(0), 0)));
        solo.run(INTRODUCTION_MS);
    };
    flood(&mut solo, "a");
    flood(&mut solo, "b");
    assert_eq!(solo.lookups.len(), MAX_LOOKUPS, "a slow lookup keeps its place");
    for (_, host) in std::mem::take(&mut solo.lookups) {
        solo.input(Input::Resolved { host, ip: None });
    }
    assert_eq!(solo.warnings.iter().filter(|text| text.contains("Failed to resolve")).count(), 1);
    flood(&mut solo, "c");
    assert_eq!(solo.lookups.len(), MAX_LOOKUPS);
}

#[test]
fn the_connection_to_a_hinted_address_is_told_from_those_to_instances() {
    let mut solo = strict();
    solo.relay(&node(0), &hello(IMPOSTOR, &peer_id(4), IMPOSTOR, 9));
    assert!(solo.core.is_introduction(crate::core::link::ConnId(solo.core.next_id)));
    assert!(!solo.core.conns.keys().any(|conn| solo.core.is_introduction(*conn)));
}
