//! Hosts that cannot hold the address although their nodes serve, and what agents find out about their networks.

use std::collections::HashMap;

use redoubt_harness::netns::{CLIENTS_VIP, Net, mac_text};
use redoubt_harness::{binaries, wait};

use super::*;

type Fields = HashMap<String, String>;

/// Clients on a network of their own, and an in-sync set with one spare.
fn two_networks() -> Shape {
    Shape {
        addresses: vec![CLIENTS_VIP],
        node_lines: "target-sync-replicas 1\n",
        down_after_ms: 3000,
        ..usual()
    }
}

fn ask<T: redis::FromRedisValue + Send>(site: &Site, subcommand: &str) -> T {
    site.ask(0, SENTINEL_PORT, &["SENTINEL", subcommand, MASTER_NAME]).unwrap()
}

/// Waits until the first Sentinel shows this state of a host's agent.
async fn shown(site: &Site, host: usize, state: Option<&str>) {
    let is_shown = async || {
        let mut nodes = ask::<Vec<Fields>>(site, "REPLICAS").into_iter().chain([ask(site, "MASTER")]);
        match nodes.find(|node| node["ip"] == site.net.host(host).address.to_string()) {
            Some(node) if node.get("vip-agent").map(String::as_str) == state => Ok(()),
            other => Err(format!("host {host} is not {state:?}: {other:?}")),
        }
    };
    wait::until("the agent's state is shown", LIMIT, is_shown).await.unwrap();
}

/// Injects a fault into the master's host, and returns the host that takes over.
async fn moves(site: &mut Site, what: &str, fault: impl FnOnce(&mut Site, usize)) -> usize {
    let from = site.settled().await.unwrap();
    shown(site, from, Some("holding")).await;
    let start = Instant::now();
    fault(site, from);
    let to = site.taken_over(start, Some(from)).await.unwrap();
    println!("{what}: {:?} without service", site.writer.longest_gap_since(start));
    assert_eq!(site.holders(start).dual(), Duration::ZERO);
    to
}

/// How often the Sentinels' histories give this obstacle as the cause of a switchover.
fn recorded(site: &Site, obstacle: &str) -> usize {
    let history = |host| site.ask::<redis::Value>(host, SENTINEL_PORT, &["SENTINEL", "HISTORY"]).unwrap();
    format!("{:?}", [0, 1, 2].map(history)).matches(obstacle).count()
}

#[test]
fn with_netns_the_master_leaves_a_pulled_cable_and_a_dead_agent() {
    let test = "stranded::with_netns_the_master_leaves_a_pulled_cable_and_a_dead_agent";
    run_on_site(test, two_networks, async |site| {
        let member = wait::until("a replica joins the set", LIMIT, async || {
            let set = ask::<Fields>(site, "INSYNC").remove("replicas").unwrap_or_default();
            (1..3).find(|host| set.contains(&site.net.host(*host).address.to_string())).ok_or(set)
        });
        let member = member.await.unwrap();
        // The member's agent starts before its card is there.
        site.agent(member).kill().unwrap();
        site.net.remove_clients_card(member).unwrap();
        site.start_agent(member).unwrap();
        shown(site, member, Some("no-interface")).await;
        let spare = moves(site, "a pulled cable", |site, host| site.net.unplug_clients(host).unwrap()).await;
        assert_ne!(spare, member);
        site.net.add_clients_card(member).unwrap();
        shown(site, member, Some("ready")).await;
        assert_eq!(moves(site, "a dead agent", |site, host| site.agent(host).kill().unwrap()).await, member);
        assert_eq!([recorded(site, "no-carrier"), recorded(site, "silent")], [1, 1]);
    });
}

#[test]
fn with_netns_the_master_leaves_a_flapping_cable_once() {
    run_on_site("stranded::with_netns_the_master_leaves_a_flapping_cable_once", two_networks, async |site| {
        let start = Instant::now();
        for _ in 0..5 {
            site.net.unplug_clients(0).unwrap();
            tokio::time::sleep(Duration::from_millis(1500)).await;
            site.net.plug_clients(0).unwrap();
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        assert_ne!(site.settled().await.unwrap(), 0);
        assert_eq!(site.sentinel_log(0).unwrap().matches("+switch-master").count(), 1);
        assert_eq!(site.holders(start).dual(), Duration::ZERO);
    });
}

#[test]
fn with_netns_a_probe_finds_another_machine_that_has_an_address() {
    isolated("stranded::with_netns_a_probe_finds_another_machine_that_has_an_address", || {
        let mut net = Net::new(2).unwrap();
        net.add_clients_network().unwrap();
        let other = mac_text(net.host(1).mac);
        for (line, code, said) in [
            ("10.0.1.2", 3, &*format!("{other} answers for 10.0.1.2 on ens1")),
            ("fd00::2", 3, &format!("{other} answers for fd00::2 on eth0")),
            ("10.0.1.100", 0, "no other machine"),
            ("10.0.0.1 --interface eth0", 0, "no other machine"),
            ("10.0.7.100", 1, "name one with --interface"),
            ("10.0.0.2 --interface eth9", 1, "eth9 is not there"),
        ] {
            let mut probe = net.host(0).command(binaries::vip_hook().unwrap().to_str().unwrap());
            let output = probe.arg("probe").args(line.split(' ')).output().unwrap();
            let text = String::from_utf8_lossy(if code == 1 { &output.stderr } else { &output.stdout });
            assert!(output.status.code() == Some(code) && text.contains(said), "{line}: {output:?}");
        }
    });
}
