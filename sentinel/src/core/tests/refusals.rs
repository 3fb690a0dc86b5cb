//! The warnings that an operator needs before a failover depends on them.

use redoubt_wire::resp::value::Value;

use super::solo::{OWN_ID, Solo, node, peer};

fn noperm(what: &str) -> Value {
    Value::Error(format!("NOPERM {what}").into_bytes())
}

fn quorum(solo: &mut Solo) -> (bool, String) {
    match solo.ask(&["SENTINEL", "CKQUORUM", "m"]) {
        Some(Value::Simple(text)) => (true, String::from_utf8(text).expect("text")),
        Some(Value::Error(text)) => (false, String::from_utf8(text).expect("text")),
        other => panic!("{other:?}"),
    }
}

#[test]
fn others_that_refuse_their_vote_are_told_of_before_it_is_needed() {
    let mut solo = Solo::new(2, 2, &[]);
    let usable = "OK 3 usable Sentinels. Quorum and failover authorization can be reached";
    assert_eq!(quorum(&mut solo), (true, usable.into()));
    let refusal = noperm("User peer has no permissions to run the 'sentinel|is-master-down-by-addr' command");
    for n in 0..2 {
        solo.replies.insert(format!("{} SENTINEL is-master-down-by-addr", peer(n)), refusal.clone());
        solo.reset(&peer(n));
    }
    solo.run(10_000);
    let told = solo.warnings.iter().filter(|w| w.contains("+sentinel|is-master-down-by-addr")).count();
    assert_eq!(told, 2, "once for each: {:?}", solo.warnings);
    let (reached, text) = quorum(&mut solo);
    assert!(!reached && text.starts_with("NOQUORUM 1 usable Sentinels. "), "{text}");
    assert!(text.contains("ACL SETUSER default +sentinel|is-master-down-by-addr"), "{text}");
    for n in 0..2 {
        solo.replies.clear();
        solo.answers.insert(peer(n), (0, "*".into(), 0));
    }
    solo.run(3_000);
    assert_eq!(quorum(&mut solo), (true, usable.into()), "the right was given");
}

#[test]
fn a_user_without_the_channel_of_sentinels_is_told_of() {
    let mut solo = Solo::new(1, 2, &["auth-user m sen", "auth-pass m secret"]);
    let refusal = noperm("No permissions to access a channel");
    solo.replies.insert(format!("{} PUBLISH __sentinel__:hello", node(0)), refusal);
    solo.run(10_000);
    let fix = "its user needs +publish +subscribe &__sentinel__:* +slaveof: ACL SETUSER sen +publish +subscribe &__sentinel__:* +slaveof";
    assert_eq!(solo.warnings.iter().filter(|w| w.contains(fix)).count(), 1, "{:?}", solo.warnings);
    let (_, text) = quorum(&mut solo);
    assert!(text.contains("10.0.0.0:6379 refuses PUBLISH: NOPERM") && text.contains(fix), "{text}");
}

#[test]
fn a_node_that_turns_us_away_says_why() {
    let mut solo = Solo::new(1, 0, &[]);
    let denied = "DENIED Redis is running in protected mode";
    solo.replies.insert(format!("{} CLIENT SETNAME", node(0)), Value::Error(denied.into()));
    solo.reset(&node(0));
    solo.run(5_000);
    let line = format!("10.0.0.0:6379 turns us away: {denied}");
    assert_eq!(solo.warnings.iter().filter(|w| **w == line).count(), 1, "{:?}", solo.warnings);
}

#[test]
fn another_sentinel_with_our_id_is_told_of_once() {
    let mut solo = Solo::new(1, 2, &[]);
    let hello = |host: &str| format!("{host},26379,{OWN_ID},0,m,10.0.0.0,6379,0");
    solo.ask(&["PUBLISH", "__sentinel__:hello", &hello("10.0.2.1")]);
    let twins = |solo: &Solo| solo.warnings.iter().filter(|w| w.contains("has our id")).count();
    assert_eq!(twins(&solo), 0, "that was our own");
    for _ in 0..3 {
        solo.ask(&["PUBLISH", "__sentinel__:hello", &hello("10.0.2.2")]);
    }
    assert_eq!(twins(&solo), 1);
    assert!(quorum(&mut solo).1.contains("The Sentinel at 10.0.2.2 port 26379 has our id"));
    solo.run(11_000);
    assert!(!quorum(&mut solo).1.contains("has our id"), "it is gone");
}

#[test]
fn ckquorum_tells_of_a_disk_that_takes_no_vote() {
    let mut solo = Solo::new(2, 2, &[]);
    solo.run(500);
    assert!(quorum(&mut solo).0);
    solo.disk_works = false;
    solo.ask(&["SENTINEL", "FLUSHCONFIG"]);
    solo.fail_writes();
    let (reached, text) = quorum(&mut solo);
    assert!(!reached && text.contains("cannot save its state"), "{text}");
}
