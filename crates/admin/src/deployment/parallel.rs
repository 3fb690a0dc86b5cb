//! Questions to many members at once, so that members that hang cost one timeout together.

use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

/// Jobs that each run on a thread of their own.
///
/// The wait ends when no job has started or ended for a while. So a large deployment on a slow machine is waited for as
/// long as it answers. A job that is given up ends by its socket's timeouts.
pub(super) struct Jobs<T> {
    sender: Sender<T>,
    results: Receiver<T>,
    running: usize,
    silence: Duration,
    deadline: Instant,
}

impl<T: Send + 'static> Jobs<T> {
    pub fn new(silence: Duration) -> Jobs<T> {
        let (sender, results) = mpsc::channel();
        Jobs { sender, results, running: 0, silence, deadline: Instant::now() }
    }

    pub fn start(&mut self, job: impl FnOnce() -> T + Send + 'static) -> crate::Result {
        let sender = self.sender.clone();
        // Nobody receives the result of a job that was given up.
        let thread = std::thread::Builder::new().spawn(move || drop(sender.send(job())));
        thread
            .map_err(|error| format!("Cannot start a thread for each member: {error}. See `ulimit -u`."))?;
        self.running += 1;
        self.allow(self.silence);
        Ok(())
    }

    /// Keeps the wait from ending within `time`.
    pub fn allow(&mut self, time: Duration) {
        self.deadline = self.deadline.max(Instant::now() + time);
    }

    /// The next result, or `None` if all jobs have ended or the rest are silent.
    pub fn next(&mut self) -> Option<T> {
        self.next_within(Duration::MAX)
    }

    /// Like [`Jobs::next`], but waits for `limit` at most.
    pub fn next_within(&mut self, limit: Duration) -> Option<T> {
        let left = self.deadline.saturating_duration_since(Instant::now()).min(limit);
        let result = (self.running > 0).then(|| self.results.recv_timeout(left).ok())??;
        self.running -= 1;
        self.allow(self.silence);
        Some(result)
    }

    pub fn is_idle(&self) -> bool {
        self.running == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_that_hangs_does_not_hold_up_the_others() {
        let (release, released) = mpsc::channel::<()>();
        let mut jobs = Jobs::new(Duration::from_secs(600));
        jobs.start(move || released.recv().map_or("hung", |()| "never")).unwrap();
        jobs.start(|| "answered").unwrap();
        assert_eq!(jobs.next(), Some("answered"));
        assert_eq!((jobs.next_within(Duration::ZERO), jobs.is_idle()), (None, false));
        drop(release);
        assert_eq!((jobs.next(), jobs.next()), (Some("hung"), None));
    }
}
