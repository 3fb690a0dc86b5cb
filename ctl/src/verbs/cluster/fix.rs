//! `fix`: afterwards every slot has one owner, that owner holds all of its keys, and no slot is open.
//!
//! A move that its source still knows of is finished, even if the target has failed over. Everything else has one fix:
//! choose a keeper, move the keys of all other masters to it, and notify all nodes. That also undoes a move, if the
//! user asks for it. Keys that may be out of date are not moved (`strays.rs`). No key can move while the cluster is
//! down, so first every slot gets an owner that all masters know.

use std::collections::BTreeMap;

use redoubt_wire::slot_set::SlotSet;

use super::args::{Fix, Keys};
use super::by_keys::{Carrier, hand_over, tell_master};
use super::check::Demand;
use super::functions::Delivery;
use super::note::Note;
use super::survey::{Node, Survey};
use super::{atomic, check, strays};
use redoubt_admin::link::nodes::ranges_text;
use redoubt_admin::terminal::joined;
use redoubt_admin::{Admin, Error, Result, error};

/// The problem and the fix to print for unowned slots whose keys are on no, one, or several masters.
const UNCOVERED: [(&str, &str); 3] = [
    ("no keys across the cluster", "covering with a random node"),
    ("keys in just one node", "covering with those nodes"),
    ("keys in multiple nodes", "moving keys into a single node"),
];

/// The user's choices about open slots.
pub(super) struct Choices<'a> {
    pub keys: &'a Keys,
    /// Half-moved slots go back to their sources.
    pub undo: bool,
    /// The slots whose stray keys go to the owner, whatever their age.
    pub merged: SlotSet,
}

pub(super) fn run(admin: &Admin, args: &Fix) -> Result {
    let mut survey = Survey::take(admin, &args.check.entry.address(admin)?)?;
    // Fail if a reshard is running: the slots that it has open need no repair.
    Note::find(&survey)?;
    if !admin.dry_run {
        wait_for_migrations(admin, &mut survey)?;
    }
    check::info(admin, &survey)?;
    if check::first_unmet(admin, &mut survey, Demand::Service, args.check.search_owners)?.is_none() {
        return Ok(());
    }
    refuse_without_masters(&survey, args)?;
    let mut broken = survey.open_slots();
    if args.undo && !broken.is_empty() && !admin.dry_run {
        admin.out.say("*** Keys that have moved seem to be missing until they are back. Stop the clients of the open slots.");
        admin.out.confirm("Undo the moves? (type 'yes' to accept): ")?;
    }
    let scattered = cover(admin, &mut survey)?;
    broken.extend(&scattered);
    if args.check.search_owners {
        broken.extend(&check::shared_slots(&survey)?.into_keys().collect());
    }
    let merged = if args.merge_strays { SlotSet::full() } else { scattered };
    close_slots(admin, &mut survey, &broken, &Choices { keys: &args.keys, undo: args.undo, merged })?;
    if admin.stops_here() {
        return Ok(());
    }
    correct_views(admin, &survey)?;
    survey.settle(admin)?;
    survey.until_up(admin)?;
    match check::first_unmet(admin, &mut survey, Demand::Service, args.check.search_owners)? {
        Some(_) => Err(check::please_fix("by hand: these are left")),
        None => Ok(()),
    }
}

/// Waits for running atomic migrations: they end by themselves, with one owner.
pub(super) fn wait_for_migrations(admin: &Admin, survey: &mut Survey) -> Result {
    let waited =
        survey.masters().map(|node| atomic::wait_for_all(admin, survey, node)).collect::<Result<Vec<_>>>()?;
    survey.refresh()?;
    // Nodes may disagree while slots are open, so wait for agreement only if none is.
    if waited.contains(&true) && survey.open_slots().is_empty() { survey.settle(admin) } else { Ok(()) }
}

fn refuse_without_masters(survey: &Survey, args: &Fix) -> Result {
    let missed: Vec<_> = survey.absent_with_keys().collect();
    if missed.is_empty() || args.with_unreachable {
        return Ok(());
    }
    Err(Error::refused(format!(
        "Fixing slots coverage with {} unreachable masters is dangerous: the keys on {} would be lost. Start them again, or \
         promote their replicas with CLUSTER FAILOVER TAKEOVER (with an in-sync set: FORCE, or else ACCEPT-LOSS). \
         To give up those keys, pass --cluster-fix-with-unreachable-masters.",
        missed.len(),
        joined(&missed, ", ")
    )))
}

/// Gives each slot without an owner to the master that holds most of its keys. Returns the slots that have keys
/// elsewhere too.
fn cover(admin: &Admin, survey: &mut Survey) -> Result<SlotSet> {
    let uncovered = survey.uncovered_slots();
    if uncovered.is_empty() {
        return Ok(uncovered);
    }
    admin.out.say(">>> Fixing slots coverage...");
    let masters: Vec<&Node> = survey.masters().collect();
    let smallest =
        (0..masters.len()).min_by_key(|at| masters[*at].me.slots.len()).ok_or("No master answers.")?;
    let counts = masters.iter().map(|node| node.count_keys(&uncovered)).collect::<Result<Vec<_>>>()?;
    let (mut kinds, mut gains) = (<[SlotSet; 3]>::default(), BTreeMap::<usize, SlotSet>::new());
    for (row, slot) in uncovered.iter().enumerate() {
        let holders = || (0..masters.len()).filter(|at| counts[*at][row].1 > 0);
        kinds[holders().count().min(2)].insert(slot);
        gains
            .entry(holders().max_by_key(|at| counts[*at][row].1).unwrap_or(smallest))
            .or_default()
            .insert(slot);
    }
    for (slots, (have, cure)) in kinds.iter().zip(UNCOVERED).filter(|(slots, _)| !slots.is_empty()) {
        admin.out.say(format_args!("The following uncovered slots have {have}:\n{}", ranges_text(slots)));
        if !admin.dry_run {
            admin.out.confirm(&format!("Fix these slots by {cure}? (type 'yes' to accept): "))?;
        }
    }
    for (at, slots) in &gains {
        admin.out.say(format_args!(">>> Covering slots {} with {}", ranges_text(slots), masters[*at]));
        if !admin.dry_run {
            bring_functions(
                admin,
                masters.iter().copied().filter(|node| !node.me.slots.is_empty()),
                masters[*at],
            );
            claim(survey, masters[*at], slots, &kinds[2])?;
        }
    }
    admin.out.record("covered", uncovered.ranges());
    if !admin.dry_run {
        admin.wait(|| {
            survey.refresh()?;
            let lags = |node: &&Node| {
                survey.masters().any(|owner| !node.unknown_slots(owner).common(&uncovered).is_empty())
            };
            Ok(survey
                .nodes
                .iter()
                .find(lags)
                .map(|node| format!("{node} has not heard of the new owners. Run this again.")))
        })?;
    }
    let [.., scattered] = kinds;
    Ok(scattered)
}

/// Makes `owner` claim slots under a new epoch, which gossip then spreads. `scattered` are the slots of which other
/// masters hold keys.
fn claim(survey: &Survey, owner: &Node, slots: &SlotSet, scattered: &SlotSet) -> Result {
    let id = owner.me.id;
    for node in survey.masters().filter(|node| *node != owner) {
        // The IMPORTING mark lets a second run find the stray keys. A node ignores gossip about a slot that it imports,
        // so it is sent the owner directly.
        let imports =
            |slot: &u16| scattered.contains(*slot) || node.me.importing.iter().any(|open| open.0 == *slot);
        let open: Vec<u16> = slots.iter().filter(imports).collect();
        node.set_slots(&open, &format!("IMPORTING {id}"))?;
        node.set_slots(&open, &format!("NODE {id}"))?;
    }
    let mut assigned = SlotSet::default();
    owner.view.values().for_each(|seen| assigned.extend(&seen.slots()));
    let mut lines = vec!["MULTI".to_owned()];
    for (change, slots) in [("DELSLOTS", &assigned.common(slots)), ("ADDSLOTS", slots)] {
        lines.extend((!slots.is_empty()).then(|| format!("CLUSTER {change} {}", joined(slots.iter(), " "))));
    }
    lines.extend(["CLUSTER BUMPEPOCH", "EXEC"].map(String::from));
    let replies = owner.link.call_all(&lines.iter().collect())?;
    let mut results = replies.iter().filter_map(|reply| reply.as_slice()).flatten();
    results.try_for_each(|reply| owner.link.accept(reply.clone()).map(drop))
}

/// Copies function libraries to `target`. A conflict between libraries is only reported, since it must not stop a
/// repair.
fn bring_functions<'a>(admin: &Admin, sources: impl IntoIterator<Item = &'a Node>, target: &'a Node) {
    let plan = Delivery::plan(admin, sources.into_iter().map(|node| &node.link), &target.link, false);
    if let Err(error) = plan.and_then(|delivery| delivery.carry_out(admin)) {
        admin.out.say(format_args!("[WARNING] {target} may lack functions that clients call. {error}"));
    }
}

/// Leaves each of the slots closed, with one owner that holds all of its keys.
pub(super) fn close_slots(
    admin: &Admin,
    survey: &mut Survey,
    slots: &SlotSet,
    choices: &Choices<'_>,
) -> Result {
    if !slots.is_empty() && !admin.dry_run {
        tell_owners(survey)?;
        survey.masters().try_for_each(|node| node.until_serving(admin))?;
    }
    // Set strays aside before any key moves: the number of keys that a node has received shows whether its strays are
    // current.
    strays::set_aside(admin, survey, &slots.without(&choices.merged))?;
    for slot in slots.iter() {
        admin.out.say(format_args!(">>> Fixing open slot {slot}"));
        Repair { admin, survey, choices, slot }.run()?;
    }
    admin.out.record("closed", slots.ranges());
    survey.refresh()
}

/// Corrects each master's wrong slot owners, except for slots that two masters claim. Gossip does not correct them if
/// the wrong owner has the higher epoch. A Redis node also ignores gossip about a slot that it imports: after a
/// failover of the source, the cluster stays down for the target.
fn tell_owners(survey: &Survey) -> Result {
    let (mut claimed, mut contested) = (SlotSet::default(), SlotSet::default());
    for owner in survey.masters() {
        contested.extend(&claimed.common(&owner.me.slots));
        claimed.extend(&owner.me.slots);
    }
    for owner in survey.masters() {
        for node in survey.masters() {
            let unknown: Vec<u16> = node.unknown_slots(owner).without(&contested).iter().collect();
            tell_master(node, &unknown, &format!("NODE {}", owner.me.id))?;
        }
    }
    Ok(())
}

/// Makes all nodes agree on the owners of the slots.
fn correct_views(admin: &Admin, survey: &Survey) -> Result {
    tell_owners(survey)?;
    for owner in survey.masters() {
        for node in &survey.nodes {
            // A node that claims the slot itself would drop its keys when it yields the slot.
            if let Some(slot) = node.me.slots.common(&owner.me.slots).iter().next().filter(|_| node != owner)
            {
                return Err(error!(
                    "{node} and {owner} both claim slot {slot}. Pass --cluster-search-multiple-owners."
                ));
            }
        }
        if survey.nodes.iter().any(|node| !node.unknown_slots(owner).is_empty()) {
            // Replicas do not accept SETSLOT; they adopt the slot claim with the higher epoch.
            admin.out.say(format_args!(">>> Telling all nodes the slots of {owner}"));
            owner.link.call("CLUSTER BUMPEPOCH")?;
        }
    }
    Ok(())
}

/// The repair of one slot.
struct Repair<'a> {
    admin: &'a Admin,
    survey: &'a Survey,
    choices: &'a Choices<'a>,
    slot: u16,
}

impl Repair<'_> {
    fn run(&self) -> Result {
        let (slot, out) = (self.slot, &self.admin.out);
        let owners = self.survey.masters().filter(|node| node.me.slots.contains(slot));
        let ranked = owners.map(|node| Ok((self.count(node)?, node))).collect::<Result<Vec<_>>>()?;
        // At this point a slot can lack an owner only in a dry run.
        let Some(&(_, mut keeper)) = ranked.iter().max_by_key(|(keys, node)| (*keys, node.me.config_epoch))
        else {
            return Ok(());
        };
        let agreed = match self.survey.target_of(keeper, slot).filter(|_| ranked.len() == 1) {
            // A promoted Redis replica has the keys that its master had imported, but not the IMPORTING mark.
            Some(target) if self.imports_from(target, keeper) || self.count(target)? > 0 => Some(target),
            _ => None,
        };
        match agreed {
            Some(_) if self.choices.undo => {
                out.say(format_args!(">>> Undoing the move: slot {slot} stays on {keeper}"))
            }
            Some(target) => {
                out.say(format_args!("Set as migrating in: {keeper}\nSet as importing in: {target}"));
                out.say(format_args!(">>> Case 1: Moving slot {slot} from {keeper} to {target}"));
            }
            None => {
                out.say(format_args!(">>> Case 2: Moving all the {slot} slot keys to its owner {keeper}"))
            }
        }
        if self.admin.dry_run {
            return Ok(());
        }
        if let Some(target) = agreed {
            // After a failover the MIGRATING and IMPORTING marks are missing or name the replaced master, so clients
            // cannot reach the moved keys.
            if !target.me.importing.contains(&(slot, keeper.me.id)) {
                target.set_slots(&[slot], &format!("IMPORTING {}", keeper.me.id))?;
            }
            if !keeper.me.migrating.contains(&(slot, target.me.id)) {
                keeper.set_slots(&[slot], &format!("MIGRATING {}", target.me.id))?;
            }
        }
        match agreed {
            Some(target) if self.choices.undo => {
                // If the keys cannot be moved back, reopen the slot so that clients are redirected to them again.
                let reopen =
                    |error| keeper.set_slots(&[slot], &format!("MIGRATING {}", target.me.id)).and(Err(error));
                return self.gather(keeper).or_else(reopen);
            }
            Some(target) => {
                bring_functions(self.admin, [keeper], target);
                // Clients use the source's copy of a key as long as there is one, so that copy overwrites the target's.
                let keys = Keys { replace: true, ..*self.choices.keys };
                Carrier::between(self.admin, &keys, keeper, target)?.empty(&[slot]).map_err(|error| {
                    format!(
                        "{error}\nSlot {slot} stays open, and clients reach all its keys. Fix the cause and run this again, or \
                         take the slot back with `redoubtctl cluster fix --cluster-undo`."
                    )
                })?;
                hand_over(self.survey, &[slot], target)?;
                keeper = target;
            }
            None => {}
        }
        self.gather(keeper)
    }

    /// Moves all keys of the slot to `keeper`, which claims the slot.
    fn gather(&self, keeper: &Node) -> Result {
        let (slots, id) = ([self.slot], keeper.me.id);
        keeper.set_slots(&slots, "STABLE")?;
        for node in self.survey.masters().filter(|node| *node != keeper) {
            let is_master = node.link.info("INFO replication")?.is_master();
            if is_master && self.count(node)? > 0 {
                // MIGRATE works on an open slot, whichever node owns it.
                let state = if node.me.slots.contains(self.slot) { "MIGRATING" } else { "IMPORTING" };
                node.set_slots(&slots, &format!("{state} {id}"))?;
                Carrier::between(self.admin, self.choices.keys, node, keeper)?.empty(&slots)?;
            }
            tell_master(node, &slots, &format!("NODE {id}"))?;
            tell_master(node, &slots, "STABLE")?;
        }
        Ok(())
    }

    fn imports_from(&self, target: &Node, source: &Node) -> bool {
        let mut marks = target.me.importing.iter().filter(|open| open.0 == self.slot);
        marks.any(|open| self.survey.master_for(open.1) == Some(source))
    }

    fn count(&self, node: &Node) -> Result<u64> {
        Ok(node.count_keys(&[self.slot].into_iter().collect())?[0].1)
    }
}
