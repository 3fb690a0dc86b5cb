//! Code shared by `reshard` and `rebalance`: resuming an interrupted run, and moving slots with the best method that
//! both ends support.

use std::collections::BTreeSet;
use std::time::Instant;

use indicatif::ProgressBar;
use redoubt_wire::slot_set::SlotSet;
use serde_json::json;

use super::args::{Entry, Moving};
use super::functions::Delivery;
use super::note::Note;
use super::shares::Move;
use super::survey::Survey;
use super::{atomic, by_keys, check, fix};
use redoubt_admin::{Admin, Result, error};

/// Returns the survey of a healthy cluster in which no slot is moving, and the note of an interrupted run. `when` is as
/// for [`check::demand_health`].
pub(super) fn prepare(admin: &Admin, entry: &Entry, how: &Moving, when: &str) -> Result<(Survey, Note)> {
    let mut survey = Survey::take(admin, &entry.address(admin)?)?;
    let note = Note::find(&survey)?;
    if !admin.dry_run && survey.absent_with_keys().next().is_none() {
        fix::wait_for_migrations(admin, &mut survey)?;
        if !note.ranges.is_empty() {
            admin.out.say(format_args!(">>> An earlier run was interrupted: {}", note.request));
            let open = survey.open_slots().common(&note.slots());
            let choices = fix::Choices { keys: &how.keys, undo: false, merged: SlotSet::default() };
            fix::close_slots(admin, &mut survey, &open, &choices)?;
            survey.settle(admin)?;
        }
    }
    check::demand_health(admin, &mut survey, when)?;
    Ok((survey, note))
}

/// The planned slot moves, each with a flag for whether it is atomic.
pub(super) struct Plan<'a> {
    moves: Vec<(Move, bool)>,
    how: &'a Moving,
}

impl<'a> Plan<'a> {
    /// Chooses the method for each move, and prints it. Refuses the whole plan if a target cannot take its slots.
    pub fn new(admin: &Admin, survey: &Survey, moves: Vec<Move>, how: &'a Moving) -> Result<Plan<'a>> {
        let (mut plan, mut record) = (Plan { moves: Vec::new(), how }, Vec::new());
        for to in moves.iter().map(|step| step.to).collect::<BTreeSet<_>>() {
            let sources = moves.iter().filter(|step| step.to == to).map(|step| &survey.nodes[step.from].link);
            Delivery::plan(admin, sources, &survey.nodes[to].link, false)?;
        }
        for step in moves {
            let (source, target) = (&survey.nodes[step.from], &survey.nodes[step.to]);
            // Keys that the target already holds would become visible as soon as the slot arrives, even those that were
            // deleted long ago.
            if let Some((slot, _)) = target.count_keys(&step.slots)?.into_iter().find(|(_, keys)| *keys > 0) {
                return Err(error!(
                    "{target} holds stray keys of slot {slot}. Run `redoubtctl cluster fix --cluster-search-multiple-owners` first."
                ));
            }
            let is_atomic = !how.key_by_key && atomic::is_possible(admin, source, target)?;
            let way = if is_atomic { "atomically" } else { "key by key" };
            admin
                .out
                .say(format_args!("Moving {} slots from {source} to {target} ({way})", step.slots.len()));
            let (from, to) = (source.me.id.as_str(), target.me.id.as_str());
            record.push(json!({"from": from, "to": to, "slots": step.slots.ranges(), "atomic": is_atomic}));
            plan.moves.push((step, is_atomic));
        }
        admin.out.record("moves", record);
        Ok(plan)
    }

    /// Moves the slots. `request` is recorded so that a second run can tell whether it was asked for the same thing.
    pub fn carry_out(&self, admin: &Admin, survey: &mut Survey, request: String) -> Result {
        let all: SlotSet = self.moves.iter().flat_map(|(step, _)| step.slots.iter()).collect();
        let kept = Note { request, ranges: all.ranges() }.keep(admin, survey)?;
        survey.until_up(admin)?;
        let (start, bar) = (Instant::now(), admin.out.progress(all.len() as u64, "slots"));
        for (step, is_atomic) in &self.moves {
            redoubt_admin::deployment::lease::check()?;
            self.carry(admin, survey, step, *is_atomic, &bar).map_err(|error| {
                format!("{error}\nWhen that is fixed, run this again to go on, or `redoubtctl cluster fix` to stop here.")
            })?;
        }
        drop(bar);
        survey.settle(admin)?;
        kept.map_or(Ok(()), |kept| kept.remove())?;
        check::record_nodes(admin, survey);
        admin.out.say(format_args!(
            "[OK] Moved {} slots in {:.2} s.",
            all.len(),
            start.elapsed().as_secs_f64()
        ));
        Ok(())
    }

    fn carry(
        &self,
        admin: &Admin,
        survey: &mut Survey,
        step: &Move,
        is_atomic: bool,
        bar: &ProgressBar,
    ) -> Result {
        let ends = (&survey.nodes[step.from], &survey.nodes[step.to]);
        let way = format!("from {} to {}", ends.0, ends.1);
        let tell = |slot: u16| admin.out.detail(format_args!("Moving slot {slot} {way}: "));
        let (before, count) = (bar.position(), step.slots.len() as u64);
        bar.set_message(way.clone());
        // An atomic migration carries functions only between two nodes of this version, so deliver them beforehand.
        Delivery::plan(admin, [&ends.0.link], &ends.1.link, false)?.carry_out(admin)?;
        if is_atomic {
            atomic::move_slots(admin, ends, &step.slots, |job| {
                bar.set_position(before + (job.fraction() * count as f64) as u64)
            })?;
        } else {
            by_keys::move_slots(admin, survey, ends, &step.slots, &self.how.keys, |group| {
                group.iter().copied().for_each(tell);
                bar.inc(group.len() as u64);
            })?;
        }
        // The next target must know this target's new epoch, or it may pick the same one.
        survey.settle(admin)?;
        if let Some(slot) = step.slots.without(&survey.nodes[step.to].me.slots).iter().next() {
            return Err(error!("Slot {slot} did not move {way}. See the logs of both nodes."));
        }
        if is_atomic {
            step.slots.iter().for_each(tell);
        }
        bar.set_position(before + count);
        Ok(())
    }
}
