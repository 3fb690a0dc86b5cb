//! Decides from a node's files which copy it is at its start (rule 1). The node and the simulators both ask here.
//!
//! ```text
//! small files ──► Evidence ──judge──► Plan ──load──► Loaded ──conclude──► Start ──► the disk, and the Member
//! ```
//!
//! There are two stages, because only a load shows whether the data are as the small files say. Each function here is one
//! part of the table below. In `node/src/process/start/`, `found.rs` reads the files and `carry_out.rs` acts.
//!
//! A small file is absent, sound or damaged, by one reader (`crates/wire/src/damaged.rs`). "Wants a set" means that the
//! directives ask for one. Within a step, the first row that applies counts.
//!
//! | step | the node finds | and so it |
//! |---|---|---|
//! | its role | a damaged `dump.rdb.state` | sets the file aside and is told its role, if it wants a set; otherwise it exits |
//! | | a damaged `nodes.conf` | takes the copy in `nodes.conf.insync`; without a sound one it has no id, and exits |
//! | its votes | a damaged `nodes.conf.insync` | sets the file aside, and has lost its seats |
//! | its master | a damaged `dump.rdb.replica` | takes it that its data may differ |
//! | `judge` | a damaged `dump.rdb.insync` | sets the file aside and waits, if it wants a set or takes an automatic one; otherwise it exits |
//! | `judge`, if it had or wants a set | no claim from a shutdown that fits the length of the append-only file | cuts off a last write that has lost its checksum, within the limits of docs/troubleshooting.md |
//! | `judge`, if the data turn out damaged | a declared restore | exits |
//! | | that it had a set | loads the sound part |
//! | | that it is a cache | renames the file and exits, to start empty |
//! | | that it wants a set | loads the sound part, and begins no set with it |
//! | | anything else | exits |
//! | `conclude`, the copy | no set, damage, a failed command, or a file that ends before its notes or its mark | is a new copy |
//! | | a claim that fits the files | is the same copy; after a reboot the leaders check that, unless the claim names a length |
//! | | a mark of this boot that the append-only file reaches | is the same copy |
//! | | notes that call the append-only file sound | is a copy that names the former's file, as after a power cut |
//! | | anything else | is a new copy |
//! | its shard | a set of another shard than `nodes.conf` names | is a new copy after all, as a node that changes its shard while it runs |
//! | `conclude`, the files | a hole that a power cut explains | cuts the file off there, and keeps the end |
//! | | other damage | reports it, and leaves the files alone until it has a confirmed master |
//! | | an append-only file that ends too early | reports it, and goes on writing it |
//!
//! A claim or a mark that has not held leaves the disk before the node writes any file. A master with `dump.rdb.lineage`
//! takes no writes until it is confirmed. `node/src/persistence/damage.rs` keeps and limits the damaged files, whether a start,
//! a reread or a going back has met them.

mod evidence;
#[cfg(test)]
mod tests;

pub use evidence::{Claimed, Data, Directives, Evidence, Fault, File, Loaded, Memory, Notes, Place, Proof};

use crate::{CopyId, Mistake};

/// The steps that a node takes before and during its load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The claim is not about these files. It has to leave the disk before the node writes any file, which the next start
    /// could take for the claimed one.
    pub ends_claim: bool,
    /// The node may be a member, and no shutdown has left its file at this length. It cuts off a last write that no
    /// checksum proves.
    pub cuts_torn_write: bool,
    /// The node was a master that others know, so it takes no writes until somebody says that it still is one.
    pub is_guarded: bool,
    pub on_damage: OnDamage,
}

/// A node's reaction if its data files turn out to be damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDamage {
    /// The node loads the sound part, and gets the rest from a master.
    Heal,
    /// The node renames the file and exits, so that its next start is empty.
    StartAnew,
    /// The node exits, and changes no file. Nobody vouches for other data than these.
    Refuse,
}

/// The refusal to start of a node whose `dump.rdb.insync` is damaged, and whose directives ask for no set. Without the
/// file, such a master would serve at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MayHaveSet;

/// The outcome of a start: the node's copy, and the changes to its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Start {
    pub origin: Origin,
    pub repair: Repair,
    /// The claim is false, and has to leave the disk before the node writes any file.
    pub ends_claim: bool,
    /// The mark must never name its copy again.
    pub ends_mark: bool,
}

/// The copy that a node's files hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The files have all that this copy has acknowledged.
    Copy(CopyId),
    /// The same, unless the disk has lost its last writes without a sign when the host went down.
    RebootedCopy(CopyId),
    /// The append-only file is this copy's, and lacks no more than a power cut may have taken.
    FileOf(CopyId),
    /// The files prove nothing, so the node is a new copy.
    New,
}

impl Origin {
    /// The id that the node takes, unless it is a new copy. `random` is a fresh id.
    pub fn copy(self, random: CopyId) -> Option<CopyId> {
        match self {
            Origin::Copy(copy) | Origin::RebootedCopy(copy) => Some(copy),
            Origin::FileOf(former) => Some(former.after_power_cut(random)),
            Origin::New => None,
        }
    }
}

/// The treatment of a node's data files after its load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// The node goes on writing them.
    None,
    /// The same, but it reports that the append-only file ends too early.
    ReportShortFile,
    /// The node cuts the append-only file off at the hole, and keeps a copy of the end.
    CutOffHole,
    /// The node reports the damage, and leaves the files alone until it has a confirmed master. It begins no in-sync set
    /// with the part that it has loaded.
    KeepDamagedFiles,
}

/// Decides how a node approaches its data files.
///
/// # Errors
/// A person has to look at the node.
pub fn judge(found: &Evidence) -> Result<Plan, MayHaveSet> {
    if found.memory == File::Damaged && !found.directives.asks_for_set && !found.directives.is_automatic {
        return Err(MayHaveSet);
    }
    let on_damage = match found.directives {
        _ if found.is_restore => OnDamage::Refuse,
        _ if found.knows_set() => OnDamage::Heal,
        Directives { keeps_nothing: true, .. } => OnDamage::StartAnew,
        Directives { asks_for_set: true, .. } => OnDamage::Heal,
        _ => OnDamage::Refuse,
    };
    // A crash may have cost the node its memory of the set too.
    let may_be_member = found.knows_set() || found.directives.asks_for_set;
    // Only a shutdown leaves a claim that names a length.
    let may_be_torn = fitting_claim(found).is_none_or(|claim| claim.is_open_ended);
    Ok(Plan {
        ends_claim: fitting_claim(found).is_none() && !found.planted.is(Mistake::EndsClaimLate),
        cuts_torn_write: may_be_member
            && may_be_torn
            && continues_file(found)
            && found.directives.cuts_torn_end,
        is_guarded: found.has_lineage && found.is_master,
        on_damage,
    })
}

/// Decides which copy a node has loaded, and what becomes of its files.
pub fn conclude(found: &Evidence, loaded: &Loaded) -> Start {
    let origin = origin(found, loaded);
    let repair = match (loaded.fault, origin) {
        (Some(_), Origin::FileOf(_)) if found.directives.cuts_torn_end => Repair::CutOffHole,
        (Some(_), _) => Repair::KeepDamagedFiles,
        // A file with commands that tells no place may be one that Redis has continued, which is no damage.
        (None, _) if is_short(found, loaded) && (loaded.end.is_some() || loaded.has_no_commands) => {
            Repair::ReportShortFile
        }
        (None, _) => Repair::None,
    };
    let is_kept = |copy| origin == Origin::Copy(copy) || origin == Origin::RebootedCopy(copy);
    let keeps_claim = true_claim(found, loaded).is_some_and(|claim| is_kept(claim.copy));
    Start {
        origin,
        repair,
        ends_claim: !keeps_claim && !found.planted.is(Mistake::EndsClaimLate),
        ends_mark: !marked_copy(found, loaded).is_some_and(is_kept),
    }
}

/// The first row that applies.
fn origin(found: &Evidence, loaded: &Loaded) -> Origin {
    // A mark of this boot shows that there was no power cut, which could have left a hole.
    let is_damaged = loaded.fault.is_some_and(|fault| fault != Fault::Hole || mark(found).is_some());
    let is_refuted = is_damaged || loaded.has_failed_commands || is_short(found, loaded);
    if !found.knows_set() || (is_refuted && !found.planted.is(Mistake::TrustsDamagedFile)) {
        return Origin::New;
    }
    if let Some(Claimed { copy, is_open_ended, .. }) = true_claim(found, loaded) {
        return if is_open_ended && found.has_rebooted {
            Origin::RebootedCopy(copy)
        } else {
            Origin::Copy(copy)
        };
    }
    if let Some(copy) = marked_copy(found, loaded) {
        return Origin::Copy(copy);
    }
    match (found.notes(), end_of_file(found, loaded)) {
        (Some(notes), Some(end)) if notes.is_sound && notes.histories.contains(&end.history) => {
            Origin::FileOf(notes.copy)
        }
        _ => Origin::New,
    }
}

/// The claim, if it is about the files that the node is going to load.
fn fitting_claim(found: &Evidence) -> Option<Claimed> {
    found.claim().filter(|claim| claim.fits && found.data != Data::None && !found.is_restore)
}

/// The claim, if the load has read the claimed files to their end and left them as they were.
fn true_claim(found: &Evidence, loaded: &Loaded) -> Option<Claimed> {
    let is_read_whole = loaded.fault.is_none() || found.planted.is(Mistake::TrustsDamagedFile);
    let claim = fitting_claim(found)?;
    // Without a length, only the histories tell the claimed file from another.
    let is_other = if claim.is_open_ended { is_foreign(found, loaded) } else { loaded.has_changed_length };
    (is_read_whole && !is_other).then_some(claim)
}

/// The mark, if it is of this boot. The kernel keeps what a killed process wrote, but a power cut does not.
fn mark(found: &Evidence) -> Option<Proof> {
    if found.has_rebooted && !found.planted.is(Mistake::TrustsMarkOfEarlierBoot) { None } else { found.mark }
}

/// The copy that the mark names, if the append-only file reaches the mark.
fn marked_copy(found: &Evidence, loaded: &Loaded) -> Option<CopyId> {
    let (mark, end) = (mark(found)?, end_of_file(found, loaded)?);
    if end.reaches(mark.written) || found.planted.is(Mistake::TrustsDamagedFile) { mark.copy } else { None }
}

/// Whether the append-only file ends before what the node is known to have written to it. The notes tell that exactly
/// after a shutdown, and the mark until the next boot. A torn end beyond both is what a power cut leaves.
fn is_short(found: &Evidence, loaded: &Loaded) -> bool {
    let synced = found.notes().map_or(0, |notes| notes.synced_offset);
    let written = match mark(found) {
        Some(mark) if mark.copy.is_some() || fitting_claim(found).is_some() => mark.written.offset,
        _ => 0,
    };
    continues_file(found) && loaded.end.map_or(0, |end| end.offset) < synced.max(written)
}

/// Whether the append-only file has none of the histories that the notes name. It may end in a later one, since the notes
/// are written in the background.
fn is_foreign(found: &Evidence, loaded: &Loaded) -> bool {
    let Some(Notes { histories, formers, .. }) = found.notes() else { return false };
    let is_idle = loaded.end.is_some_and(|end| formers.iter().any(|former| former.reaches(end)));
    let can_tell = !histories.is_empty() && !loaded.histories.is_empty();
    can_tell && !is_idle && !loaded.histories.iter().any(|history| histories.contains(history))
}

/// Whether the node starts from the append-only file of its last run.
fn continues_file(found: &Evidence) -> bool {
    found.data == Data::AppendOnly && !found.is_restore
}

fn end_of_file(found: &Evidence, loaded: &Loaded) -> Option<Place> {
    if continues_file(found) { loaded.end } else { None }
}
