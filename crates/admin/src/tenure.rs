//! Whether this process still holds the lease that it has taken. Prompts and long loops ask here.

use std::sync::Weak;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::{Kind, Result};

/// The time without a renewal after which a lease is over.
pub const LIFETIME: Duration = Duration::from_secs(30);
/// The tenure of this process's lease, while it has one.
pub static HELD: Mutex<Weak<Mutex<Tenure>>> = Mutex::new(Weak::new());

/// Fails if this process has taken a lease, and another verb may have begun since. Verbs call it between their steps.
pub fn check() -> Result {
    if HELD.lock().upgrade().is_some_and(|tenure| tenure.lock().is_over(Instant::now())) {
        return Err(
            "This command has stalled or was cut off, so another may have run meanwhile. Run it again."
                .into(),
        );
    }
    Ok(())
}

/// The holder's knowledge of whether its lease still holds.
pub struct Tenure {
    pub renewed_at: Instant,
    pub is_lost: bool,
    /// Only a rival ends the lease, and no gap does. A move reads its position anew after each gap.
    pub outlasts_gaps: bool,
}

impl Tenure {
    pub fn has_lapsed(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.renewed_at) >= LIFETIME
    }

    pub fn is_over(&self, now: Instant) -> bool {
        self.is_lost || self.has_lapsed(now) && !self.outlasts_gaps
    }

    /// Takes the keepers' answers to a renewal that began at `start`, each with the rival that it has shown.
    pub fn note(&mut self, start: Instant, now: Instant, answers: &[Result<Option<String>>]) {
        self.is_lost = self.is_over(now) || answers.iter().any(|answer| matches!(answer, Ok(Some(_))));
        // The verb itself may have stopped its keepers.
        let is_stopped =
            |answer: &Result<_>| answer.as_ref().is_err_and(|why| *why.kind() == Kind::NotListening);
        let are_stopped = !answers.is_empty() && answers.iter().all(is_stopped);
        if are_stopped || answers.iter().any(Result::is_ok) {
            self.renewed_at = start;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Error, error};

    #[test]
    fn a_lease_that_all_keepers_have_refused_ends() {
        let start = Instant::now();
        let mut tenure = Tenure { renewed_at: start, is_lost: false, outlasts_gaps: false };
        tenure.note(start + LIFETIME / 2, start + LIFETIME / 2, &[]);
        assert!(tenure.is_over(start + LIFETIME));
    }

    #[test]
    fn a_lease_ends_while_no_keeper_is_in_reach_and_that_of_a_move_only_by_a_rival() {
        let (silent, stopped) = (error!("No route."), Error::new(Kind::NotListening, ""));
        for (outlasts_gaps, answer, is_over) in [
            (false, Ok(None), false),
            (false, Err(stopped), false),
            (false, Err(silent.clone()), true),
            (true, Err(silent), false),
            (true, Ok(Some("rival".into())), true),
        ] {
            let mut now = Instant::now();
            let mut tenure = Tenure { renewed_at: now, is_lost: false, outlasts_gaps };
            for answer in [answer.clone(), answer, Ok(None)] {
                now += LIFETIME / 2;
                tenure.note(now, now, &[answer]);
            }
            assert_eq!(tenure.is_over(now), is_over);
        }
    }
}
