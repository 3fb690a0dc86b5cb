//! Random rounds: break the deployment that `init` writes, obey `status`, and then put its "no findings" to the test.
//!
//! Each round is a process with a network of its own. Its seed decides the layout and the faults, but not their timing.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use redoubt_harness::netns::isolating_prefix;
use redoubt_harness::server::Location;

use super::ledger::Ledger;
use super::site::{Layout, Return, Site};
use super::{LIMIT, MOST_COMMANDS};
use crate::repeats::count;

const TEST: &str = "obey::rounds::with_netns_an_operator_who_obeys_status_gets_a_cluster_back";
/// The variable that makes that test the process of one round, and holds its seed.
const ROUND: &str = "REDOUBT_OBEY_THIS_ROUND";
/// The file in which a round leaves its numbers of commands.
const RESULT: &str = "commands.json";
/// The seed of the one round whose faults are not drawn.
const EACH_HINDRANCE: u64 = 0;
pub const PAUSE: Duration = Duration::from_millis(500);

pub struct Round {
    pub site: Site,
    pub ledger: Ledger,
    pub random: StdRng,
    /// The time of the last fault.
    pub broken_at: Instant,
    pub commands: usize,
    pub commands_until_service: Option<usize>,
    /// The next `recover` is to be killed halfway.
    pub kills_recover: bool,
    /// `recover` has run while hosts were away.
    pub has_given_up: bool,
    /// Such hosts have returned against its warning, and `status` has not passed since. They may take writes that are
    /// then set aside.
    pub may_be_split: bool,
}

#[track_caller]
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    redoubt_harness::wait::blocking_until(what, LIMIT / 2, || holds().then_some(())).unwrap();
}

impl Round {
    /// Obeys until `status --strict` passes, and requires that it is right. Then kills a host, closes all links, and
    /// requires the same again without any command. With a virtual IP, a reboot of all hosts follows likewise.
    /// Returns the commands until service worked, and all commands.
    fn mend_and_prove(&mut self) -> [usize; 2] {
        (self.commands, self.commands_until_service) = (0, None);
        self.obey();
        self.may_be_split = false;
        self.check();
        let status = self.obey();
        let counts = [self.commands_until_service.unwrap_or(self.commands), self.commands];
        assert!(counts[0] <= MOST_COMMANDS, "service took {} commands", counts[0]);

        // A master's host is named twice, since its loss asks the most.
        let nodes = status["nodes"].as_array().unwrap();
        let nodes = Vec::from_iter(nodes.iter().chain(nodes.iter().filter(|node| node["role"] == "master")));
        let name = nodes.choose(&mut self.random).unwrap()["host"].as_str().unwrap();
        let victim = [self.site.host_of(name).unwrap()];
        self.site.note(format_args!("PROOF: {name} is killed"));
        self.site.set_away(&victim, Some(Return::OnRequest));
        self.site.cut_power(&victim);
        self.site.in_reach().into_iter().for_each(|host| self.site.close_links(host));
        self.check();
        if self.site.layout == Layout::Sentinels {
            self.let_return(Return::OnRequest);
            self.prove_reboot();
        }
        counts
    }

    fn prove_reboot(&mut self) {
        self.commands = 0;
        let status = self.obey();
        let names = status["hosts"].as_array().unwrap().iter().map(|it| it["host"].as_str().unwrap());
        let hosts = Vec::from_iter(names.map(|name| self.site.host_of(name).unwrap()));
        self.site.note("PROOF: all hosts reboot");
        self.site.reboot(&hosts);
        self.check();
    }

    pub fn check(&mut self) {
        until("all slots take writes", || self.ledger.write(&self.site));
        if self.site.layout == Layout::Sentinels {
            self.site.check_certificate();
        }
        self.ledger.check_masters(&self.site);
        self.ledger.check(&self.site);
    }
}

fn layout_of(seed: u64) -> Layout {
    [Layout::Sentinels, Layout::ThreeShards, Layout::Sentinels, Layout::OneShard][seed as usize % 4]
}

fn play(seed: u64) -> [usize; 2] {
    let mut random = StdRng::seed_from_u64(seed);
    let layout = layout_of(seed);
    let site = Site::new(layout, random.random_range(0..3));
    site.note(format_args!("seed {seed}: {layout:?}, with the operator on {}", site.name(site.home)));
    until("the new deployment passes", || {
        std::thread::sleep(2 * PAUSE);
        site.run(["status", "--strict"]).code == 0
    });
    let (ledger, commands, commands_until_service, has_given_up, may_be_split) = Default::default();
    let mut round = Round {
        site,
        ledger,
        random,
        broken_at: Instant::now(),
        commands,
        commands_until_service,
        kills_recover: seed.is_multiple_of(3),
        has_given_up,
        may_be_split,
    };
    round.check();
    if seed == EACH_HINDRANCE {
        round.meet_each_hindrance();
    } else {
        round.break_things();
    }
    let counts = round.mend_and_prove();
    if round.site.machines.iter().any(|machine| machine.away == Some(Return::AfterReplacement)) {
        round.let_return(Return::OnRequest);
        round.obey();
        round.let_return(Return::AfterReplacement);
        round.mend_and_prove();
    }
    counts
}

/// Runs a round in a process and a folder of its own, which stays if the round fails.
fn play_apart(seed: u64) -> [usize; 2] {
    let scratch = crate::scratch();
    let prefix = [format!("{ROUND}={seed}")].into_iter().chain(isolating_prefix().unwrap()).collect();
    let (words, log) = (["--exact", TEST, "--nocapture"].map(String::from), scratch.path().join("round.log"));
    let place = Location { prefix, ..Location::default() };
    let mut round =
        place.spawn(&std::env::current_exe().unwrap(), &words, None, scratch.path(), &log).unwrap();
    while round.exit_status().unwrap().is_none() {
        std::thread::sleep(PAUSE);
    }
    let Ok(result) = fs::read(scratch.path().join(RESULT)) else {
        panic!(
            "REDOUBT_OBEY_FIRST={seed} REDOUBT_OBEY_ROUNDS=1 has failed:\n{}",
            fs::read_to_string(log).unwrap()
        );
    };
    let counts: [usize; 2] = serde_json::from_slice(&result).unwrap();
    println!("seed {seed}: service after {} commands, no findings after {}", counts[0], counts[1]);
    counts
}

#[test]
fn with_netns_and_with_our_sentinel_each_hindrance_to_the_virtual_ip_is_found_and_mended() {
    play_apart(EACH_HINDRANCE);
}

#[test]
fn with_netns_and_with_our_sentinel_an_operator_who_obeys_status_gets_all_back() {
    play_all(&[Layout::Sentinels]);
}

#[test]
fn with_netns_an_operator_who_obeys_status_gets_a_cluster_back() {
    if let Ok(seed) = std::env::var(ROUND) {
        return fs::write(RESULT, format!("{:?}", play(seed.parse().unwrap()))).unwrap();
    }
    play_all(&[Layout::ThreeShards, Layout::OneShard]);
}

/// Plays those of the rounds that have one of these layouts.
fn play_all(layouts: &[Layout]) {
    let first = count("REDOUBT_OBEY_FIRST", 1, 1);
    let seeds = Mutex::new(first..first + count("REDOUBT_OBEY_ROUNDS", 3, 200));
    let outcomes = Mutex::new(BTreeMap::new());
    let work = || {
        for seed in std::iter::from_fn(|| seeds.lock().find(|seed| layouts.contains(&layout_of(*seed)))) {
            let outcome = std::panic::catch_unwind(|| play_apart(seed)).ok();
            outcomes.lock().insert(seed, outcome);
        }
    };
    std::thread::scope(|scope| (0..count("REDOUBT_OBEY_JOBS", 2, 4)).for_each(|_| drop(scope.spawn(work))));
    let outcomes = outcomes.into_inner();
    for (at, goal) in ["service works", "status --strict passes"].into_iter().enumerate() {
        let mut rounds = BTreeMap::<usize, usize>::new();
        outcomes.values().flatten().for_each(|counts| *rounds.entry(counts[at]).or_default() += 1);
        println!("commands until {goal}, with the number of rounds: {rounds:?}");
    }
    let failed =
        Vec::from_iter(outcomes.iter().filter(|(_, outcome)| outcome.is_none()).map(|(seed, _)| seed));
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
}
