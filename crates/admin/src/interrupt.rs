//! Ctrl-C and SIGTERM while a verb holds something of a deployment, such as its writes.
//!
//! Outside of a [`Careful`] section a signal ends the program at once, since every verb can be run again. Inside of one it
//! makes the next [`check`] fail. The verb then lifts what it holds as after any other error, and the program ends with
//! the section. A second signal always ends it at once.

use crate::{Error, Result};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, LazyLock};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::{flag, low_level};

static SIGNALS: LazyLock<Signals> = LazyLock::new(|| {
    let signals =
        Signals { ends_at_once: Arc::new(true.into()), pending: Arc::default(), is_told: false.into() };
    for signal in [SIGINT, SIGTERM] {
        // If a handler cannot be installed, the signal goes on ending the program at once.
        let _ = flag::register_conditional_default(signal, signals.ends_at_once.clone())
            .and_then(|_| flag::register(signal, signals.ends_at_once.clone()))
            .and_then(|_| flag::register_usize(signal, signals.pending.clone(), signal as usize));
    }
    signals
});

/// The number of careful sections that have begun and not ended.
static SECTIONS: AtomicUsize = AtomicUsize::new(0);

struct Signals {
    ends_at_once: Arc<AtomicBool>,
    /// The number of the signal that has come, or 0.
    pending: Arc<AtomicUsize>,
    /// A check has failed. Later ones pass, so that the verb can wait while it takes its steps back.
    is_told: AtomicBool,
}

/// A part of a verb that a signal must not cut short. It lasts until this is dropped.
pub struct Careful(());

impl Careful {
    /// Begins the section.
    pub fn begin() -> Careful {
        if SECTIONS.fetch_add(1, SeqCst) == 0 {
            SIGNALS.ends_at_once.store(false, SeqCst);
        }
        Careful(())
    }
}

impl Drop for Careful {
    fn drop(&mut self) {
        if SECTIONS.fetch_sub(1, SeqCst) == 1 {
            SIGNALS.ends_at_once.store(true, SeqCst);
            if let signal @ 1.. = SIGNALS.pending.load(SeqCst) {
                let _ = low_level::emulate_default_handler(signal as i32);
            }
        }
    }
}

/// Fails once after a signal has come in a careful section.
pub fn check() -> Result {
    let is_pending = SECTIONS.load(SeqCst) > 0 && SIGNALS.pending.load(SeqCst) != 0;
    if is_pending && !SIGNALS.is_told.swap(true, SeqCst) {
        Err(Error::refused("Interrupted."))
    } else {
        Ok(())
    }
}
