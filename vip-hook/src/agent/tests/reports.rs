//! The reports to the Sentinels, and the choice of an interface.

use super::stage::Played;
use super::*;

/// Waits for a report. `words` leaves out the address, and the `-` for no better interface.
async fn reports(stage: &Stage, words: &str) {
    eventually(words, || {
        stage.sentinels[0]
            .plays()
            .reports
            .last()
            .is_some_and(|last| last.replace(" - 10.", " 10.") == format!("{words} {VIP}"))
    })
    .await;
}

#[tokio::test]
async fn each_obstacle_is_reported() {
    let mut stage = Stage::new(&REDOUBT).await;
    let address = VirtualAddress { address: vip(), prefix_len: 32, interface: "eth0".into() };
    for (link_up, words) in [(false, "no-carrier eth0"), (true, "holding eth0")] {
        let state = AddressState { link_up, present: true, ours: true, mac: None };
        stage.host_events.send(HostEvent::Address { address: address.clone(), state }).unwrap();
        reports(&stage, words).await;
    }
    stage.call(Request::Release { master: None }).await;
    reports(&stage, "released eth0").await;
    stage.call(Request::Maintenance { on: true, master: None }).await;
    reports(&stage, "maintenance eth0").await;
    stage.hosted().failing = Some("no memory".into());
    stage.call(Request::Maintenance { on: false, master: None }).await;
    reports(&stage, "failing eth0").await;
    stage.hosted().failing = None;
    reports(&stage, "holding eth0").await;
    stage.node.plays().is_master = false;
    reports(&stage, "ready eth0").await;
    stage.sentinels[1].end().await;
    stage.sentinels[2].end().await;
    reports(&stage, "no-majority eth0").await;
    stage.node.end().await;
    reports(&stage, "no-node eth0").await;
    stage.stop().await;
    reports(&stage, "silent eth0").await;
}

#[tokio::test]
async fn sentinels_that_are_too_far_for_the_lease_are_reported_also_beside_a_replica() {
    let far = |_: &Played, sentinels: &[Played]| {
        sentinels[1..].iter().for_each(|sentinel| sentinel.plays().delay = Duration::from_millis(150));
    };
    let stage = Stage::with(&REDOUBT, "", far).await;
    reports(&stage, "late-answers eth0").await;
    stage.node.plays().is_master = false;
    let looks = stage.sentinels[0].count("SENTINEL MASTER");
    eventually("the agent looks again", || stage.sentinels[0].count("SENTINEL MASTER") > looks + 1).await;
    reports(&stage, "late-answers eth0").await;
    stage.node.plays().is_master = true;
    stage.rewrite("lease-ms: 2000", VIP);
    stage.hup().await;
    reports(&stage, "holding eth0").await;
}

#[tokio::test]
async fn an_address_without_a_named_interface_follows_its_network() {
    let stage = Stage::new(&REDOUBT).await;
    stage.hosted().networks = Some(&[("eth0", "10.9.0.1", 24), ("eth1", "10.0.0.1", 24)]);
    reports(&stage, "holding eth0 eth1").await;
    stage.hosted().networks = Some(&[]);
    reports(&stage, "no-interface eth0").await;
    let text = std::fs::read_to_string(stage.file()).unwrap();
    std::fs::write(stage.file(), text.replace(", interface: eth0", "")).unwrap();
    stage.hup().await;
    reports(&stage, "no-interface -").await;
    stage.hosted().networks = Some(&[("late", "10.0.0.1", 24)]);
    reports(&stage, "holding late").await;
    let drops = stage.hosted().count("drop");
    stage.hosted().networks = Some(&[]);
    stage.hup().await;
    reports(&stage, "no-interface late").await;
    assert_eq!(stage.hosted().count("drop"), drops, "a reload remembers the choice");
}

#[tokio::test]
async fn the_end_of_a_lapse_is_reported() {
    let stage = Stage::new(&REDOUBT).await;
    stage.until_on().await;
    stage.sentinels[1..].iter().for_each(|sentinel| sentinel.plays().raw = Some("-ERR not now\r\n".into()));
    stage.until_off().await;
    stage.sentinels[1..].iter().for_each(|sentinel| sentinel.plays().raw = None);
    let ends_lapse = |report: &String| report.starts_with("holding") && report.contains(" lapse=");
    eventually("the lapse is reported", || stage.sentinels[0].plays().reports.iter().any(ends_lapse)).await;
}
