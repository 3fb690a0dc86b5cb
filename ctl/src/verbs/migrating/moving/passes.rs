//! The course of a run: the check and the plan, then one pass after the other until the move ends or cannot go on.

use std::collections::BTreeSet;
use std::sync::Arc;

use indicatif::HumanCount;
use redoubt_admin::deployment::marks::{HAS_PART_OF_A_RESTORE, PARTIAL_MOVE, first_name};
use redoubt_admin::deployment::side::Side;
use redoubt_admin::terminal::joined;
use redoubt_admin::transfer::contents::Share;
use redoubt_admin::transfer::target::Target;
use redoubt_admin::{Error, Result};
use redoubt_wire::slot_set::SlotSet;

use super::about::{self, About, Watched};
use super::follow::{self, Follower};
use super::position::{Mark, SLOTS};
use super::snapshot::Snapshot;
use super::source::Source;
use super::writer::{Writer, has_marks};
use super::{Move, Patience, applications, check, cut_over, is_final, layout, merge, refusal, sweep};
use crate::table::size;
use crate::transfer::origin::warn_of_clocks;

/// This many passes that have written something and never caught up may each begin a new series of attempts.
const FRESH_STARTS: usize = 10;

/// The state that a run keeps from one pass to the next.
pub struct Passes<'a> {
    job: &'a Move<'a>,
    /// This run's record of the move, once the operator has agreed to the plan. Until then the target is unchanged.
    pub about: Option<About>,
    /// The target has no key of the move yet.
    is_untouched: bool,
    /// The target has had this run's record.
    is_recorded: bool,
    /// The present pass has caught up with the source, so its fault begins a new series of attempts.
    has_caught_up: bool,
    /// The present pass has written to the target.
    has_written: bool,
}

impl<'a> Passes<'a> {
    pub fn new(job: &'a Move<'a>) -> Passes<'a> {
        Passes {
            job,
            about: None,
            is_untouched: false,
            is_recorded: false,
            has_caught_up: false,
            has_written: false,
        }
    }

    /// Runs passes until one succeeds, or has a fault that does not pass.
    pub fn repeat(&mut self, mut pass: impl FnMut(&mut Self) -> Result) -> Result {
        let (mut patience, mut last) = (Patience::new(self.job.ctl.timeout), String::new());
        let mut fresh_starts = 0;
        loop {
            let why = match pass(self) {
                Err(error) if !is_final(&error) => error.to_string(),
                ended => return ended,
            };
            let (has_caught_up, has_written) =
                (std::mem::take(&mut self.has_caught_up), std::mem::take(&mut self.has_written));
            fresh_starts = if has_caught_up { 0 } else { fresh_starts + usize::from(has_written) };
            if has_caught_up || has_written && fresh_starts <= FRESH_STARTS {
                (patience, last) = (Patience::new(self.job.ctl.timeout), String::new());
            }
            if why != last {
                self.job.say(format_args!("*** {} Trying again.", joined(why.lines(), " ")));
            }
            patience.wait(&why)?;
            last = why;
        }
    }

    /// One pass of the move from a deployment.
    pub fn follow(&mut self, source: &mut Source) -> Result {
        let job = self.job;
        let mut target = Target::connect(&job.to)?;
        check::demand_faithful(&target)?;
        if self.about.is_none() && !self.begin_following(&mut target, source)? {
            return Ok(());
        }
        let mut writer = self.claim(target, Some(&source.side))?;
        let lanes = source.attach(job, &writer.marks)?;
        let copied = follow::copy(job, &mut writer, &lanes, std::mem::take(&mut self.is_untouched));
        self.has_written = writer.has_written;
        copied?;
        source.snapshots.clear();
        writer.rate_limit = writer.rate_limit.filter(|_| !job.args.cut_over);
        let mut follower = Follower::new(job, source, writer, lanes)?;
        let caught_up = follower.catch_up(None);
        self.has_written = follower.writer.has_written;
        caught_up?;
        if job.args.cut_over {
            return follower.cut_over();
        }
        self.has_caught_up = true;
        job.say(
            ">>> Following the source's writes. To end the move, run this again with --cut-over or --abandon. Until \
             then no key expires on the target by itself, even if this is stopped.",
        );
        loop {
            follower.step()?;
        }
    }

    /// Checks a new move or recognises one that is under way, and shows the plan. Returns `false` in a dry run.
    fn begin_following(&mut self, target: &mut Target<'_>, source: &mut Source) -> Result<bool> {
        let (job, shards) = (self.job, layout::look(&source.side)?);
        let is_target = |run_id: &str| job.target.nodes.iter().any(|node| node.member.info.run_id == run_id);
        if shards.iter().map(|shard| &shard.info.run_id).any(|run_id| !run_id.is_empty() && is_target(run_id))
        {
            return Err(Error::refused("FROM and TO are the same deployment."));
        }
        if job.args.cut_over {
            check::demand_masters(&shards)?;
        }
        check::demand_same_time(job, &shards)?;
        check::demand_restored(job, &shards)?;
        match check::demand_rights_to_cut_over(&source.side, &shards) {
            Err(error) if job.args.cut_over => return Err(error),
            Err(error) => job.say(format_args!("[WARNING] {}", joined(error.to_string().lines(), " "))),
            Ok(()) => {}
        }
        for missing in shards.iter().filter_map(|shard| shard.hidden_libraries().transpose()) {
            job.say(format_args!("[WARNING] {}", missing?));
        }
        applications::check(job, &source.side, &shards, !About::read(target)?.exists())?;
        check::warn_of_scripts_left_behind(job, &shards);
        check::warn_of_unseen_marks(job, &shards);
        let stays_writable = refusal::stays_writable(job, &shards)?;
        if stays_writable {
            job.say(
                "[WARNING] Since it serves other keys too, the source takes writes again after the hold of the cut-over. \
                 Those writes are not moved.",
            );
        }
        // Any of these shows later that a source is the same: the name that was given, a master, or a history.
        let histories = shards.iter().flat_map(|it| [&it.info.master_replid, &it.info.master_replid2]);
        let names =
            shards.iter().map(|shard| shard.link.address.to_string()).chain([source.side.name.clone()]);
        let names: BTreeSet<String> = names
            .chain(histories.filter(|id| id.bytes().any(|digit| digit != b'0')).map(String::from))
            .collect();
        let (about, from) = (About::read(target)?, &source.side.name.clone());
        let mut steps = Vec::from_iter(refusal::step(&about));
        if self.is_under_way(target, &about, about.source().split(' ').any(|name| names.contains(name)))? {
            steps.push(format!("Go on with the move from {from}."));
            steps.push(
                "Where it cannot continue, DELETE the target's keys and copy them again. If the applications already \
                 write to the target, use --abandon instead."
                    .into(),
            );
        } else {
            let lanes = source.attach(job, &vec![Mark::default(); SLOTS])?;
            let snapshots: Vec<_> = lanes.iter().filter_map(|lane| Some(lane.snapshot.clone()?.1)).collect();
            // The warnings about writes are given even if the keys do not fit, so that one dry run shows all.
            let fits = check::check(job, target, &snapshots, &about::libraries_of(&shards)?);
            fits.and(check::check_writes(job, &lanes))?;
            steps.push(self.copy_step(from, &snapshots));
        }
        steps.push(
            "Apply the source's writes as they come. Keys expire on the target only with the source's."
                .into(),
        );
        if job.args.cut_over {
            steps.push(format!(
                "Hold the source's writes for at most {} ms, and apply the last.",
                job.args.hold_ms
            ));
            steps.push(if stays_writable {
                "Leave the keys that are not chosen on the source, which takes writes again after the hold. Those are NOT \
                 moved, so switch the applications before."
                    .into()
            } else {
                "Make the source refuse all writes from then on, and save that in its files (`min-replicas-to-write`).".into()
            });
        }
        let others = names.iter().filter(|name| *name != from);
        self.agree(about, &format!("{from} {}", joined(others, " ")), &self.options(), &steps)
    }

    /// One pass of the move from a file.
    pub fn load(&mut self, path: &str, snapshot: &Arc<Snapshot>) -> Result {
        let (job, all) = (self.job, SlotSet::full());
        let (mut target, libraries) =
            (Target::connect(&job.to)?, about::by_name(snapshot.contents.libraries.clone())?);
        check::demand_faithful(&target)?;
        if self.about.is_none() {
            let (about, snapshots) = (About::read(&mut target)?, std::slice::from_ref(snapshot));
            warn_of_clocks(job.ctl, &job.target);
            if snapshot.has_mark_of_restore {
                job.say(format_args!("[WARNING] {HAS_PART_OF_A_RESTORE}"));
            }
            let mut steps = vec![self.copy_step(path, snapshots)];
            match self.is_under_way(&mut target, &about, about.source() == path)? {
                true => steps.insert(0, "Remove the keys that an interrupted run has written.".into()),
                false => check::check(job, &mut target, snapshots, &libraries)?,
            }
            if !self.agree(about, path, &self.options(), &steps)? {
                return Ok(());
            }
        }
        let mut writer = self.claim(target, None)?;
        if job.args.merge {
            merge::demand_no_clash(job, &mut writer.target, snapshot, &all)?;
        }
        if !std::mem::take(&mut self.is_untouched) {
            sweep::sweep(job, &mut writer, &all, None)?;
        }
        let copied = snapshot.copy(job, &mut writer, &all).and_then(|()| writer.commit());
        self.has_written = writer.has_written;
        copied?;
        if snapshot.has_deferred_times {
            job.say("[WARNING] The file was saved while a move into it was under way, and may lack keys.");
            cut_over::restore_all(job, &mut writer)?;
        }
        about::copy_libraries(job, &mut writer.target, &libraries)?;
        cut_over::demand_kept(job, &mut writer)?;
        about::remove(job, &mut writer)?;
        job.say(format_args!("[OK] Moved {} keys.", HumanCount(snapshot.contents.keys())));
        Ok(())
    }

    /// One pass of `--abandon`.
    pub fn abandon(&mut self, from: Option<&Side>) -> Result {
        let job = self.job;
        let mut target = Target::connect(&job.to)?;
        if self.about.is_none() {
            let about = About::read(&mut target)?;
            if !about.exists() && !has_marks(&mut target)? {
                job.say(format_args!("[OK] No move into {} is under way.", job.to.name));
                return Ok(());
            }
            let steps = [
                "Give the target's keys their true expiry times.".into(),
                format!(
                    "Remove the record of the move from {}. It cannot be continued then.",
                    first_name(about.source())
                ),
            ];
            let steps = Vec::from_iter(refusal::step(&about).into_iter().chain(steps));
            if !self.agree(about.clone(), about.source(), about.options(), &steps)? {
                return Ok(());
            }
        }
        // A run that has failed halfway may have removed the marks, which would then seem to be those of half a copy.
        let was_judged = About::read(&mut target)?.is_judged();
        let mut writer = self.claim(target, from)?;
        if !was_judged && !writer.marks.iter().all(Mark::is_whole) {
            let source =
                self.about.as_ref().map(|about| first_name(about.source())).filter(|name| !name.is_empty());
            writer.target.call(&[
                b"SET",
                PARTIAL_MOVE.as_bytes(),
                source.unwrap_or("an unknown source").as_bytes(),
            ])?;
        }
        cut_over::restore_all(job, &mut writer)?;
        writer.demand_intact()?;
        let is_partial = writer.target.call(&[b"EXISTS", PARTIAL_MOVE.as_bytes()])?.as_integer() == Some(1);
        about::note_judgement(&mut writer)?;
        about::remove(job, &mut writer)?;
        job.ctl.out.record("is_partial", is_partial);
        if is_partial {
            job.say(format_args!(
                "[WARNING] The copy was not whole. `redoubtctl status` reports that until you accept it with `DEL {PARTIAL_MOVE}`."
            ));
        }
        job.say("[OK] The move is abandoned. The target keeps the keys that it has, which may not be all.");
        Ok(())
    }

    /// Whether the target holds a move that this run continues. Fails if it holds another.
    fn is_under_way(&mut self, target: &mut Target<'_>, about: &About, is_same_source: bool) -> Result<bool> {
        self.is_untouched = false;
        let why = match about.exists() {
            true if !is_same_source => format!("is from {}", first_name(about.source())),
            true if about.options() != self.options() => {
                return Err(Error::refused(format!(
                    "The move that is under way in the target has the options '{}'. Pass the same to go on with it.",
                    about.options()
                )));
            }
            true => return Ok(true),
            false if has_marks(target)? => "has lost its record".into(),
            false => {
                self.is_untouched = true;
                return Ok(false);
            }
        };
        Err(Error::refused(format!(
            "The move that is under way in the target {why}. End it first, with --abandon."
        )))
    }

    /// The options that decide which keys are the move's.
    fn options(&self) -> String {
        let (args, filter) = (self.job.args, &self.job.scope.filter);
        let patterns = [("--match", &filter.patterns), ("--except", &filter.exceptions)];
        let patterns = patterns.into_iter().flat_map(|(flag, all)| {
            all.iter().map(move |pattern| format!("{flag} {}", pattern.as_encoded_bytes().escape_ascii()))
        });
        let options = patterns
            .chain(filter.databases.iter().map(|db| format!("--db {db}")))
            .chain(self.job.scope.into_db.map(|db| format!("--into-db {db}")))
            .chain(args.merge.then(|| "--merge".into()));
        joined(options.collect::<BTreeSet<_>>(), " ")
    }

    fn copy_step(&self, from: &str, snapshots: &[Arc<Snapshot>]) -> String {
        let shares = snapshots.iter().map(|snapshot| snapshot.contents.share_of(&snapshot.slots));
        let Share { keys, memory_bytes, .. } = shares.fold(Share::default(), |sum, share| sum.plus(&share));
        self.job.ctl.out.record("keys", keys);
        if keys == 0 {
            self.job.say(format_args!(
                "[WARNING] {from} has no key to move. Check the order of FROM and TO, and --match, --except and --db."
            ));
        }
        let to = &self.job.to.name;
        format!(
            "Copy {} keys (about {}) and the functions from {from} into {to}.",
            HumanCount(keys),
            size(memory_bytes)
        )
    }

    /// Shows the plan. If the operator agrees, this run becomes the owner of the move with its next claim.
    fn agree(&mut self, mut about: About, source: &str, options: &str, steps: &[String]) -> Result<bool> {
        let agrees = self.job.ctl.agree_to(steps).map_err(Error::refused)?;
        about.take_over(source, options);
        self.about = agrees.then_some(about);
        Ok(agrees)
    }

    /// Takes the move over from earlier runs and passes. The first claim of a run also lets the source take writes again,
    /// if an earlier run was interrupted in its cut-over.
    fn claim<'t>(&mut self, mut target: Target<'t>, from: Option<&Side>) -> Result<Writer<'t>> {
        let (watched, own) = (Watched::read(&mut target)?, self.about.clone().unwrap_or_default());
        let found = watched.about.clone();
        let is_new = self.is_untouched && !self.is_recorded;
        if found.run() > own.run() || is_new && found.exists() && found.run() != own.run() {
            return Err(Error::refused(
                "Another run of `redoubtctl move` has taken the move over. If that is your --cut-over, follow it there.",
            ));
        }
        // A run that went on now would delete the keys that the applications have written since the cut-over.
        if !found.exists() && !is_new && !has_marks(&mut target)? {
            about::remove_positions(self.job, &mut target)?;
            return Err(Error::refused(
                "Another run has ended the move, as your --cut-over or --abandon does. Its terminal has the outcome. If you have \
                 run neither, somebody has emptied the target.",
            ));
        }
        if is_new {
            // The plan may have waited long for its answer, even while another run has made the whole move.
            if !self.job.args.merge {
                check::demand_no_keys(self.job)?;
            }
            about::remove_checkpoint(&mut target)?;
        }
        watched.set(&target, own.fields())?;
        if !std::mem::replace(&mut self.is_recorded, true) {
            refusal::take_back_recorded(self.job, from, &found);
        }
        Writer::claim(self.job, target, own.run())
    }
}
