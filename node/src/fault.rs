//! The handling of panics, which are bugs in this program.
//!
//! A panic in a client's task outside of the engine's lock ends that client's connection and nothing else. One under the lock
//! may leave half a change behind, and one in a task that the node cannot live without leaves a node that looks alive and
//! is not: both end the process, so that a replica or a restart takes over from data that are whole.

use std::panic::{set_hook, take_hook};
use std::process::abort;
use std::thread::{current, panicking};

use redoubt_wire::{log, warning};

/// Installs a hook that logs every panic of the process, with its source position.
pub fn log_panics() {
    let to_standard_error = take_hook();
    set_hook(Box::new(move |panic| {
        let thread = current();
        let (name, text) = (thread.name().unwrap_or("unnamed"), panic.to_string());
        warning!("A fault of this program in thread {name}, please report it: {}", text.escape_debug());
        // Standard error blocks too if it shares a pipe with a log that does.
        if log::flush() {
            to_standard_error(panic);
        }
    }));
}

/// A guard that ends the process if a panic unwinds through its scope.
#[derive(Debug)]
pub struct Vital {
    what: &'static str,
    /// The thread was already unwinding, as in a destructor that takes the lock: that panic did not start in this
    /// scope.
    unwinding: bool,
}

impl Vital {
    /// Guards the scope in which `what`, a noun for the log, does its work.
    #[inline]
    pub fn new(what: &'static str) -> Vital {
        Vital { what, unwinding: panicking() }
    }
}

impl Drop for Vital {
    #[inline]
    fn drop(&mut self) {
        if panicking() && !self.unwinding {
            end(self.what);
        }
    }
}

#[cold]
fn end(what: &str) -> ! {
    warning!(
        "The process ends: after a fault in {what} it can vouch neither for its data nor for its service. Start it again."
    );
    abort();
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;

    use super::*;

    /// The environment variable that is set in the child process that is to crash.
    const CHILD: &str = "REDOUBT_TEST_FAULT";

    #[test]
    fn a_panic_in_a_vital_scope_ends_the_process_and_others_do_not() {
        if std::env::var_os(CHILD).is_some() {
            let survived = std::thread::spawn(|| panic!("of a client")).join();
            assert!(survived.is_err());
            println!("goes on");
            let _ = std::thread::spawn(|| {
                let _vital = Vital::new("a test");
                panic!("under the lock");
            })
            .join();
            println!("survived");
            return;
        }
        let (_, module) = module_path!().split_once("::").expect("the crate's name comes first");
        let name = &format!("{module}::a_panic_in_a_vital_scope_ends_the_process_and_others_do_not");
        let program = std::env::current_exe().expect("a test has a program");
        let ended = Command::new(program).args(["--exact", name, "--nocapture"]).env(CHILD, "1").output();
        let ended = ended.expect("the program starts again");
        let said = String::from_utf8_lossy(&ended.stdout);
        assert_eq!(ended.status.signal(), Some(nix::libc::SIGABRT), "{said}");
        assert!(said.contains("goes on") && !said.contains("survived"), "{said}");
    }
}
