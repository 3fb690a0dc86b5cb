//! The leader of the Sentinel `x`, beside `y` and `z`. The set has the master `a` and the replica `b`.

use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;
use redoubt_insync::{Status, Step};

use super::*;
use crate::core::config::MasterConfig;
use crate::core::insync::{Report, Seat, Seen};
use crate::core::link::{ConnId, ConnState, Link};
use crate::core::model::Addr;
use crate::core::timers::{Due, Timers};

const RECORD: &str = "7 6 6 1,0,0 1000 000000000000000a@a:1 000000000000000b@b:1 x/1,y/2,z/3 -";
const B: LinkKey = LinkKey(1);

/// The owner of all that a scene borrows. The master is down.
struct Stage {
    cfg: MasterConfig,
    id: String,
    links: [Link; 2],
    peers: [(String, Result<Report, String>); 2],
    promised: u64,
}

fn report(seat: &str, leads: u64) -> Report {
    Report::parse(&format!("{seat} {} {leads} 6 - {RECORD}", leads.max(7))).unwrap()
}

fn start() -> (Stage, Leader) {
    let mut links = ["a", "b"].map(|host| Link::new(Addr::of_ip(host, 1), true, 0));
    let info =
        "\ninsync_state:following\ninsync_copy:000000000000000b\ninsync_epoch:7\ninsync_lossless_since:6";
    let (status, (is_master, follows, may_differ, is_blank, was_loading)) =
        (Status::parse(info).unwrap(), Default::default());
    links[1].commands = ConnState::Up { id: ConnId(1), since: 0 };
    links[1].seen = Some(Seen {
        status,
        is_master,
        follows,
        offset: 9,
        priority: 100,
        may_differ,
        is_linked: true,
        is_blank,
        was_loading,
    });
    let peers = [("y", "y/2"), ("z", "z/3")].map(|(id, seat)| (id.into(), Ok(report(seat, 0))));
    let cfg = MasterConfig::new("m", 2, &Timers::default());
    (Stage { cfg, id: "x".into(), links, peers, promised: 7 }, Leader::stored(Some(1), Record::parse(RECORD)))
}

impl Stage {
    fn scene(&self, now: Ms) -> Scene<'_> {
        let watched = (0..).zip(&self.links).map(|(at, link)| Watched {
            key: LinkKey(at),
            link,
            is_down: link.up().is_none(),
            offset: None,
            preference: 0,
        });
        let peers = self.peers.iter().map(|(run_id, report)| {
            let addr = &self.links[0].addr;
            Voter {
                run_id,
                addr,
                is_down: false,
                is_connected: true,
                can_be_asked: true,
                report: Some(report),
            }
        });
        Scene {
            now,
            cfg: &self.cfg,
            id: (&self.id, Some(1)),
            site: Default::default(),
            announces_hostnames: false,
            named: LinkKey(0),
            watched: watched.collect(),
            peers: peers.collect(),
            founding: None,
            promised: self.promised,
            current_epoch: 6,
            config_epoch: 6,
            highest_named: 6,
            is_down: true,
            is_sick: false,
            refuges: None,
            successor: None,
            is_guarded: false,
            is_switching: false,
            has_failover: false,
            stance: crate::core::insync::record::Stance::Silent,
            leaves: false,
            has_said_farewell: false,
            is_tilted: false,
            has_listened: true,
            turn_delay_ms: 0,
            leisure_ms: 0,
            disk_write_ms: 0,
            disk_patience_ms: 0,
            planted: Default::default(),
        }
    }

    /// Takes all steps that are due, while `b` obeys and answers at once. Returns the actions.
    fn run(&mut self, leader: &mut Leader, now: Ms) -> Vec<Action> {
        let (mut all, mut rng) = (Vec::new(), Xoshiro256PlusPlus::seed_from_u64(1));
        loop {
            let goes_on = leader.step(&self.scene(now), &mut Due::never(), &mut rng);
            let actions = leader.take_actions();
            if !goes_on && actions.is_empty() {
                return all;
            }
            for action in &actions {
                let Link { seen: Some(seen), surveyed, .. } = &mut self.links[1] else { unreachable!() };
                match action {
                    Action::Promise(epoch) => self.promised = *epoch,
                    Action::Survey { step, .. } => *surveyed = *step,
                    Action::Promote { order, .. } => {
                        (seen.is_master, seen.status.promised) = (true, order.epoch)
                    }
                    _ => {}
                }
            }
            all.extend(actions);
        }
    }
}

/// Lets these seats agree to the request among `actions`, which has to have this verb.
fn agree(leader: &mut Leader, actions: &[Action], wanted: Verb, seats: &[&str]) {
    let Some(&Action::Request { verb, step, .. }) = actions.last() else { panic!("{actions:?}") };
    assert_eq!(verb, wanted);
    seats.iter().for_each(|seat| leader.count_answer(step, Seat::parse(seat)));
}

#[test]
fn a_successor_is_asked_after_the_election_and_told_only_what_a_majority_has_written() {
    let (mut stage, mut leader) = start();
    let votes = stage.run(&mut leader, 0);
    assert!(votes.contains(&Action::Promise(8)));
    agree(&mut leader, &votes, Verb::Vote, &["x/1", "y/2"]);
    let writes = stage.run(&mut leader, 1);
    let position = |is_wanted: fn(&Action) -> bool| writes.iter().position(is_wanted).unwrap();
    assert!(
        position(|it| matches!(it, Action::Promote { node: B, .. }))
            < position(|it| *it == Action::RecordKept)
    );
    let record = leader.record.clone().unwrap();
    assert_eq!((record.epoch, record.appointed, record.master.copy), (8, 8, CopyId(11)));
    agree(&mut leader, &writes, Verb::Write, &["x/1"]);
    assert_eq!(stage.run(&mut leader, 2), []);
    agree(&mut leader, &writes, Verb::Write, &["z/3"]);
    let told = stage.run(&mut leader, 3);
    let Action::Order { node: B, order, .. } = &told[0] else { panic!("{told:?}") };
    assert!(matches!(order.step, Step::Tell { hush_ms: 2000, lossless_since: Some(6), .. }), "{order}");
    assert_eq!(leader.led_to(8), Some(Cause::Down));
}

#[test]
fn a_candidate_gives_up_when_it_has_promised_a_later_epoch() {
    let (mut stage, mut leader) = start();
    stage.run(&mut leader, 0);
    stage.promised = 9;
    assert_eq!(stage.run(&mut leader, 1).last(), Some(&Action::ReportToAll));
    assert!(!leader.is_changing());
    assert!(stage.run(&mut leader, 40).contains(&Action::Promise(10)));
}

#[test]
fn a_voter_leaves_its_leader_undisturbed_until_that_has_finished() {
    let (mut stage, mut leader) = start();
    assert!(leader.grants(&stage.scene(0), Verb::Vote, report("y/2", 8)));
    assert_eq!(leader.take_actions(), [Action::Promise(8)]);
    stage.promised = 8;
    assert!(!leader.grants(&stage.scene(1), Verb::Vote, report("y/2", 8)), "no vote is given twice");
    assert!(!leader.grants(&stage.scene(1), Verb::Vote, report("z/3", 9)));
    assert_eq!(stage.run(&mut leader, 1), []);
    leader.hear(&Report { leads: 0, ..report("y/2", 8) }, 8, false);
    assert!(leader.grants(&stage.scene(2), Verb::Vote, report("z/3", 9)));
}

#[test]
fn a_rebooted_member_is_not_promoted_before_its_master_has_had_time_to_boot() {
    let (mut stage, mut leader) = start();
    stage.links[1].seen.as_mut().unwrap().status.has_rebooted = true;
    assert_eq!(stage.run(&mut leader, 0), []);
    assert!(matches!(stage.run(&mut leader, 9999)[..], [Action::Event("+insync-blocked", _)]));
    assert!(stage.run(&mut leader, 10_000).contains(&Action::Promise(8)));
}
