//! The driver of `activedefrag`: measures the allocator's waste, and runs passes on a thread of their own.
//!
//! The timer starts the thread when the directive is on, and it ends when that is turned off. Between its turns it
//! sleeps, so that it takes only the share of the time that the waste deserves.

use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use redoubt_engine::defrag::effort_percent;
use redoubt_keyspace::defrag::Pass;
use redoubt_values::{Mover, memory};
use redoubt_wire::{verbose, warning};

use crate::clock;
use crate::shared::Shared;

/// The interval at which the waste is measured.
const MEASURE_EVERY: Duration = Duration::from_millis(500);
/// The longest pause after passes that gained little. Some waste lies between allocations that cannot move.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// The timer's handle on the thread that defragments.
#[derive(Debug, Default)]
pub(super) struct Defragmenter {
    thread: Option<JoinHandle<()>>,
}

impl Defragmenter {
    /// Starts the thread unless it runs. If that fails, the directive is turned off.
    pub(super) fn keep_running(&mut self, shared: &Arc<Shared>) {
        if self.thread.as_ref().is_some_and(|thread| !thread.is_finished()) {
            return;
        }
        let own = shared.clone();
        let work = move || match Mover::of_sparse() {
            Ok(mut mover) => run(&own, &mut mover),
            Err(why) => give_up(&own, &why),
        };
        let thread = thread::Builder::new().name("defrag".into()).spawn(work);
        self.thread =
            thread.inspect_err(|error| give_up(shared, &format!("no thread can be started: {error}"))).ok();
    }
}

fn give_up(shared: &Shared, why: &str) {
    warning!("Memory cannot be defragmented, so activedefrag is turned off: {why}");
    shared.lock().engine.settings.config.activedefrag = false;
}

/// The bytes in use, and the bytes that are unused between them.
fn measure() -> (usize, usize) {
    let figures = memory::allocator_figures().unwrap_or_default();
    (figures.allocated, figures.active.saturating_sub(figures.allocated))
}

fn wanted_effort(shared: &Shared, (allocated, wasted): (usize, usize)) -> Option<u32> {
    effort_percent(&shared.lock().engine.settings.config, allocated, wasted)
}

fn run(shared: &Shared, mover: &mut Mover) {
    let (mut pause, mut ended, mut left) = (Duration::ZERO, Instant::now(), 0);
    while shared.lock().engine.settings.config.activedefrag {
        let before @ (_, wasted) = measure();
        // New waste ends the pause.
        let may_begin = ended.elapsed() >= pause || wasted > 2 * left;
        if let Some(effort) = wanted_effort(shared, before).filter(|_| may_begin) {
            run_pass(shared, mover, effort);
            (ended, left) = (Instant::now(), measure().1);
            verbose!("Defragmentation has left {left} of {wasted} wasted bytes");
            let has_gained = left < wasted - wasted / 10;
            pause = if has_gained { Duration::ZERO } else { (2 * pause).clamp(MEASURE_EVERY, LONGEST_PAUSE) };
        }
        thread::sleep(MEASURE_EVERY);
    }
}

/// The time beyond `active-defrag-cycle-us` that still counts as a turn's work.
const OVERRUN_NS: u64 = 5_000_000;

fn run_pass(shared: &Shared, mover: &mut Mover, mut wanted: u32) {
    let (mut pass, mut measured) = (Pass::default(), Instant::now());
    loop {
        let (effort, worked_ns) = shared.background_turn(|core| {
            let start_ns = clock::monotonic_ns();
            let effort = core.engine.defrag_turn(&mut pass, mover, wanted);
            // A turn during which the process did not run must not cause a sleep of minutes.
            let most_ns = u64::from(core.engine.settings.config.active_defrag_cycle_us) * 1000 + OVERRUN_NS;
            (effort, clock::monotonic_ns().saturating_sub(start_ns).min(most_ns))
        });
        let Some(effort) = effort.map(u64::from) else { return };
        thread::sleep(Duration::from_nanos(worked_ns * (100 - effort) / effort));
        if measured.elapsed() >= MEASURE_EVERY {
            (wanted, measured) = (wanted_effort(shared, measure()).unwrap_or(0), Instant::now());
        }
    }
}
