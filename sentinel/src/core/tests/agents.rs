//! The agents' reports: which are taken, how they are shown, and when they end.

use redoubt_history::Event;

use super::solo::{Solo, node};
use crate::core::ClientId;

/// Sends a report on the host at `ip`, and returns whether it was accepted.
fn report(solo: &mut Solo, client: u64, ip: &str, words: &[&str]) -> bool {
    let command = [&["SENTINEL", "VOUCH", "m", ip, "6379", "REPORT"], words].concat();
    solo.ask_as(ClientId(client), &command).unwrap().error_text().is_none()
}

#[test]
fn a_report_is_shown_until_it_expires() {
    let solo = &mut Solo::new(2, 2, &[]);
    assert!(report(solo, 70, &node(0), &["holding", "eth0", "eth1"]));
    solo.run(1900);
    let names = ["vip-agent", "vip-agent-refresh", "vip-interface", "vip-better-interface"];
    assert_eq!(names.map(|name| solo.field(name).unwrap()), ["holding", "1900", "eth0", "eth1"]);
    solo.run_to("+vip-unable");
    assert_eq!(solo.field("vip-agent").unwrap(), "silent");
    solo.run(70_000);
    assert_eq!(solo.field("vip-agent"), None, "no directive names a virtual IP");
}

#[test]
fn a_host_with_another_interface_or_address_ranks_between_unknown_and_unable_ones() {
    let solo = &mut Solo::new(2, 2, &[]);
    solo.ask(&["SENTINEL", "SET", "m", "vip", "192.0.2.100"]);
    let rank = |solo: &Solo| solo.core.masters[0].preference(&solo.core.masters[0].me.addr, 100);
    let unknown = rank(solo);
    let reports = ["failing a", "ready a b", "ready a - 192.0.2.9", "ready a - 192.0.2.9,192.0.2.100"];
    let [unable, misplaced, outdated, able] = reports.map(|line| {
        assert!(report(solo, 70, &node(0), &line.split(' ').collect::<Vec<_>>()));
        rank(solo)
    });
    assert!(able < unknown && unknown < misplaced && misplaced == outdated && outdated < unable);
    assert_eq!(solo.field("vip-addresses").unwrap(), "192.0.2.9,192.0.2.100");
}

#[test]
fn malformed_reports_and_those_on_unknown_nodes_leave_nothing() {
    let solo = &mut Solo::new(2, 2, &[]);
    for words in [&[][..], &["ready"], &["", "eth0"], &["a\r\nb", "eth0"], &["ready", &"x".repeat(256)]] {
        assert!(!report(solo, 70, &node(0), words), "{words:?}");
    }
    assert!(report(solo, 70, "192.0.2.1", &["ready", "eth0"]));
    assert!(solo.core.masters[0].hosts.is_empty());
}

#[test]
fn a_lapse_and_a_restart_of_the_masters_agent_are_recorded_and_mere_silence_is_not() {
    let solo = &mut Solo::new(2, 2, &[]);
    for (line, pause_ms) in [
        ("ready a", 1000),
        ("holding a", 1500),
        ("holding a", 100),
        ("holding a - 192.0.2.100 lapse=70", 800),
        ("ready a", 100),
        ("holding a", 0),
    ] {
        assert!(report(solo, 70, &node(0), &Vec::from_iter(line.split(' '))));
        solo.run(pause_ms);
    }
    let outage =
        |duration_ms| Event::VipOutage { master: "m".into(), node: format!("{}:6379", node(0)), duration_ms };
    assert_eq!(solo.records, [70, 900].map(outage));
}
