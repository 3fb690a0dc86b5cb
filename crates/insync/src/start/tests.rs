//! Runs the start's decision over every combination of what can have happened to a node's files.
//!
//! The tests know the truth about each case, and give the decision only what a node could read.

use super::*;
use crate::{Member, Order, Settings, Terms};

const FORMER: CopyId = CopyId(0x1111_1111_2222_2222);
const FRESH: CopyId = CopyId(0x3333_3333_4444_4444);
const HISTORY: u64 = 7;
/// The offsets up to which the former copy has synced its file by the notes, and has acknowledged writes.
const SYNCED: u64 = 50;
const ACKNOWLEDGED: u64 = 100;

/// How the former run has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Shutdown,
    Kill,
    /// A power cut, of a node that syncs once a second.
    PowerCut,
    /// A power cut, of a node that has claimed to sync each write.
    PowerCutWithClaim,
}

/// What the data files hold at the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Held {
    Nothing,
    Everything,
    /// They end, without a sign of damage, at this offset.
    UpTo(u64),
    /// They are damaged behind this offset.
    Damaged(Fault, u64),
    FailingCommands,
    /// They are sound files of another history.
    Foreign,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    end: End,
    data: Data,
    held: Held,
    memory: File<()>,
    mark: File<()>,
    directives: Directives,
    is_restore: bool,
    is_master: bool,
}

fn set_of_two() -> Settings {
    Settings { target: 1, ..Settings::default() }
}

fn cases() -> Vec<Case> {
    let states = [File::Absent, File::Sound(()), File::Damaged];
    let mut held = vec![Held::Nothing, Held::Everything, Held::FailingCommands, Held::Foreign];
    for offset in [0, SYNCED - 1, SYNCED, ACKNOWLEDGED - 1] {
        held.extend([
            Held::UpTo(offset),
            Held::Damaged(Fault::Hole, offset),
            Held::Damaged(Fault::Other, offset),
        ]);
    }
    let mut cases = Vec::new();
    for end in [End::Shutdown, End::Kill, End::PowerCut, End::PowerCutWithClaim] {
        for (data, &held) in [Data::Snapshot, Data::AppendOnly]
            .into_iter()
            .flat_map(|data| held.iter().map(move |it| (data, it)))
        {
            for (memory, mark) in states.into_iter().flat_map(|memory| states.map(|mark| (memory, mark))) {
                cases.extend((0..32).map(|bits| {
                    let [asks_for_set, cuts_torn_end, keeps_nothing, is_restore, is_master] =
                        [1, 2, 4, 8, 16].map(|bit| bits & bit != 0);
                    let directives =
                        Directives { asks_for_set, is_automatic: false, cuts_torn_end, keeps_nothing };
                    Case { end, data, held, memory, mark, directives, is_restore, is_master }
                }));
            }
        }
    }
    cases
}

impl Case {
    fn evidence(&self) -> Evidence {
        let is_append_only = self.data == Data::AppendOnly;
        // A flipped bit leaves the length of an append-only file, and the last bytes of a snapshot, as they were.
        let has_its_length =
            matches!(self.held, Held::Everything | Held::Damaged(..) | Held::FailingCommands);
        let claim = match self.end {
            End::Shutdown => Some(Claimed { copy: FORMER, is_open_ended: false, fits: has_its_length }),
            End::PowerCutWithClaim => {
                Some(Claimed { copy: FORMER, is_open_ended: true, fits: is_append_only })
            }
            End::Kill | End::PowerCut => None,
        };
        let synced_offset = if self.end == End::Shutdown { ACKNOWLEDGED } else { SYNCED };
        let notes = Notes {
            copy: FORMER,
            histories: vec![HISTORY],
            formers: Vec::new(),
            is_sound: is_append_only,
            synced_offset,
        };
        let terms = Terms { epoch: 3, settings: set_of_two(), ..Terms::default() };
        // After a power cut, the mark's page is as the disk last got it.
        let has_rebooted = matches!(self.end, End::PowerCut | End::PowerCutWithClaim);
        let written = Place { history: HISTORY, offset: if has_rebooted { 0 } else { ACKNOWLEDGED } };
        // A damaged mark names another origin, as one of an earlier boot does.
        let has_mark = self.mark != File::Absent && self.end != End::Shutdown;
        Evidence {
            directives: self.directives,
            data: if self.held == Held::Nothing { Data::None } else { self.data },
            is_restore: self.is_restore,
            is_master: self.is_master,
            memory: match self.memory {
                File::Absent => File::Absent,
                File::Sound(()) => File::Sound(Memory { terms, claim, notes: Some(notes) }),
                File::Damaged => File::Damaged,
            },
            mark: has_mark.then_some(Proof { copy: Some(FORMER), written }),
            has_rebooted: has_rebooted || self.mark != File::Sound(()),
            ..Evidence::default()
        }
    }

    fn loaded(&self) -> Loaded {
        let at = |history, offset| Loaded {
            end: Some(Place { history, offset }),
            histories: vec![history],
            ..Loaded::default()
        };
        match self.held {
            Held::Nothing => Loaded::default(),
            Held::Everything => at(HISTORY, ACKNOWLEDGED),
            Held::UpTo(offset) => at(HISTORY, offset),
            Held::Damaged(fault, offset) => Loaded { fault: Some(fault), ..at(HISTORY, offset) },
            Held::FailingCommands => Loaded { has_failed_commands: true, ..Loaded::default() },
            Held::Foreign => at(HISTORY + 1, ACKNOWLEDGED),
        }
    }

    /// The start of a node that does not exit.
    fn start(&self) -> Option<Start> {
        let (found, loaded) = (self.evidence(), self.loaded());
        let plan = judge(&found).ok()?;
        (loaded.fault.is_none() || plan.on_damage == OnDamage::Heal).then(|| conclude(&found, &loaded))
    }
}

fn started() -> impl Iterator<Item = (Case, Start)> {
    cases().into_iter().filter_map(|case| Some((case, case.start()?)))
}

#[test]
fn no_node_keeps_a_copy_that_it_cannot_prove() {
    for (case, start) in started() {
        let has_synced_part = match case.held {
            Held::Everything => true,
            Held::UpTo(offset) | Held::Damaged(Fault::Hole, offset) => offset >= SYNCED,
            _ => false,
        };
        let is_proven = match start.origin {
            Origin::Copy(copy) => copy == FORMER && case.held == Held::Everything,
            // Only a disk that has lost a synced write can take more than the notes show, and the leaders allow for that.
            Origin::RebootedCopy(copy) => {
                copy == FORMER && has_synced_part && case.end == End::PowerCutWithClaim
            }
            Origin::FileOf(copy) => copy == FORMER && has_synced_part && case.data == Data::AppendOnly,
            Origin::New => true,
        };
        assert!(is_proven, "{case:?}: {start:?}");
        assert!(start.origin == Origin::New || !case.is_restore, "{case:?}");
    }
}

#[test]
fn a_node_that_is_not_the_same_copy_leaves_no_claim_and_no_mark() {
    for (case, start) in started() {
        let is_same = matches!(start.origin, Origin::Copy(_) | Origin::RebootedCopy(_));
        assert!(is_same || (start.ends_claim && start.ends_mark), "{case:?}");
        assert!(!judge(&case.evidence()).unwrap().ends_claim || start.ends_claim, "{case:?}");
    }
}

#[test]
fn sound_files_keep_their_copy() {
    let is_sound =
        |case: &Case| case.held == Held::Everything && case.memory == File::Sound(()) && !case.is_restore;
    for (case, start) in started().filter(|(case, _)| is_sound(case)) {
        let due = match (case.end, case.data) {
            (End::Shutdown, _) => Origin::Copy(FORMER),
            (_, Data::None | Data::Snapshot) => Origin::New,
            (End::Kill, _) if case.mark == File::Sound(()) => Origin::Copy(FORMER),
            (End::Kill | End::PowerCut, _) => Origin::FileOf(FORMER),
            (End::PowerCutWithClaim, _) => Origin::RebootedCopy(FORMER),
        };
        assert_eq!((start.origin, start.repair), (due, Repair::None), "{case:?}");
    }
}

#[test]
fn damaged_files_stay_whole_unless_a_power_cut_explains_them() {
    for (case, start) in started() {
        let Held::Damaged(fault, offset) = case.held else {
            assert!(matches!(start.repair, Repair::None | Repair::ReportShortFile), "{case:?}");
            continue;
        };
        let shows_same_boot = case.end == End::Kill && case.mark == File::Sound(());
        let may_be_unsynced = offset >= SYNCED && case.end != End::Shutdown && !shows_same_boot;
        let may_cut = fault == Fault::Hole && may_be_unsynced && case.directives.cuts_torn_end;
        let is_kept = start.repair == Repair::KeepDamagedFiles;
        assert!(is_kept || (may_cut && start.repair == Repair::CutOffHole), "{case:?}: {start:?}");
    }
}

#[test]
fn a_node_that_is_meant_for_a_set_needs_no_person() {
    for case in cases().into_iter().filter(|case| case.directives.asks_for_set && !case.is_restore) {
        let starts_anew = judge(&case.evidence()).unwrap().on_damage == OnDamage::StartAnew;
        assert!(case.start().is_some() || starts_anew, "{case:?}");
        assert!(case.directives.keeps_nothing || !starts_anew, "{case:?}");
    }
}

#[test]
fn a_node_that_is_meant_for_a_set_cuts_a_torn_write_off_whatever_it_remembers() {
    for case in cases().into_iter().filter(|case| case.directives.asks_for_set) {
        let found = case.evidence();
        let is_as_closed = case.end == End::Shutdown && found.claim().is_some_and(|claim| claim.fits);
        let may_cut = found.data == Data::AppendOnly && !case.is_restore && case.directives.cuts_torn_end;
        let is_due = may_cut && !is_as_closed;
        assert_eq!(judge(&found).unwrap().cuts_torn_write, is_due, "{case:?}");
    }
}

#[test]
fn no_master_serves_damaged_data_or_begins_a_set_with_them() {
    for (case, start) in
        started().filter(|(case, _)| case.is_master && matches!(case.held, Held::Damaged(..)))
    {
        let settings = if case.directives.asks_for_set { set_of_two() } else { Settings::default() };
        let mut member = Member::new(0, FRESH, true, settings, case.evidence().terms());
        member.start_as(&start, FRESH);
        assert!(member.may_serve().is_err() && member.status().wish.is_none(), "{case:?}");
        assert_eq!(member.is_unfit_master(), case.memory != File::Sound(()), "{case:?}");
        if member.is_unfit_master() {
            // Sentinels without a record release a master that waits, and asks for no set.
            let obeys =
                |step| member.obey(0, 0, &Order::parse(&format!("9 {FRESH} {step}")).unwrap()).is_ok();
            assert_eq!(
                [format!("ask {FRESH}"), format!("tell {FRESH} 0,0,0 1000 0")].map(obeys),
                [true, false]
            );
            assert!(member.may_serve().is_err(), "{case:?}");
        }
    }
}

#[test]
fn a_claim_holds_for_a_file_that_has_entered_a_history_which_the_notes_lack() {
    let is_wanted = |case: &Case| {
        let is_claimed =
            case.end == End::PowerCutWithClaim && case.memory == File::Sound(()) && !case.is_restore;
        is_claimed && case.data == Data::AppendOnly && case.held == Held::Foreign
    };
    let case = cases().into_iter().find(is_wanted).unwrap();
    let continued = Loaded { histories: vec![HISTORY, HISTORY + 1], ..case.loaded() };
    assert_eq!(conclude(&case.evidence(), &continued).origin, Origin::RebootedCopy(FORMER));
}

#[test]
fn damaged_data_stay_unfit_until_a_master_or_a_person_has_confirmed_them() {
    let is_unfit_after = |event: fn(&mut Member)| {
        let mut member = Member::new(0, FRESH, false, set_of_two(), Terms::default());
        let start = Start {
            origin: Origin::New,
            repair: Repair::KeepDamagedFiles,
            ends_claim: true,
            ends_mark: true,
        };
        member.start_as(&start, FRESH);
        assert!(member.greeted(Terms::default()));
        event(&mut member);
        member.promoted();
        assert_eq!(member.is_unfit_master(), member.may_serve().is_err());
        member.is_unfit_master()
    };
    assert!(is_unfit_after(|_| {}), "its master has died before it sent any data");
    assert!(!is_unfit_after(Member::note_synchronised));
    assert!(!is_unfit_after(|member| member.forget(FORMER)));
    assert!(!is_unfit_after(|member| member.configure(Settings::default())));
}
