//! Moves the master role of shards to their replicas, without losing a write.
//!
//! The members do the work: the Sentinels in `SENTINEL FAILOVER … COORDINATED`, or the replica in `CLUSTER FAILOVER`.
//! Either gives up within seconds and leaves the old master in place, so a failed attempt can be repeated.

use std::time::{Duration, Instant};

use redoubt_admin::deployment::notes::SET_SIZE;
use redoubt_admin::deployment::replica::Flaw;
use redoubt_admin::deployment::{Deployment, Mode, Node, Sentinel, address_in, has_flag};
use redoubt_admin::interrupt::Careful;
use redoubt_admin::link::info::State;
use redoubt_admin::link::{Address, Link, is_error, text};
use redoubt_admin::pauses::Pauses;
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Error, Result, printable_error};
use redoubt_wire::resp::value::Value;

use super::{full_syncs_between, node_at, set_and_keep, until_whole};
use crate::ctl::Ctl;

const ATTEMPTS: u32 = 5;
/// The pauses between the attempts.
const PAUSES: Pauses = Pauses::doubling(500, 4000);
/// Sentinels and a cluster's nodes both give a handover up after five seconds.
const ATTEMPT_TIME: Duration = Duration::from_secs(6);

/// Whether the operator or this program has chosen the successor.
#[derive(Clone, Copy, PartialEq)]
pub enum Choice {
    /// The operator has named the successor, so no other replica will do.
    Named,
    /// This program has chosen the successor. Sentinels that take no name may choose another.
    Free,
}

/// The master of a shard, and its successor.
#[derive(Clone, Copy)]
pub struct Move<'a> {
    pub from: &'a Address,
    pub to: &'a Address,
}

impl Move<'_> {
    fn announce(&self, ctl: &Ctl) {
        ctl.out.say(printable(&format!(">>> Handing the master role from {} to {}", self.from, self.to)));
    }

    fn is_made(&self, deployment: &Deployment) -> bool {
        deployment.node_at(self.from).is_some_and(|node| !deployment.is_master(node))
    }

    /// The reason why the former master does not follow its successor yet, if it does not.
    fn why_unsettled(&self, deployment: &Deployment) -> Option<String> {
        match node_at(deployment, self.from) {
            Err(why) => Some(why.to_string()),
            Ok(node) if !deployment.master_of(node.shard).acts_as_master() => {
                Some("No node acts as the master yet.".into())
            }
            Ok(node) => {
                let follows =
                    matches!(deployment.flaw_of(node), None | Some(Flaw::NeverStands | Flaw::Differs));
                (!follows).then(|| format!("{} does not follow its successor yet.", self.from))
            }
        }
    }

    /// The node that has taken over.
    pub fn outcome<'d>(&self, deployment: &'d Deployment) -> Result<&'d Node> {
        Ok(deployment.master_of(node_at(deployment, self.from)?.shard))
    }
}

/// The reason why a replica cannot be handed the master role now, if there is one.
pub fn objection(deployment: &Deployment, node: &Node) -> Option<String> {
    let member = &node.member;
    let what = if !member.answers() {
        "does not answer".into()
    } else if deployment.stands_by(node) && !deployment.is_in_set(node) {
        format!("stands by at another site (`redoubtctl switch-site {}`)", member.site())
    } else if node.is_drained() {
        format!("is drained (`redoubtctl undrain {}`)", member.host)
    } else if let Some(flaw) = deployment.flaw_of(node) {
        flaw.describe(&member.info)
    } else {
        format!("is on a host that is unfit for the virtual IP: {}", deployment.disadvantage_of(node)?)
    };
    Some(printable(&format!("{member} {what}.")))
}

/// Fails unless the master of this node's shard could hand over.
pub fn check_master(deployment: &Deployment, node: &Node) -> Result {
    let master = &deployment.master_of(node.shard).member;
    let why = match deployment.mode {
        Mode::Standalone => "No Sentinel watches it, so nobody would tell the clients.",
        _ if master.answers() => match deployment.login_trouble() {
            Some(finding) => return Err(printable(&finding).into()),
            None => return Ok(()),
        },
        Mode::Sentinel => {
            "It does not answer. SENTINEL FAILOVER replaces it, and may lose its latest writes."
        }
        Mode::Cluster => {
            "It does not answer. CLUSTER FAILOVER FORCE replaces it, and may lose its latest writes."
        }
    };
    Err(printable_error!("Master {master} cannot hand over. {why}"))
}

/// The best successor of `master` outside of `leaving`. `planned` are the successors of other masters, which count
/// towards the masters of their hosts.
pub fn successor<'a>(
    deployment: &'a Deployment,
    master: &Node,
    leaving: &[&Node],
    planned: &[&Node],
) -> Result<&'a Node> {
    check_master(deployment, master)?;
    let stays = |node: &&Node| !leaving.contains(node);
    let replicas = deployment.replicas_of(master.shard).filter(stays);
    let rank = |node: &&Node| {
        let masters = deployment.masters().chain(planned.iter().copied());
        let masters_beside = masters.filter(|one| one.member.host == node.member.host).count();
        (!deployment.can_take_over(node), node.priority(), masters_beside, deployment.lag_of(node))
    };
    replicas.clone().filter(|node| objection(deployment, node).is_none()).min_by_key(rank).ok_or_else(|| {
        let objections = joined(replicas.filter_map(|node| objection(deployment, node)), " ");
        let advice = "Give it one on another host, with `redoubtctl add`.";
        let why = if objections.is_empty() { advice } else { &objections };
        printable_error!("No replica can take over from {}. {why}", master.member)
    })
}

/// The line of a plan for a handover to `successor`.
pub fn step(deployment: &Deployment, successor: &Node) -> String {
    let master = deployment.master_of(successor.shard);
    let mut step = format!("Hand the master role from {} to {}", master.member, successor.member);
    if needs_raise(deployment, successor) {
        let size = usual_size(deployment, master);
        step += &format!(", with {SET_SIZE} raised from {size} meanwhile");
    }
    step
}

/// Makes these nodes the masters of their shards. In a cluster the members of in-sync sets take over together, since each
/// shard has its own voters. The others need the votes of all masters, and so go one at a time.
pub fn hand_over_all(ctl: &Ctl, successors: &[&Address], choice: Choice) -> Result {
    let mut others = successors.to_vec();
    if successors.len() > 1 {
        let (now, mut moves) = (ctl.survey()?, Vec::new());
        let is_ready = |node: &&Node| {
            let is_member = now.has_set(node) && !now.is_master(node) && now.can_take_over(node);
            is_member && objection(&now, node).is_none() && check_master(&now, node).is_ok()
        };
        for node in successors.iter().filter_map(|to| now.node_at(to)).filter(is_ready) {
            moves.push(Move { from: &now.master_of(node.shard).member.address, to: &node.member.address });
            others.retain(|to| **to != node.member.address);
        }
        if !moves.is_empty() {
            moves.iter().for_each(|one| one.announce(ctl));
            move_masters(ctl, &moves, choice)?;
        }
    }
    others.into_iter().try_for_each(|to| hand_over(ctl, to, choice).map(drop))
}

/// Makes the node at `to` the master of its shard, and waits until the deployment has settled. Returns the new master.
pub fn hand_over(ctl: &Ctl, to: &Address, choice: Choice) -> Result<Address> {
    let deployment = ctl.survey()?;
    let successor = node_at(&deployment, to)?;
    if deployment.is_master(successor) {
        return Ok(to.clone());
    }
    // Nothing stood in the way when the plan was made.
    check_master(&deployment, successor).map_err(Error::passing)?;
    if let Some(why) = objection(&deployment, successor) {
        return Err(Error::passing(why));
    }
    let master = deployment.master_of(successor.shard);
    let from = &master.member.address;
    let only = Move { from, to };
    only.announce(ctl);
    let move_master = || Ok(only.outcome(&move_masters(ctl, &[only], choice)?)?.member.address.clone());
    if !needs_raise(&deployment, successor) {
        return move_master();
    }
    // Only a member of the in-sync set takes over, and the master picks the members. So the set grows to hold all replicas.
    let former_size = usual_size(&deployment, master);
    let all =
        deployment.replicas_of(successor.shard).filter(|node| deployment.may_join_set(node)).count() as u32;
    let asked = if deployment.mode == Mode::Cluster { "CLUSTER" } else { "SENTINEL" };
    let _careful = Careful::begin();
    // The note comes first, so that the next run knows the former size even if this one is killed.
    if !ctl.note_raise(&deployment, master.shard, former_size, all.max(former_size)) {
        ctl.out.say(format_args!(
            "*** If this is interrupted, run `CONFIG SET {SET_SIZE} {former_size}` on the master."
        ));
    }
    ctl.connect(from)?.call(format!("CONFIG SET {SET_SIZE} {}", all.max(former_size)))?;
    let has_joined = |now: &Deployment| now.node_at(to).is_some_and(|node| now.is_in_set(node));
    let moved = ctl
        .survey_until(|now| {
            (!has_joined(now)).then(|| format!("{to} has not joined the in-sync set: see {asked} INSYNC."))
        })
        .and_then(|_| move_master());
    match resize_set(ctl, to, former_size) {
        Ok(()) => moved,
        Err(why) => Err(Error::all(moved.err().into_iter().chain([why]))
            .advise(format_args!("Run `CONFIG SET {SET_SIZE} {former_size}` on the master."))),
    }
}

/// Whether the set has to grow before this replica can take over. An automatic one does that by itself, or ends.
fn needs_raise(deployment: &Deployment, successor: &Node) -> bool {
    let master = deployment.master_of(successor.shard);
    !deployment.can_take_over(successor) && !master.member.info.takes_automatic_set()
}

/// The size that the operator has given the in-sync set of a master.
fn usual_size(deployment: &Deployment, master: &Node) -> u32 {
    deployment.size_before_raise(master.shard).unwrap_or(master.number(SET_SIZE) as u32)
}

/// The masters whose in-sync sets a killed handover has left raised, each with the former size.
fn raised_sets(deployment: &Deployment) -> impl Iterator<Item = (&Address, u32)> {
    deployment
        .masters()
        .filter_map(|master| Some((&master.member.address, deployment.size_before_raise(master.shard)?)))
}

/// The lines of a plan for [`lower_sets`].
pub fn steps_to_lower_sets(deployment: &Deployment) -> impl Iterator<Item = String> {
    raised_sets(deployment).map(|(master, size)| {
        format!("Set {SET_SIZE} of {master} back to {size}, as an interrupted run has not")
    })
}

/// Gives the sets that were raised in `planned` their former sizes.
pub fn lower_sets(ctl: &Ctl, planned: &Deployment) -> Result {
    raised_sets(planned).try_for_each(|(master, size)| resize_set(ctl, master, size))
}

/// Gives the in-sync set of the node at `of` its size back, also in the files, which may have been rewritten meanwhile.
fn resize_set(ctl: &Ctl, of: &Address, size: u32) -> Result {
    ctl.out.say(format_args!(">>> Setting {SET_SIZE} back to {size}"));
    let before = ctl.survey()?;
    let shard = node_at(&before, of)?.shard;
    ctl.connect(&before.master_of(shard).member.address)?.call(format!("CONFIG SET {SET_SIZE} {size}"))?;
    let knows_set = |node: &&Node| {
        matches!(node.member.info.insync_state, Some(State::Serving | State::Following))
            && before.node_at(&node.member.address).is_some_and(|node| node.shard == shard)
    };
    let deployment = ctl.survey_until(|now| {
        let is_linked = |node: &&Node| now.is_master(node) || now.flaw_of(node).is_none();
        let is_late = |node: &&Node| {
            node.number(SET_SIZE) != u64::from(size) || !node.member.info.insync_wanted.is_empty()
        };
        let late = now.nodes.iter().filter(knows_set).filter(is_linked).find(is_late)?;
        Some(printable(&format!("{} does not have `{SET_SIZE} {size}` again yet.", late.member)))
    })?;
    let mut with_file =
        deployment.nodes.iter().filter(knows_set).filter(|node| !node.member.info.config_file.is_empty());
    with_file.try_for_each(|node| set_and_keep(ctl, node, SET_SIZE, &size.to_string()).map(drop))?;
    ctl.note_raise(&deployment, node_at(&deployment, of)?.shard, size, size);
    Ok(())
}

/// Makes the moves, each in another shard. Returns the deployment once it has settled.
fn move_masters(ctl: &Ctl, moves: &[Move<'_>], choice: Choice) -> Result<Deployment> {
    let (mut why, mut before, mut pauses) = (String::new(), ctl.survey()?, PAUSES);
    let mut open = moves.to_vec();
    for attempt in 0..ATTEMPTS {
        if attempt > 0 {
            pauses.sleep();
        }
        let mut goals = vec![None; open.len()];
        let mut deployment = ctl.survey_until(|now| {
            let unmade = open.iter().zip(&mut goals).filter(|(one, _)| !one.is_made(now));
            // Each goal is set at the first survey.
            let reasons =
                unmade.filter_map(|(one, goal)| why_busy(now).or_else(|| why_behind(now, one.to, goal)));
            Vec::from_iter(reasons).pop()
        })?;
        open.retain(|one| !one.is_made(&deployment));
        if open.len() == moves.len() {
            before = deployment.clone();
        }
        let mut asked = Vec::new();
        for one in &open {
            match request(ctl, &deployment, one.to, choice, attempt as usize)? {
                Some(refusal) => why = refusal,
                None => asked.push(*one),
            }
        }
        if !asked.is_empty() {
            let asked_at = Instant::now();
            let may_come = |now: &Deployment| asked_at.elapsed() < ATTEMPT_TIME || why_busy(now).is_some();
            deployment = ctl.survey_until(|now| {
                let waited_secs = asked_at.elapsed().min(ATTEMPT_TIME).as_secs();
                let late = asked.iter().find(|one| !one.is_made(now) && may_come(now))?;
                Some(format!("{} is still the master after {waited_secs} s.", late.from))
            })?;
        }
        if let Some(Move { to, .. }) = asked.iter().find(|one| !one.is_made(&deployment)) {
            why = format!("{to} has not caught up or not won its election in time. See the members' logs.");
        }
        open.retain(|one| !one.is_made(&deployment));
        if open.is_empty() {
            return settle(ctl, moves, choice, &before);
        }
    }
    let masters = joined(open.iter().map(|one| one.from), ", ");
    Err(Error::passing(printable(&format!("{masters} is still the master after {ATTEMPTS} attempts. {why}"))))
}

/// The reason why the Sentinels should get no order now. One in TILT would carry it out up to 30 seconds later.
fn why_busy(deployment: &Deployment) -> Option<String> {
    if deployment.sentinels.iter().any(|one| has_flag(&one.master, "failover_in_progress")) {
        return Some("A failover is running.".into());
    }
    let is_stuck = deployment.mode == Mode::Sentinel && able_sentinels(deployment).is_empty();
    is_stuck.then(|| "Every Sentinel is down, in TILT, or names another master.".into())
}

/// Says so while a replica lacks what its master had at the first call, which sets `goal`. The master's clients would
/// wait for all that it lacks at the handover.
fn why_behind(deployment: &Deployment, replica: &Address, goal: &mut Option<u64>) -> Option<String> {
    let node = deployment.node_at(replica)?;
    let written = deployment.master_of(node.shard).member.info.master_repl_offset?;
    let lacking = goal.get_or_insert(written).saturating_sub(node.member.info.slave_repl_offset?);
    (lacking > 0).then(|| format!("{replica} lacks {lacking} bytes of its master's writes."))
}

fn able_sentinels(deployment: &Deployment) -> Vec<&Sentinel> {
    let master = &deployment.master_of(0).member.address;
    let is_able =
        |one: &&Sentinel| address_in(&one.master).as_ref() == Some(master) && !one.member.info.sentinel_tilt;
    deployment.sentinels_at(false).filter(is_able).collect()
}

/// Asks for the handover. Returns a refusal that may pass, if there is one. Each attempt begins at another Sentinel.
fn request(
    ctl: &Ctl,
    deployment: &Deployment,
    to: &Address,
    choice: Choice,
    attempt: usize,
) -> Result<Option<String>> {
    if deployment.mode == Mode::Cluster {
        let link = ctl.connect(to)?;
        return refusal(&link, link.try_call("CLUSTER FAILOVER")?);
    }
    let mut sentinels = able_sentinels(deployment);
    let first = attempt % sentinels.len().max(1);
    sentinels.rotate_left(first);
    sentinels.retain(|one| one.member.is_redoubt() || !one.member.info.valkey_version.is_empty());
    let port = to.port.to_string();
    let words =
        ["SENTINEL", "FAILOVER", &deployment.name, "COORDINATED", "TO", &to.host, &port].map(str::as_bytes);
    let mut rivals =
        deployment.replicas_of(0).filter(|node| node.member.address != *to && deployment.can_take_over(node));
    let needs_name = rivals.any(|node| choice == Choice::Named || deployment.disadvantage_of(node).is_some());
    let with_name = sentinels.iter().filter(|one| one.member.is_redoubt()).map(|one| (one, &words[..]));
    let without = sentinels.iter().filter(|_| !needs_name).map(|one| (one, &words[..4]));
    let mut denial = None;
    for (sentinel, words) in with_name.chain(without) {
        let link = ctl.connect_sentinel(&sentinel.member.address)?;
        let reply = link.try_words(words)?;
        // A Sentinel without a password obeys only its own host, which may be this one.
        if is_error(&reply, "DENIED") {
            denial = Some(printable_error!("{} replied: {}", link.address, text(&reply)));
        } else if !is_error(&reply, "syntax error") && !is_error(&reply, "wrong number of arguments") {
            return refusal(&link, reply);
        }
    }
    if let Some(denial) = denial {
        return Err(denial);
    }
    Err(if needs_name && !sentinels.is_empty() {
        "No Sentinel can be told the successor. Leave --to out, or upgrade to a current redoubt-sentinel. \
         Without that upgrade, each replica's host has to be fit for the virtual IP, if there is one."
            .into()
    } else {
        "No Sentinel can hand over without losing writes. That takes a redoubt-sentinel, or one of Valkey 9."
            .into()
    })
}

fn refusal(link: &Link, reply: Value) -> Result<Option<String>> {
    if is_error(&reply, "NOPERM") {
        return Err(printable_error!("{} replied: {}", link.address, text(&reply)));
    }
    Ok(link.accept(reply).err().map(|error| error.to_string()))
}

/// Waits until the former masters follow their successors, and the handovers have left no trouble. Returns that survey.
pub fn settle(ctl: &Ctl, moves: &[Move<'_>], choice: Choice, before: &Deployment) -> Result<Deployment> {
    let tolerated: Vec<_> = before.troubles().map(|finding| finding.name).collect();
    let settled = until_whole(ctl, &tolerated, |now| moves.iter().find_map(|one| one.why_unsettled(now)));
    let deployment = settled.map_err(|error| {
        error.reword(|why| format!("The master role has moved, but the deployment has not settled. {why}"))
    })?;
    for one @ Move { from, to } in moves {
        let master = one.outcome(&deployment)?;
        // A master that is ahead of its successor cannot continue from it. With a set, it has acknowledged nothing of that.
        if !deployment.has_set(master) && full_syncs_between(before, &deployment) > 0 {
            ctl.out.warn(format!(
                "A node needed a full synchronisation. If that was {from}, it may have taken writes that are lost now: see its log."
            ));
        }
        if master.member.address != **to && choice == Choice::Named {
            return Err(printable_error!(
                "{} has taken over, and not {to}. See `redoubtctl history`.",
                master.member
            ));
        }
    }
    Ok(deployment)
}
