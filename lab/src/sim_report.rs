//! The output of `redoubt-lab sim`.

use std::io::{IsTerminal, Write, stderr, stdout};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use redoubt_planted::Planted;
use redoubt_sim::campaign::{Campaign, Summary, run_campaign, run_seed};
use redoubt_sim::plan::{Flaw, Kind, Plan, Scenario};
use redoubt_sim::run::{Outcome, Trace};

/// Prints a line, and ignores a closed pipe.
macro_rules! say {
    ($($text:tt)*) => { drop(writeln!(stdout(), $($text)*)) };
}

/// Replays one seed and prints the outcome. Returns whether no rule was broken.
pub fn replay(seed: u64, scenario: Option<Scenario>, planted: Planted<Flaw>, trace: Trace) -> bool {
    let scenario_run = scenario.unwrap_or(Scenario::of_seed(seed));
    say!("{}", describe(&Plan::draw(seed, scenario_run)));
    let outcome = run_seed(seed, scenario, planted, trace);
    let (took, bound) = outcome.agreed_in_ms;
    say!("{} failovers in {} ms", outcome.failovers, outcome.virtual_ms);
    match outcome.violation.as_ref().or(outcome.by_original.as_ref()) {
        None => say!("no rule was broken; everybody agreed after {took} of {bound} ms in peace"),
        Some(violation) => say!("at {} ms {:?}: {}", violation.at_ms, violation.rule, violation.text),
    }
    outcome.violation.is_none()
}

/// Describes a plan in one line.
fn describe(plan: &Plan) -> String {
    let classic = plan.sentinels.iter().filter(|kind| **kind == Kind::Classic).count();
    format!(
        "{} Sentinels ({classic} classic, quorum {}), {} masters with {} replicas each, down-after {} ms, \
         failover-timeout {} ms, messages take up to {} µs, writes up to {} µs{}",
        plan.sentinels.len(),
        plan.quorum,
        plan.masters,
        plan.replicas,
        plan.down_after_ms,
        plan.failover_timeout_ms,
        plan.delay.1,
        plan.write,
        if plan.hostnames { ", host names" } else { "" },
    )
}

/// Runs a campaign, and prints its progress and totals. Returns whether no rule was broken.
pub fn campaign(campaign: &Campaign) -> bool {
    // Silence the panic hook: a panic in a run is a finding, and is printed with the other findings.
    std::panic::set_hook(Box::new(|_| {}));
    let shown = Mutex::new(Instant::now());
    let terminal = stderr().is_terminal();
    let pause = if terminal { Duration::from_millis(200) } else { Duration::from_secs(10) };
    let sum = run_campaign(campaign, &|sum| {
        let Ok(mut shown) = shown.lock() else { return };
        if shown.elapsed() >= pause {
            *shown = Instant::now();
            let (start, end) = if terminal { ("\r", "   ") } else { ("", "\n") };
            eprint!("{start}{}{end}", line(sum));
            drop(stderr().flush());
        }
    });
    drop(std::panic::take_hook());
    if terminal {
        eprintln!();
    }
    say!("{}", line(&sum));
    if let Some((seed, took, bound)) = sum.slowest {
        say!("slowest agreement: {took} of {bound} ms, seed {seed}");
    }
    if sum.by_original > 0 {
        say!("ended early by redis-sentinel's model alone: {} runs", sum.by_original);
    }
    let option = campaign.scenario.map(|s| format!(" --scenario {}", name(s))).unwrap_or_default();
    for Outcome { seed, violation, .. } in &sum.violations {
        if let Some(violation) = violation {
            say!("seed {seed}, at {} ms, {:?}: {}", violation.at_ms, violation.rule, violation.text);
            say!("    redoubt-lab sim --seed {seed}{option} --trace");
        }
    }
    sum.violations.is_empty()
}

fn name(scenario: Scenario) -> String {
    clap::ValueEnum::to_possible_value(&scenario).map(|v| v.get_name().to_string()).unwrap_or_default()
}

fn line(sum: &Summary) -> String {
    let seconds = sum.took.as_secs_f64();
    format!(
        "{} runs, {} failovers, {:.0} s of virtual time in {seconds:.1} s ({:.0} failovers/s), {} seeds broke a rule",
        sum.runs,
        sum.failovers,
        sum.virtual_ms as f64 / 1000.0,
        sum.failovers as f64 / seconds.max(0.001),
        sum.violations.len(),
    )
}
