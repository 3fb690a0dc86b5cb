//! The virtual IP as clients see it, wherever `status` runs.

use super::*;
use crate::deployment::findings::by_cause;
use crate::deployment::testing::under_sentinels;
use crate::deployment::{Absence, Route};
use crate::link::Fields;
use crate::{Error, Kind};

/// Nodes on the hosts a, b and so on, whose agents have reported these states. An empty one stands for an older agent.
fn with_agents(states: &[&str]) -> Deployment {
    let mut deployment = under_sentinels(&"abcd"[..states.len()], &"abcd"[..states.len().max(3)]);
    for node in &mut deployment.nodes {
        (node.member.address.port, node.member.info.run_id) = (6379, node.member.host.clone());
        node.member.users = Some([("default".into(), "on nopass".into())].into());
    }
    let entry = |member: &crate::deployment::Member| {
        Fields::from([("ip".into(), member.host.clone()), ("port".into(), member.address.port.to_string())])
    };
    let mut nodes = Vec::from_iter(deployment.node_members().map(entry));
    for (node, state) in nodes.iter_mut().zip(states).filter(|(_, state)| !state.is_empty()) {
        node.extend([("vip-agent".into(), state.to_string()), ("vip-interface".into(), "eth1".into())]);
    }
    let peers = Vec::from_iter(deployment.sentinel_members().map(entry));
    for sentinel in &mut deployment.sentinels {
        sentinel.master.extend(nodes[0].clone());
        sentinel.replicas = nodes[1..].to_vec();
        sentinel.peers = peers.iter().filter(|peer| peer["ip"] != sentinel.member.host).cloned().collect();
        sentinel.agents = Some(nodes.iter().map(|node| node["ip"].clone()).collect());
    }
    let address = "10.0.1.100:6379".parse().unwrap();
    deployment.virtual_ips.push(VirtualIp { address, run_id: Ok("a".into()), route: Route::Near });
    deployment
}

fn causes(deployment: &Deployment) -> Vec<&'static str> {
    by_cause(&deployment.findings()).iter().map(|cause| cause.finding.name).collect()
}

fn survives(deployment: &Deployment, host: &str) -> bool {
    deployment.losses().of_host(host).is_harmless()
}

#[test]
fn a_host_without_an_agent_cannot_take_the_virtual_ip() {
    for (agents, missing) in [(&["a", "b"][..], 0), (&["nat", "nat"], 0), (&["a"], 1), (&["a", "a"], 1)] {
        let mut deployment = with_agents(&["", ""]);
        for sentinel in &mut deployment.sentinels {
            sentinel.agents = Some(agents.iter().map(|host| (*host).to_owned()).collect());
        }
        assert_eq!(causes(&deployment), vec!["agent-missing"; missing]);
        assert_eq!(deployment.losses().of_host("a").stops.len(), missing);
    }
}

#[test]
fn an_agent_that_could_not_take_the_address_is_a_finding_with_its_own_fix() {
    for (state, name, fix) in [
        ("no-interface", "agent-unable", "Give b an interface"),
        ("no-carrier", "agent-unable", "Bring eth1 on b up"),
        ("maintenance", "agent-unable", "`sudo redoubt-vip-hook maintenance off` on b"),
        ("silent", "agent-missing", "Start `redoubt-vip-agent` on b"),
        ("from-a-later-release", "agent-unable", "`redoubt-vip-hook status` on b"),
    ] {
        let both = with_agents(&["holding", state, state]);
        assert_eq!(causes(&both), [name; 2]);
        assert!(both.findings()[0].to_string().contains(fix), "{state}");
        assert!(!survives(&both, "a") && survives(&both, "b"));

        let one = with_agents(&["holding", state, "ready"]);
        assert!(survives(&one, "a"), "the Sentinels prefer the other replica");
        assert_eq!([1, 2].map(|at| one.disadvantage_of(&one.nodes[at]).is_some()), [true, false]);
    }
}

#[test]
fn a_master_without_the_address_is_an_outage_although_its_own_host_reaches_it() {
    for state in ["no-carrier", "silent", "maintenance", "ready"] {
        let deployment = with_agents(&[state, "ready", "ready"]);
        assert_eq!(causes(&deployment)[0], "virtual-ip-astray");
        assert!(deployment.holder_of(&deployment.virtual_ips[0]).is_none());
    }
}

#[test]
fn silence_is_an_outage_unless_this_machine_is_outside_of_the_clients_network() {
    for (route, state, is_outage) in [
        (Route::Near, "holding", true),
        (Route::Far, "holding", false),
        (Route::Far, "", true),
        (Route::None, "holding", false),
        (Route::None, "", false),
        (Route::None, "no-carrier", true),
    ] {
        let mut deployment = with_agents(&[state, "ready"]);
        (deployment.virtual_ips[0].run_id, deployment.virtual_ips[0].route) =
            (Err(Error::passing("It is silent.")), route);
        assert_eq!(deployment.trouble().is_some(), is_outage, "{route:?} {state}");
        assert_eq!(deployment.skipped_checks().is_empty(), is_outage);
    }
}

#[test]
fn the_latest_report_counts() {
    let mut deployment = with_agents(&["silent", "ready", "ready"]);
    let latest = [("vip-agent".into(), "holding".into()), ("vip-agent-refresh".into(), "9".into())];
    deployment.sentinels[1..].iter_mut().for_each(|sentinel| sentinel.master.extend(latest.clone()));
    assert_eq!(causes(&deployment), ["agent-missing"]);
}

#[test]
fn a_node_has_to_listen_at_the_address_and_the_sentinels_do_not_know_if_it_does() {
    for (bind, listens) in
        [("* -::*", true), ("10.0.0.2 -10.0.1.100", true), ("10.0.0.2 localhost ::", false)]
    {
        let mut deployment = with_agents(&["holding", "ready", "ready"]);
        deployment.nodes[1].config = Some([("bind".into(), bind.into())].into());
        assert_eq!(causes(&deployment), vec!["virtual-ip-unbound"; usize::from(!listens)]);
        assert_eq!(survives(&deployment, "a"), listens);
    }
}

#[test]
fn a_wrong_interface_on_all_hosts_is_found_and_stops_no_switchover() {
    let mut deployment = with_agents(&["holding", "ready"]);
    deployment.sentinels[0].replicas[0].insert("vip-better-interface".into(), "eth2".into());
    assert!(deployment.disadvantage_of(&deployment.nodes[1]).is_some());
    deployment.sentinels[0].master.insert("vip-better-interface".into(), "eth2".into());
    assert_eq!(causes(&deployment), ["agent-unable"; 2]);
    assert_eq!(deployment.disadvantage_of(&deployment.nodes[1]), None);
}

#[test]
fn certificates_that_all_lack_the_address_are_found_unless_they_have_only_names() {
    for (certified, lacking) in [("10.0.0.1 10.0.1.99", 2), ("10.0.0.1 10.0.1.100", 0), ("", 0)] {
        let mut deployment = with_agents(&["holding", "ready"]);
        deployment.nodes[0].member.address.host = "10.0.0.1".into();
        for node in &mut deployment.nodes {
            node.member.certified =
                Some(certified.split_whitespace().map(|ip| ip.parse().unwrap()).collect());
        }
        assert_eq!(causes(&deployment), vec!["certificate-lacks-address"; lacking]);
        assert!(survives(&deployment, "a"));
    }
}

#[test]
fn a_replaced_host_that_has_come_back_is_to_be_removed_again() {
    let mut deployment = with_agents(&[""; 4]);
    deployment.sentinels[1].agents = Some(vec!["b".into()]);
    deployment.sentinels[3].agents = Some(["a", "c", "d"].map(String::from).into());
    let [only] = &deployment.findings()[..] else { panic!("{:?}", deployment.findings()) };
    assert!(only.fix.to_string().starts_with("If b was replaced"));
    assert_eq!(only.fix.commands, ["redoubtctl deploy"]);
}

#[test]
fn a_witness_needs_no_agent_and_both_data_hosts_need_the_witness() {
    let mut deployment = with_agents(&["holding", "ready"]);
    assert_eq!(causes(&deployment), [""; 0]);
    deployment.sentinels[2].member.absence = Some(Absence::Down("It is silent.".into()));
    assert_eq!(["a", "b", "c"].map(|host| survives(&deployment, host)), [false, false, true]);
}

#[test]
fn a_stranger_at_the_address_is_an_outage_from_any_network() {
    let mut deployment = with_agents(&["holding", "ready"]);
    deployment.virtual_ips[0].route = Route::Far;
    deployment.virtual_ips[0].run_id = Err(Error::new(Kind::Reply("WRONGPASS".into()), "It refuses."));
    assert_eq!(causes(&deployment), ["virtual-ip-astray"]);
}

#[test]
fn an_agent_with_another_address_does_not_count() {
    let mut deployment = with_agents(&["holding", "ready"]);
    deployment.sentinels[0].master.insert("vip-addresses".into(), "10.0.1.99,10.0.1.100".into());
    deployment.sentinels[0].replicas[0].insert("vip-addresses".into(), "10.0.1.99".into());
    assert_eq!(causes(&deployment), ["agent-unable"]);
    assert!(!survives(&deployment, "a"));
}

#[test]
fn the_master_may_move_while_no_host_could_hold_the_address() {
    let deployment = with_agents(&["silent", "maintenance"]);
    assert_eq!(deployment.disadvantage_of(&deployment.nodes[1]), None);
}

#[test]
fn a_replica_that_answers_at_the_address_has_it_whatever_its_agent_says() {
    let mut deployment = with_agents(&["ready", "failing"]);
    deployment.virtual_ips[0].run_id = Ok("b".into());
    assert_eq!(deployment.holder_of(&deployment.virtual_ips[0]), Some(&deployment.nodes[1]));
}

#[test]
fn one_agent_that_misses_the_masters_sentinel_is_itself_named() {
    let mut deployment = with_agents(&["", ""]);
    deployment.sentinels[0].agents = Some(vec!["a".into()]);
    assert!(deployment.findings()[0].text.starts_with("No agent on b"));
}

#[test]
fn no_failover_of_a_routed_address_is_promised_until_it_was_seen_to_move() {
    let mut deployment = with_agents(&["holding", "ready", "ready"]);
    deployment.sentinels.iter_mut().for_each(|it| drop(it.master.insert("vip-routed".into(), "yes".into())));
    for (moved, is_proven) in [("", false), ("10.0.1.99", false), ("10.0.1.99,10.0.1.100", true)] {
        deployment.nodes[2].member.info.vip_moved = moved.into();
        assert_eq!(causes(&deployment), vec!["virtual-ip-unproven"; usize::from(!is_proven)]);
        assert_eq!((survives(&deployment, "a"), survives(&deployment, "c")), (is_proven, true));
        assert_eq!(deployment.disadvantage_of(&deployment.nodes[1]), None, "a switchover has to be possible");
    }
}
