//! Many runs, one after the other or on several threads, and their sum.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use redoubt_planted::Planted;

use super::plan::{Flaw, Plan, Scenario};
use super::run::{Outcome, Trace, run};

/// The parameters of a series of simulation runs.
#[derive(Clone, Debug)]
pub struct Campaign {
    /// The first seed.
    pub first: u64,
    /// The maximum number of seeds.
    pub runs: u64,
    /// Stop after this many failovers.
    pub failovers: Option<u64>,
    /// Stop after this much time.
    pub limit: Option<Duration>,
    /// Run only this scenario.
    pub scenario: Option<Scenario>,
    /// The number of threads.
    pub jobs: usize,
    /// Stop after this many violations.
    pub violations: usize,
    /// The mistake that is planted on purpose, if any.
    pub planted: Planted<Flaw>,
}

impl Campaign {
    /// A campaign of `runs` seeds from `first` on, on one thread, until the first violation.
    pub fn new(first: u64, runs: u64) -> Self {
        Campaign {
            first,
            runs,
            failovers: None,
            limit: None,
            scenario: None,
            jobs: 1,
            violations: 1,
            planted: Planted::default(),
        }
    }
}

/// The totals of a campaign.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The number of runs made.
    pub runs: u64,
    /// The number of failovers in all runs.
    pub failovers: u64,
    /// The simulated time of all runs, in milliseconds.
    pub virtual_ms: u64,
    /// The wall-clock time that the campaign took.
    pub took: Duration,
    /// The run that came closest to its agreement bound: its seed, the time it took, and the bound.
    pub slowest: Option<(u64, u64, u64)>,
    /// The number of runs that ended early through redis-sentinel's own behaviour.
    pub by_original: u64,
    /// The runs that broke a rule, by seed.
    pub violations: Vec<Outcome>,
}

impl Summary {
    fn add(&mut self, outcome: Outcome) {
        self.runs += 1;
        self.failovers += outcome.failovers;
        self.virtual_ms += outcome.virtual_ms;
        self.by_original += u64::from(outcome.by_original.is_some());
        let (took, bound) = outcome.agreed_in_ms;
        let closer = |(_, t, b): (u64, u64, u64)| took * b > t * bound;
        if self.slowest.is_none_or(closer) {
            self.slowest = Some((outcome.seed, took, bound));
        }
        if outcome.violation.is_some() {
            self.violations.push(outcome);
        }
    }
}

/// Runs one seed, with the seed's own scenario unless `scenario` is given.
pub fn run_seed(seed: u64, scenario: Option<Scenario>, planted: Planted<Flaw>, trace: Trace) -> Outcome {
    let scenario = scenario.unwrap_or(Scenario::of_seed(seed));
    let mut plan = Plan::draw(seed, scenario);
    plan.planted = planted;
    run(plan, scenario, trace)
}

/// Runs a campaign. `progress` is called now and then with the totals so far.
pub fn run_campaign(campaign: &Campaign, progress: &(dyn Fn(&Summary) + Sync)) -> Summary {
    let began = Instant::now();
    let (next, enough) = (AtomicU64::new(0), AtomicBool::new(false));
    let sum = Mutex::new(Summary::default());
    let work = || {
        while !enough.load(Ordering::Relaxed) {
            let nth = next.fetch_add(1, Ordering::Relaxed);
            if nth >= campaign.runs {
                return;
            }
            let outcome =
                run_seed(campaign.first + nth, campaign.scenario, campaign.planted, Trace::default());
            let Ok(mut sum) = sum.lock() else { return };
            sum.add(outcome);
            sum.took = began.elapsed();
            let over = campaign.failovers.is_some_and(|n| sum.failovers >= n)
                || campaign.limit.is_some_and(|limit| sum.took >= limit)
                || sum.violations.len() >= campaign.violations;
            enough.fetch_or(over, Ordering::Relaxed);
            progress(&sum);
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..campaign.jobs {
            scope.spawn(work);
        }
        work();
    });
    let mut sum = sum.into_inner().unwrap_or_default();
    sum.took = began.elapsed();
    sum.violations.sort_by_key(|outcome| outcome.seed);
    sum
}
