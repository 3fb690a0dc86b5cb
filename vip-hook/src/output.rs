//! Printing that survives a reader that closes the pipe, as `head` does.
//!
//! The standard library's `println!` and `eprintln!` panic when they cannot write. The macros here have the same names
//! and replace them in the whole crate, so nobody has to remember the difference. The first failure ends the output.
//! The program asks [`outcome`] at its end whether something was lost that somebody wanted to read; one that runs for
//! long waits for [`ended`] and shuts down cleanly.

use std::fmt::Arguments;
use std::io::{self, ErrorKind, Write};
use std::sync::OnceLock;

use tokio::sync::Notify;

/// The first failure to write to standard output.
static FAILURE: OnceLock<io::Error> = OnceLock::new();
static ENDED: Notify = Notify::const_new();

/// Prints to standard output, unless that has failed before.
pub fn print(text: Arguments<'_>) {
    if FAILURE.get().is_some() {
        return;
    }
    let mut out = io::stdout().lock();
    if let Err(error) = out.write_fmt(text).and_then(|()| out.flush()) {
        // Keep only the first write failure.
        let _ = FAILURE.set(error);
        ENDED.notify_one();
    }
}

/// Prints to standard error. There is no place left to report a failure to.
pub fn print_error(text: Arguments<'_>) {
    let _ = io::stderr().lock().write_fmt(text);
}

/// Waits until a write to standard output has failed.
pub async fn ended() {
    ENDED.notified().await;
}

/// Checks that no output was lost, except to a reader that closed the pipe.
///
/// # Errors
/// Returns a whole sentence about a write failure such as a full disk. A closed pipe is not a failure.
pub fn outcome() -> Result<(), String> {
    match FAILURE.get() {
        Some(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(format!("cannot write to standard output: {error}"))
        }
        _ => Ok(()),
    }
}

/// Like the standard library's `print!`, but by way of [`print`](crate::output::print).
#[macro_export]
macro_rules! print {
    ($($text:tt)*) => { $crate::output::print(::std::format_args!($($text)*)) };
}

/// Like the standard library's `println!`, but by way of [`print`](crate::output::print).
#[macro_export]
macro_rules! println {
    () => { $crate::output::print(::std::format_args!("\n")) };
    ($($text:tt)*) => { $crate::output::print(::std::format_args!("{}\n", ::std::format_args!($($text)*))) };
}

/// Like the standard library's `eprint!`, but by way of [`print_error`](crate::output::print_error).
#[macro_export]
macro_rules! eprint {
    ($($text:tt)*) => { $crate::output::print_error(::std::format_args!($($text)*)) };
}

/// Like the standard library's `eprintln!`, but by way of [`print_error`](crate::output::print_error).
#[macro_export]
macro_rules! eprintln {
    () => { $crate::output::print_error(::std::format_args!("\n")) };
    ($($text:tt)*) => { $crate::output::print_error(::std::format_args!("{}\n", ::std::format_args!($($text)*))) };
}
