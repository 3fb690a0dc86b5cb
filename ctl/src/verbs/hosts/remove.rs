//! `remove`: takes members out of the deployment, alive or dead, so that no other member remembers them.
//!
//! A node that runs is shut down, since it would otherwise come back by itself or serve old data. No master of slots is
//! ever removed, so the data always stay with a member that works.

use redoubt_admin::deployment::findings::Finding;
use redoubt_admin::deployment::logins::LoginFlaw;
use redoubt_admin::deployment::replica::Flaw;
use redoubt_admin::deployment::{Absence, Deployment, Member, Mode, Node, Sentinel, field};
use redoubt_admin::link::{Address, Link};
use redoubt_admin::options::{Target, no_url};
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Error, Result};

use crate::ctl::Ctl;
use crate::verbs::cluster::Verb;
use crate::verbs::hosts::membership;

/// The findings with which a Sentinel that is reset would not find all members again.
const HINDER_RESET: [&str; 5] =
    ["failover-runs", "sentinels-disagree", "sentinel-cut-off", "replica-detached", "second-master"];

#[derive(Debug, clap::Args)]
#[command(allow_missing_positional = true)]
pub struct Arguments {
    #[command(flatten)]
    pub target: Target,
    /// A host, HOST:PORT for one member, or the id of a node without an address; several with commas between them
    #[arg(value_name = "HOST", value_parser = no_url::<String>)]
    pub host: String,
}

/// A deployment, parted into the members that leave and those that stay.
struct Removal<'a> {
    deployment: &'a Deployment,
    leaving: Vec<&'a Member>,
}

/// Waits until nothing speaks against it, and removes these members, if there are any.
pub fn when_safe(ctl: &Ctl, members: &str) -> Result {
    if members.is_empty() {
        return Ok(());
    }
    ctl.survey_until(|deployment| {
        let leaving =
            deployment.members().filter(|it| members.split(',').any(|name| name == it.to_string())).collect();
        Removal { deployment, leaving }.obstacle().map(|why| printable(&why))
    })?;
    run(ctl, members)
}

/// Removes the members that `hosts` names, with commas between them.
pub fn run(ctl: &Ctl, hosts: &str) -> Result {
    let deployment = ctl.with_logins(ctl.survey()?)?;
    let mut removal = Removal { deployment: &deployment, leaving: Vec::new() };
    for name in hosts.split(',') {
        // `status` shows a node without an address as its id with the port 0.
        match deployment.named(name.strip_suffix(":0").unwrap_or(name)) {
            Ok(members) => removal.leaving.extend(members),
            // An earlier run may have got this far.
            Err(why) => ctl.out.warn(why.to_string()),
        }
    }
    if removal.leaving.is_empty() {
        ctl.out.record("removed", [""; 0]);
        ctl.out.say(printable(&format!("[OK] No member knows {hosts}. If something runs there, stop it.")));
        return Ok(());
    }
    removal.demand_safety(hosts)?;
    if !ctl.agree_to(&removal.plan())? {
        return Ok(());
    }
    let names: Vec<String> = removal.leaving.iter().map(ToString::to_string).collect();
    let ids: Vec<_> = removal.nodes(true).filter_map(|node| node.id).collect();
    // The question above may have been open for long, and a failover may have made a leaving node the master.
    let deployment = ctl.survey()?;
    let removal = Removal {
        leaving: deployment.members().filter(|it| removal.leaves(it)).collect(),
        deployment: &deployment,
    };
    removal.demand_safety(hosts)?;
    // Nodes that joined after another has died never hear of it, and this survey may have begun at one of them.
    for id in ids.iter().filter(|id| deployment.nodes.iter().all(|node| node.id != Some(**id))) {
        removal.forget(ctl, id.as_str())?;
    }
    match deployment.mode {
        Mode::Cluster => removal.leave_cluster(ctl)?,
        _ => removal.leave_sentinels(ctl)?,
    }
    let after = ctl.survey_until(|now| match now.members().find(|member| removal.leaves(member)) {
        Some(member) => Some(format!("{member} is still a member. If it runs, stop it and run this again.")),
        None => membership::unsettled(now),
    })?;
    ctl.out
        .say(format_args!("[OK] The members that answer have forgotten {}.", printable(&names.join(", "))));
    ctl.out.record("removed", names);
    // A node that is known only by a former id has no service of its own any more.
    if !ctl.is_step && removal.leaving.iter().any(|member| member.address.port != 0) {
        ctl.out.say(
            "Disable their services (`systemctl disable --now …`), or they may join again at the next boot.",
        );
    }
    membership::report(ctl, &after, removal.sentinels(true).next().is_some());
    Ok(())
}

impl<'a> Removal<'a> {
    fn leaves(&self, member: &Member) -> bool {
        member.is_among(&self.leaving)
    }

    fn nodes(&self, leaving: bool) -> impl Iterator<Item = &'a Node> {
        self.deployment.nodes.iter().filter(move |node| self.leaves(&node.member) == leaving)
    }

    fn sentinels(&self, leaving: bool) -> impl Iterator<Item = &'a Sentinel> {
        self.deployment.sentinels.iter().filter(move |sentinel| self.leaves(&sentinel.member) == leaving)
    }

    /// The Sentinels that stay at each site that loses some, and their new quorum.
    fn quorums(&self) -> impl Iterator<Item = (Vec<&'a Sentinel>, u64)> {
        [false, true].into_iter().filter_map(|stands_by| {
            let all = self.deployment.sentinels_at(stands_by);
            let staying = Vec::from_iter(all.clone().filter(|sentinel| !self.leaves(&sentinel.member)));
            let (before, after) = (all.count(), staying.len());
            let quorum = membership::quorum(&staying, before, after);
            (1..before).contains(&after).then_some((staying, quorum))
        })
    }

    fn demand_safety(&self, name: &str) -> Result {
        let Some(why) = self.obstacle() else { return Ok(()) };
        Err(Error::no(format_args!("{name} stays. {}", printable(&why))))
    }

    fn obstacle(&self) -> Option<String> {
        let deployment = self.deployment;
        if let Some(why) = self.nodes(true).find_map(|node| self.need_of(node)) {
            return Some(why);
        }
        if let Some(outage) = deployment.findings().into_iter().find(Finding::keeps_members_in) {
            return Some(format!("Service has to work first. {outage}"));
        }
        if self.leaving.iter().any(|member| !matches!(member.absence, Some(Absence::Down(_))))
            && let Some(why) =
                crate::verbs::monitoring::can_stop::obstacle(&self.without_leaving_logins(), &self.leaving)
        {
            return Some(why);
        }
        if deployment.mode != Mode::Sentinel {
            let staying = self.nodes(false).count();
            let is_strict = |it: &Node| deployment.has_set(it) && !it.member.info.takes_automatic_set();
            let has_set = deployment.mode == Mode::Cluster && deployment.masters().any(is_strict);
            return (has_set && staying < 3 && self.leaving.iter().any(|member| member.answers())).then(|| {
                format!(
                    "Only {staying} nodes would be left, and an in-sync set needs three to survive the loss of one. Add a node \
                     first, or do without failovers: `redoubtctl config set target-sync-replicas 0`."
                )
            });
        }
        if let Some(down) = deployment.members().find(|member| !member.answers() && !self.leaves(member)) {
            return Some(format!(
                "The Sentinels would also forget {down}, which does not answer. Start it. If it is gone too, name both, with \
                 a comma between them."
            ));
        }
        let is_staying = |name: &String| self.leaving.iter().all(|member| member.to_string() != *name);
        let mut findings = deployment.findings().into_iter();
        if let Some(it) =
            findings.find(|it| HINDER_RESET.contains(&it.name) && it.members.iter().all(is_staying))
        {
            return Some(it.to_string());
        }
        let voters = deployment.sentinels_at(false);
        let (staying, all) = (voters.clone().filter(|it| !self.leaves(&it.member)).count(), voters.count());
        let has_set = self.sentinels(false).any(Sentinel::has_set);
        (has_set && staying * 2 <= all).then(|| {
            format!("Only {staying} of {all} Sentinels would be left, too few to change the in-sync set. Add some first.")
        })
    }

    /// The deployment without the users and directives of the leaving nodes. They never return, so a wrong login on one of
    /// them is no reason to keep it.
    fn without_leaving_logins(&self) -> Deployment {
        let mut deployment = self.deployment.clone();
        for node in deployment.nodes.iter_mut().filter(|node| self.leaves(&node.member)) {
            (node.member.users, node.config) = (None, None);
        }
        let stays = |address: &_| self.leaving.iter().all(|it| it.address != *address);
        deployment.inspection.login_flaws.retain(|flaw| match flaw {
            LoginFlaw::Right { on, .. } => stays(on),
            LoginFlaw::Password { of, on } => stays(of) && stays(on),
        });
        deployment
    }

    /// The reason why the deployment cannot do without a node's data or role.
    fn need_of(&self, node: &Node) -> Option<String> {
        let (deployment, member) = (self.deployment, &node.member);
        let is_master = deployment.is_master(node);
        if deployment.serves(node) {
            let or_empty_it = node.id.map(|id| {
                format!(
                    " To do without its shard, run `redoubtctl cluster rebalance {member} --weight {id}=0`."
                )
            });
            return Some(match member.answers() {
                true => format!(
                    "{member} is a master. Hand that over with `redoubtctl switchover` or `redoubtctl drain`.{}",
                    or_empty_it.unwrap_or_default()
                ),
                false => format!(
                    "{member} is a master that no replica has replaced, so it may have the last copy. Wait for the \
                     failover, or start it. `redoubtctl status` shows what holds a failover up."
                ),
            });
        }
        let has_own_data = node.acts_as_master() && node.keys() > 0;
        (has_own_data || !is_master && deployment.flaw_of(node) == Some(Flaw::HoldsBack)).then(|| {
            format!("{member} holds data that its master may lack (docs/last-copy.md). If they may go, stop it first.")
        })
    }

    fn plan(&self) -> Vec<String> {
        let is_cluster = self.deployment.mode == Mode::Cluster;
        let mut steps = Vec::new();
        for node in self.nodes(true) {
            let member = &node.member;
            steps.extend(match (is_cluster, member.answers()) {
                (true, true) => Some(format!("Make all nodes forget {member}, empty it, and shut it down.")),
                (true, false) => Some(format!("Make all nodes forget {member}, which is down.")),
                (false, true) => Some(format!("Shut {member} down. Its files stay.")),
                (false, false) => None,
            });
            let master = self.deployment.master_of(node.shard);
            let has_replica =
                self.deployment.replicas_of(node.shard).any(|other| !self.leaves(&other.member));
            if let Some(step) =
                steps.last_mut().filter(|_| member.answers() && !has_replica && !self.leaves(&master.member))
            {
                *step += &format!(" The master {} then has no replica.", master.member);
            }
        }
        steps.extend(
            self.quorums().map(|(_, quorum)| format!("Set the quorum of the other Sentinels to {quorum}.")),
        );
        for sentinel in self.sentinels(true).filter(|sentinel| sentinel.member.answers()) {
            steps.push(format!("Make Sentinel {} stop watching {}.", sentinel.member, self.deployment.name));
        }
        for sentinel in self.sentinels(false) {
            steps.push(format!("Make Sentinel {} forget {}.", sentinel.member, joined(&self.leaving, ", ")));
        }
        steps
    }

    /// Makes all nodes of a cluster forget one.
    fn forget(&self, ctl: &Ctl, id: &str) -> Result {
        let entry = self.nodes(false).find(|node| node.member.answers()).ok_or("No other node answers.")?;
        Verb::del_node(&entry.member.address, id).run(ctl)
    }

    fn leave_cluster(&self, ctl: &Ctl) -> Result {
        let mut leaving: Vec<&Node> = self.nodes(true).collect();
        // The replicas of an empty master go first, so that they need not copy another master.
        leaving.sort_by_key(|node| self.deployment.is_master(node));
        for node in leaving {
            let id = node.id.ok_or_else(|| format!("The id of {} is unknown.", node.member))?;
            self.forget(ctl, id.as_str())?;
            shut_down(ctl, &node.member)?;
        }
        Ok(())
    }

    /// Closes the master's links to hosts that leave with all their nodes. If that is refused, the links time out.
    fn close_dead_links(&self, master: &Link) {
        for client in
            master.clients().unwrap_or_default().iter().filter(|it| field(it, "flags").contains('S'))
        {
            let Ok(from) = field(client, "addr").parse::<Address>() else { continue };
            let has_node = |leaving| self.nodes(leaving).any(|node| node.member.host == from.host);
            if has_node(true) && !has_node(false) {
                drop(master.try_call(format!("CLIENT KILL ID {}", field(client, "id"))));
            }
        }
    }

    fn leave_sentinels(&self, ctl: &Ctl) -> Result {
        let deployment = self.deployment;
        self.nodes(true).try_for_each(|node| shut_down(ctl, &node.member))?;
        for (staying, quorum) in self.quorums() {
            membership::set_quorum(ctl, deployment, staying.into_iter(), quorum)?;
        }
        for sentinel in self.sentinels(true).filter(|sentinel| sentinel.member.answers()) {
            let link = ctl.connect_sentinel(&sentinel.member.address)?;
            link.call_words(&[b"SENTINEL", b"REMOVE", deployment.name.as_bytes()])?;
        }
        // A Sentinel learns the replicas from the master, which lists one on a dead host until `repl-timeout`.
        let master = ctl.connect(&deployment.master_of(0).member.address)?;
        self.close_dead_links(&master);
        ctl.wait(|| {
            Ok(master.info("INFO replication")?.replicas.iter().find_map(|replica| {
                let (name, lag) = (replica.address()?, replica.lag.max(1));
                let is_leaving = self.leaving.iter().any(|member| member.address == name);
                is_leaving
                    .then(|| format!("The master still lists {name}, and heard from it within {lag} s."))
            }))
        })?;
        let staying: Vec<&Member> = deployment.members().filter(|member| !self.leaves(member)).collect();
        self.sentinels(false)
            .try_for_each(|sentinel| membership::reset(ctl, deployment, &sentinel.member, &staying))
    }
}

/// Shuts a node down, unless it is down already.
fn shut_down(ctl: &Ctl, node: &Member) -> Result {
    if !node.answers() {
        return Ok(());
    }
    ctl.out.say(format_args!(">>> Shutting {node} down"));
    let link = ctl.connect(&node.address)?;
    // A node that obeys closes the connection without a reply.
    if let Ok(refusal) = link.try_call("SHUTDOWN") {
        link.accept(refusal)
            .map_err(|error| format!("{error}\nStop that node yourself, and run this again."))?;
    }
    let runs = || ctl.connect(&node.address).is_ok();
    ctl.wait(|| Ok(runs().then(|| format!("{node} still runs. Stop it, and run this again."))))
}
