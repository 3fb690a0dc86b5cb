//! When the event loop notifies systemd that it is alive, and of the Sentinel's status: often enough for the watchdog,
//! and at once when something happened that an operator should see.

use redoubt_wire::service::Service;

use crate::core::timers::Ms;

/// The schedule of watchdog notifications to systemd.
#[derive(Debug)]
pub(super) struct Watchdog {
    interval_ms: Option<Ms>,
    due: Ms,
}

impl Watchdog {
    /// A schedule with the interval that `service` asks for; it never fires if no service manager listens.
    pub(super) fn new(service: &Service, now: Ms) -> Self {
        let interval_ms = service.watchdog_interval().map(|watchdog| (watchdog.as_millis() as Ms).max(1));
        Watchdog { interval_ms, due: if interval_ms.is_some() { now } else { Ms::MAX } }
    }

    /// The time of the next notification.
    pub(super) fn due(&self) -> Ms {
        self.due
    }

    /// Makes the next notification due at the loop's next iteration.
    pub(super) fn hasten(&mut self, now: Ms) {
        self.due = self.due.min(if self.interval_ms.is_some() { now } else { Ms::MAX });
    }

    /// Whether a notification is to be sent now.
    pub(super) fn beats(&mut self, now: Ms) -> bool {
        match self.interval_ms {
            Some(interval) if self.due <= now => {
                self.due = now + interval;
                true
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use redoubt_wire::service::{LOADING, Supervision};

    use super::*;

    #[test]
    fn it_beats_in_time_and_when_hastened() {
        let mut watchdog = Watchdog { interval_ms: Some(100), due: 1_000 };
        assert!(watchdog.beats(1_000) && !watchdog.beats(1_099) && watchdog.beats(1_100));
        watchdog.hasten(1_150);
        assert_eq!(watchdog.due(), 1_150);
        assert!(watchdog.beats(1_150) && !watchdog.beats(1_200));
        assert_eq!(watchdog.due(), 1_250);
    }

    #[test]
    fn without_a_listener_it_never_wakes_the_loop() {
        let service = Service::start(Supervision::No, LOADING);
        assert_eq!(service.watchdog_interval(), None::<Duration>);
        let mut watchdog = Watchdog::new(&service, 1_000);
        watchdog.hasten(1_000);
        assert_eq!(watchdog.due(), Ms::MAX);
        assert!(!watchdog.beats(Ms::MAX));
    }
}
