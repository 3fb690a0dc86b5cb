//! Findings about the virtual IPs: whether clients reach the master there, and would reach its successors.

#[cfg(test)]
mod tests;

use super::Gravity::{Outage, Risk};
use super::members::NEW_CERTIFICATE;
use super::{Act, Fix, Found, listed};
use crate::deployment::virtual_ip::Hindrance;
use crate::deployment::{Deployment, Node, Sentinel, VirtualIp};
use crate::link::Address;

pub(super) fn judge(deployment: &Deployment, found: &mut Found) {
    for virtual_ip in &deployment.virtual_ips {
        judge_address(deployment, virtual_ip, found);
    }
    for address in deployment.unproven_routes() {
        let master = &deployment.master_of(0).member;
        let text =
            format!("The virtual IP {address} is routed, and has never been seen to follow the master.");
        found.add(
            Risk,
            "virtual-ip-unproven",
            [master],
            text,
            fix_for(deployment, &master.host, Hindrance::Unproven(address)),
        );
    }
    let unlisted = deployment.answering_sentinels().find(|one| is_unlisted(deployment, one));
    if let Some(Sentinel { member, .. }) = unlisted {
        let (deploy, agents, host) =
            (Act::run(["deploy"]), tell_agents(deployment, &member.host), &member.host);
        let fix = format!(
            "If {host} was replaced or removed, and has come back, {deploy} removes it again. If it is meant to be a \
             member, `sentinels` in vip-hook.yaml has to be {agents} on every host, and a change needs a reload."
        );
        let text = format!("The agents of the other hosts do not ask Sentinel {member}.");
        found.add(Risk, "agent-missing", [member], text, Fix::new(fix, [deploy, agents]));
    }
    for node in deployment.nodes_with_agents() {
        judge_host(deployment, node, found);
        // The agents' lists cannot be judged before it is settled who the members are.
        if unlisted.is_none() || deployment.lacks_agent(node) {
            judge_links(deployment, node, found);
        }
    }
}

fn judge_address(deployment: &Deployment, virtual_ip: &VirtualIp, found: &mut Found) {
    let (master, address) = (deployment.master_of(0), &virtual_ip.address);
    let is_served =
        deployment.holder_of(virtual_ip) == Some(master) || deployment.is_out_of_sight(virtual_ip);
    if is_served || !master.member.answers() {
        return;
    }
    let host = &master.member.host;
    // This program does not look for the address in a certificate, so that cannot be what it has met.
    let hindrance =
        deployment.hindrances(master).into_iter().find(|it| !matches!(it, Hindrance::Uncertified(_)));
    let end = match (&virtual_ip.run_id, deployment.answering_at(virtual_ip), hindrance) {
        (_, Some(other), _) if other != master => format!("to {}, which is not the master.", other.member),
        (Ok(_), None, _) => "to a server that is no member.".into(),
        (_, _, Some(why)) => format!("nowhere. The master's host {host} cannot serve there: {why}."),
        (Ok(_), _, None) => format!("nowhere. The agent on the master's host {host} does not hold it."),
        (Err(why), _, None) => format!("nowhere. {why}"),
    };
    let fix = match hindrance {
        Some(hindrance) => fix_for(deployment, host, hindrance),
        None if deployment.agent_state(master) == Some("holding") => Fix::wait(&format!(
            "The agent on {host} holds its addresses. If this lasts, check that vip-hook.yaml names this one, that no \
             other machine has it, and that firewalls and switches let it pass."
        )),
        None => start_agent(deployment, host),
    };
    found.add(
        Outage,
        "virtual-ip-astray",
        [&master.member],
        format!("The virtual IP {address} leads {end}"),
        fix,
    );
}

fn judge_host(deployment: &Deployment, node: &Node, found: &mut Found) {
    let host = &node.member.host;
    for hindrance in deployment.hindrances(node) {
        let name = match hindrance {
            // `judge_links` names the Sentinels that miss the agent.
            Hindrance::NoAgent | Hindrance::Reported { state: "silent", .. } => continue,
            Hindrance::Reported { .. } | Hindrance::Unlisted(_) | Hindrance::WrongInterface { .. } => {
                "agent-unable"
            }
            // `judge` reports this once for all hosts.
            Hindrance::Unproven(_) => continue,
            Hindrance::Unbound(_) => "virtual-ip-unbound",
            Hindrance::Uncertified(_) => "certificate-lacks-address",
        };
        let text = format!("Host {host} is unfit for the virtual IP: {hindrance}.");
        found.add(Risk, name, [&node.member], text, fix_for(deployment, host, hindrance));
    }
}

fn judge_links(deployment: &Deployment, node: &Node, found: &mut Found) {
    let deaf = deployment.sentinels.iter().filter(|one| deployment.misses_agent(one, node));
    let deaf = Vec::from_iter(deaf.map(|sentinel| &sentinel.member));
    if !deaf.is_empty() {
        let (host, deaf) = (&node.member.host, listed(&deaf));
        let text =
            format!("No agent on {host} asks the Sentinels {deaf}, so that host may not get the virtual IP.");
        found.add(Risk, "agent-missing", [&node.member], text, start_agent(deployment, host));
    }
}

/// Whether the agents that work on other hosts all leave this Sentinel out.
fn is_unlisted(deployment: &Deployment, sentinel: &Sentinel) -> bool {
    let works_elsewhere = |node: &&Node| {
        node.member.host != sentinel.member.host
            && deployment.stands_by(node) == deployment.sentinel_stands_by(sentinel)
            && !deployment.lacks_agent(node)
    };
    let others = Vec::from_iter(deployment.nodes_with_agents().filter(works_elsewhere));
    // A single agent may be at fault itself, so it does not speak against a host that the deployment relies on.
    let mut beside = deployment.nodes.iter().filter(|node| node.member.host == sentinel.member.host);
    let is_relied_on = beside.any(|node| deployment.is_master(node) || deployment.is_in_set(node));
    others.len() > usize::from(is_relied_on)
        && others.iter().all(|node| deployment.misses_agent(sentinel, node))
}

fn fix_for(deployment: &Deployment, host: &str, hindrance: Hindrance<'_>) -> Fix {
    let plug = |text: String| Fix::new(text, [Act::Plug { host: host.into() }]);
    match hindrance {
        Hindrance::NoAgent => start_agent(deployment, host),
        Hindrance::Reported { state, interface } => match state {
            "silent" | "no-majority" => start_agent(deployment, host),
            "late-answers" => "If this lasts, set `lease-ms` in every host's vip-hook.yaml to more than four round trips between the \
                 hosts, and deploy that or reload the agents."
                .into(),
            "no-carrier" => plug(format!("Bring {interface} on {host} up, and check its cable and its port on the switch.")),
            "no-interface" => plug(format!(
                "Give {host} an interface in the address's network. If it has one, remove `interface` from its \
                 vip-hook.yaml, and reload the agent."
            )),
            "maintenance" | "released" => {
                let words = ["redoubt-vip-hook", "maintenance", "off"].map(String::from).into();
                Fix::of("When the work there is done, run", Act::Execute { host: host.into(), words }, ".")
            }
            "no-node" => Fix::wait(&format!(
                "If this lasts, `redoubt-vip-hook check` on {host} says what is wrong with the node's address or login."
            )),
            "no-route" => format!("See the command's output with `journalctl -u redoubt-vip-agent` on {host}. The agent repeats it until it succeeds.").into(),
            "in-use" => format!("Take the address off that machine. See `redoubt-vip-hook status` on {host}.").into(),
            _ => format!("`redoubt-vip-hook status` on {host} has the cause. After the repair, restart the agent.").into(),
        },
        Hindrance::Unlisted(address) => {
            format!("Put {address} under `addresses` in that host's vip-hook.yaml, and deploy it or reload the agent.").into()
        }
        Hindrance::Unbound(Address { host: address, port }) => {
            format!("Each node needs `-{address}` in its `bind`, and the port {port}. Change its file, and deploy or reload it.").into()
        }
        Hindrance::WrongInterface { .. } => {
            "Remove `interface` from that host's vip-hook.yaml, and deploy it or reload the agent.".into()
        }
        Hindrance::Uncertified(_) => NEW_CERTIFICATE.into(),
        Hindrance::Unproven(_) => Fix::of(
            "See to it that the route moves, as with `route-command` (docs/routed-networks.md). Then run",
            Act::run(["switchover"]),
            " on a machine that reaches the address as clients do.",
        ),
    }
}

/// The fix for an agent that does not do its part. One with an old list waits for Sentinels that are gone.
fn start_agent(deployment: &Deployment, host: &str) -> Fix {
    Fix::of(
        &format!(
            "Start `redoubt-vip-agent` on {host}, or restart it if it hangs. If it runs, `sentinels` in vip-hook.yaml has to be"
        ),
        tell_agents(deployment, host),
        " on every host, and a change needs a reload. `redoubt-vip-hook status` says why a host does not hold the address.",
    )
}

fn tell_agents(deployment: &Deployment, host: &str) -> Act {
    let sentinels = deployment.sentinels_at(deployment.standby_hosts().contains(host));
    Act::Agents { sentinels: sentinels.map(|sentinel| sentinel.member.to_string()).collect() }
}
