//! Findings about masters that refuse clients, and replicas that could not replace them.

use super::Gravity::{Degraded, Outage, Risk};
use super::{Act, Fix, Found, listed};
use crate::deployment::logins::user_of;
use crate::deployment::marks::FENCE;
use crate::deployment::replica::Flaw;
use crate::deployment::{Deployment, Mode, Node, field};
use crate::link::info::State;

pub(super) fn judge(deployment: &Deployment, found: &mut Found) {
    for (at, shard) in deployment.shards.iter().enumerate() {
        let master = deployment.master_of(at);
        if master.member.answers() && !shard.slots.is_empty() {
            judge_master(master, found);
        }
        for replica in deployment.replicas_of(at).filter(|node| node.member.answers()) {
            judge_replica(deployment, replica, found);
        }
        judge_key_counts(deployment, at, found);
    }
    judge_fence(deployment, found);
    for node in deployment.nodes.iter().filter(|node| node.config.is_some()) {
        judge_login(deployment, node, found);
    }
}

/// Reports the nodes that a cut-over has made refuse writes. That protects the data, so the fix is not to undo it.
fn judge_fence(deployment: &Deployment, found: &mut Found) {
    let fenced =
        Vec::from_iter(deployment.nodes.iter().filter(|node| node.is_fenced()).map(|node| &node.member));
    if fenced.is_empty() {
        return;
    }
    let text = format!(
        "`redoubtctl move --cut-over` has fenced {} (`min-replicas-to-write {FENCE}`), so that no application writes to \
         the old copy of the data.",
        listed(&fenced)
    );
    let fix = "Point the applications at the move's target, and then stop this deployment. Only to go back, without the \
               writes that the target has taken, send each of these nodes `CONFIG SET min-replicas-to-write 0`, and then \
               have it rewrite its file.";
    found.add(Risk, "moved-away", fenced, text, fix);
}

fn judge_master(master: &Node, found: &mut Found) {
    let (member, info) = (&master.member, &master.member.info);
    let wanted = master.number("min-replicas-to-write");
    let lower = "Start its replicas, or lower that directive.";
    let (why, fix): (String, Fix) = if !master.acts_as_master() {
        (
            "it says that it is a replica".into(),
            Fix::wait("If no failover is running, see its log and `redoubtctl history`."),
        )
    } else if info.master_rejoin_guard == "waiting" {
        (
            "it was restarted, and a replica may hold more".into(),
            "Start its replicas and Sentinels; see its log.".into(),
        )
    } else if matches!(&*info.paused_actions, "write" | "all") {
        (
            "its clients are paused".into(),
            Fix::of("If no failover is running, run", Act::send(member, "CLIENT UNPAUSE"), "."),
        )
    } else if info.awaits_set() && info.sickness.is_some() && info.insync_replicas == Some(0) {
        let fix = "Repair its disk, or start a replica, which then takes over.";
        (
            "it is alone in its in-sync set, and its disk takes no writes".into(),
            Fix::new(fix, [Act::repair(member)]),
        )
    } else if info.awaits_set() {
        let (voters, command) =
            if master.cluster.is_some() { ("of its voters", "CLUSTER") } else { ("Sentinels", "SENTINEL") };
        let fix =
            format!("Start the members that are down. If all run and this lasts, see {command} INSYNC.");
        (format!("it has no word from its in-sync set or from most {voters}"), Fix::wait(&fix))
    } else if info.insync_replicas.is_some_and(|count| count < master.number("min-sync-replicas")) {
        ("its in-sync set is smaller than `min-sync-replicas`".into(), lower.into())
    } else if master.lacks_zone() {
        let fix = match member.zone() {
            "" => "Give every node its `availability-zone`, or run `redoubtctl config set min-sync-zones 1`.",
            _ => {
                "Start a replica in another zone. A cluster's shard that has none gets one with `redoubtctl cluster rebalance HOST:PORT --spread`. If those zones are lost, `redoubtctl config set min-sync-zones 1 --skip-down` lets writes go on in one."
            }
        };
        ("its in-sync set has fewer zones than `min-sync-zones`".into(), fix.into())
    } else if let Some(good) =
        info.min_slaves_good_slaves.filter(|good| *good < wanted && !master.is_fenced())
    {
        (format!("it has {good} good replicas, and `min-replicas-to-write {wanted}`"), lower.into())
    } else {
        (String::new(), "".into())
    };
    if !why.is_empty() {
        found.add(Outage, "master-refuses", [member], format!("Master {member} refuses writes: {why}."), fix);
    }
    if !matches!(&*info.master_failover_state, "" | "no-failover") {
        let text = format!("Master {member} has paused writes for a FAILOVER.");
        found.add(
            Degraded,
            "failover-runs",
            [member],
            text,
            Fix::new(
                "Wait for its end, or run FAILOVER ABORT on it.",
                [Act::Wait, Act::send(member, "FAILOVER ABORT")],
            ),
        );
    }
}

/// Reports the replicas of a shard that had other numbers of keys than their master. Each may be the one that is right,
/// so the fix replaces the data of one at a time.
fn judge_key_counts(deployment: &Deployment, shard: usize, found: &mut Found) {
    let replicas =
        || deployment.replicas_of(shard).map(|node| &node.member).filter(|member| member.answers());
    let differing = Vec::from_iter(replicas().filter(|member| member.info.replica_keys_differ));
    let (Some(first), master) = (differing.first(), &deployment.master_of(shard).member) else { return };
    let mut text = format!(
        "{} had other numbers of keys than the master {master} at the same offset.",
        listed(&differing)
    );
    let mut then = String::from(
        ". That replica then copies the master. With persistence it first sets its own data aside, from which \
         `redoubtctl restore FILE --merge` can bring back missing keys.",
    );
    if differing.len() == replicas().count() {
        text += " No replica agrees with the master, so it may be the one that is wrong.";
        then += " If the master is wrong, stop it instead, and run `redoubtctl recover` unless a failover follows.";
    }
    let fix = Fix::of("If the master is right, run", Act::send(first, "CLIENT KILL TYPE master"), &then);
    found.add(Risk, "replica-differs", differing, text, fix);
}

/// Whether a cluster node serves as a master, and reaches most voters of its own record.
fn is_confirmed_master(node: &Node) -> bool {
    let has_voters = node.cluster.as_ref().is_some_and(|view| field(&view.insync, "state") == "on");
    has_voters && node.acts_as_master() && node.member.info.insync_state == Some(State::Serving)
}

fn judge_replica(deployment: &Deployment, replica: &Node, found: &mut Found) {
    let (member, info) = (&replica.member, &replica.member.info);
    let master = &deployment.master_of(replica.shard).member;
    let is_cluster = deployment.mode == Mode::Cluster;
    let follow = Act::send(member, &format!("REPLICAOF {} {}", master.address.host, master.address.port));
    // A node that the Sentinels have just promoted looks like a second master, and must not be told to follow the old one.
    let correct = || match deployment.mode {
        Mode::Sentinel => Fix::new(
            format!("Wait for the Sentinels. If this lasts and its data may go, run {follow}."),
            [Act::Wait, follow.clone()],
        ),
        _ => Fix::of("If its data may go, run", follow.clone(), "."),
    };
    if [replica, deployment.master_of(replica.shard)].into_iter().all(is_confirmed_master) {
        let text =
            format!("Nodes {member} and {master} both take writes for one shard, each with its own voters.");
        let fix = "If this lasts, hosts that were given up have returned. Stop their services, and move their files away. \
                   `redoubtctl history` shows which master went on without them.";
        return found.add(Degraded, "second-master", [member, master], text, fix);
    }
    if replica.acts_as_master() && is_cluster {
        let text = format!(
            "Node {member} was replaced as master by {master}, and has not heard of it. It acknowledges no write."
        );
        let fix = Fix::new(
            "Let it reach the bus ports of the other nodes again. It then follows its successor by itself.",
            [Act::connect([member, master])],
        );
        return found.add(Degraded, "master-replaced", [member], text, fix);
    }
    if replica.acts_as_master() {
        let text = match info.awaits_set() {
            true => format!("Node {member} does not follow the master {master} yet. It takes no writes."),
            false => {
                format!("Node {member} acts as a second master beside {master}, and its writes will be lost.")
            }
        };
        return found.add(Degraded, "second-master", [member], text, correct());
    }
    let Some(flaw) = deployment.flaw_of(replica) else { return };
    let is_set_blocked = master.info.insync_state == Some(State::Waiting)
        && deployment.set_reports(replica.shard).iter().any(|(_, set)| field(set, "state") == "blocked");
    let mut what = flaw.describe(info);
    let (gravity, name, fix) = match flaw {
        Flaw::Detached if deployment.follows_another(replica) => {
            what = format!(
                "follows {}:{}, which has other data than {master}",
                info.master_host, info.master_port
            );
            let fix = if is_cluster { Fix::wait("Wait for the failover to settle.") } else { correct() };
            (Degraded, "replica-detached", fix)
        }
        // The finding about the master says it all.
        Flaw::Detached if !master.answers() || is_set_blocked => return,
        Flaw::Detached => (
            Degraded,
            "replica-detached",
            Fix::new(
                "Its log says why. Check `masterauth`, TLS and firewalls.",
                [Act::connect([member, master])],
            ),
        ),
        Flaw::Lags => (Degraded, "replica-lags", "Check its load, and the network to its master.".into()),
        Flaw::Copying => (
            Degraded,
            "replica-copies",
            Fix::wait("Wait. If it begins again and again, see its master's log."),
        ),
        Flaw::HoldsBack => {
            (Degraded, "replica-holds-back", "It may hold the last copy: see docs/last-copy.md.".into())
        }
        Flaw::Differs | Flaw::NeverStands if info.replica_keys_differ => return,
        Flaw::Differs => {
            let fix =
                "Remove the cause that its log names. Then stop it, move its data files away, and start it.";
            (Risk, "replica-differs", fix.into())
        }
        Flaw::NeverStands if deployment.is_overlooked(replica) => {
            what = format!(
                "follows another replica, so the Sentinels do not know it and it never takes over from {master}"
            );
            (
                Risk,
                "replica-chained",
                Fix::of("Run", follow, ". If it is meant to be so, give it `replica-priority 0`."),
            )
        }
        // Operators keep replicas that are never candidates on purpose. The findings about hosts tell if no other
        // replica could take over.
        Flaw::NeverStands => return,
    };
    found.add(gravity, name, [member], format!("Replica {member} {what}."), fix);
}

/// Every node of a shard can become the replica of every other one, so each has to accept the others' `masterauth`.
fn judge_login(deployment: &Deployment, node: &Node, found: &mut Found) {
    let (member, password) = (&node.member, node.setting("masterauth"));
    let user = user_of(node.setting("masteruser"), password);
    let refuses = |other: &&Node| {
        let Some(users) = &other.member.users else { return false };
        // A certificate may name the user, and then no password is needed.
        if password.is_empty() && !matches!(other.setting("tls-auth-clients-user"), "" | "off") {
            return false;
        }
        let has = |rule: &str| users.get(user).is_some_and(|rules| rules.split(' ').any(|set| set == rule));
        // AUTH without a user's name fails where the default user needs no password.
        let is_needless = has("nopass") && !password.is_empty() && node.setting("masteruser").is_empty();
        is_needless || other.member.takes_login(user, password) == Some(false)
    };
    let others = deployment.nodes_of(node.shard).filter(|other| other.member.address != member.address);
    let Some(other) = others.filter(refuses).max_by_key(|other| deployment.is_master(other)) else { return };
    let (login, name) = (
        if password.is_empty() { "lacks `masterauth`" } else { "has a `masterauth` that is wrong" },
        &other.member,
    );
    let when = if deployment.is_master(other) { "at its next connection" } else { "after a failover" };
    let text =
        format!("Node {member} {login} for the user {user} of {name}, and cannot follow that node {when}.");
    let fix = "Run `redoubtctl config set masterauth PASSWORD`, with the password of that user, or \"\" if it has none.";
    found.add(Risk, "masterauth-wrong", [member, name], text, fix);
}
