//! The command line of `redoubt-lab sim`.

use std::process::ExitCode;

use clap::{Args, ValueEnum};
use redoubt_planted::Planted;
use redoubt_sim::campaign::Campaign;
use redoubt_sim::plan::{Flaw, Scenario, SentinelMistake};
use redoubt_sim::run::Trace;

use crate::sim_report;

/// What is simulated.
#[derive(Args, Debug)]
pub struct SimArgs {
    /// Replay this seed
    #[arg(long, value_name = "N", conflicts_with_all = ["first", "runs", "failovers", "jobs"])]
    seed: Option<u64>,
    /// Print what happens in it
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Print what its Sentinels log as well
    #[arg(long, requires = "trace")]
    logs: bool,
    /// The first seed
    #[arg(long, value_name = "N", default_value_t = 0)]
    first: u64,
    /// How many seeds at most
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..))]
    runs: u64,
    /// Go on until so many failovers were seen, however many seeds that takes
    #[arg(long, value_name = "N", conflicts_with = "runs")]
    failovers: Option<u64>,
    /// Only this scenario [default: the seed decides]
    #[arg(long, value_enum)]
    scenario: Option<Scenario>,
    /// Runs at a time
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=256))]
    jobs: usize,
    /// Plant a mistake in the Sentinels, to see it found
    #[arg(long, value_enum, hide = true)]
    planted: Option<PlantedChoice>,
    /// Stop at so many seeds that break a rule
    #[arg(long, value_name = "N", default_value_t = 10)]
    violations: usize,
}

/// The mistakes of [`SentinelMistake`] by name.
#[derive(ValueEnum, Debug, Clone, Copy)]
enum PlantedChoice {
    VoteBeforeWrite,
    OldVotesCount,
    PromoteAgain,
    ForgetVouches,
}

impl SimArgs {
    /// Replays one seed, or runs a campaign of many. Fails if a rule was broken.
    pub fn run(self) -> ExitCode {
        if self.planted.is_some() && !redoubt_planted::ENABLED {
            eprintln!(
                "redoubt-lab: --planted needs Sentinels with mistakes in them, and this build has none. In the source tree, run:\n    \
                 cargo run -p redoubt-lab --features redoubt-planted/enabled -- sim --planted ..."
            );
            return ExitCode::from(2);
        }
        let mistake = self.planted.map(|choice| match choice {
            PlantedChoice::VoteBeforeWrite => SentinelMistake::VoteBeforeWrite,
            PlantedChoice::OldVotesCount => SentinelMistake::OldVotesCount,
            PlantedChoice::PromoteAgain => SentinelMistake::PromoteAgain,
            PlantedChoice::ForgetVouches => SentinelMistake::ForgetVouches,
        });
        let planted = Planted::new(mistake.map(Flaw::Sentinel));
        let sound = match self.seed {
            Some(seed) => {
                let trace = Trace { events: self.trace, logs: self.logs };
                sim_report::replay(seed, self.scenario, planted, trace)
            }
            None => sim_report::campaign(&Campaign {
                runs: if self.failovers.is_some() { u64::MAX } else { self.runs },
                failovers: self.failovers,
                scenario: self.scenario,
                jobs: self.jobs,
                violations: self.violations,
                planted,
                ..Campaign::new(self.first, self.runs)
            }),
        };
        if sound { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }
}
