//! The live view in the terminal: events scroll, and the state stays at the bottom.
//!
//! On a terminal the state is redrawn in place. Elsewhere (a pipe, a log of a build), where nothing
//! can be erased, only the events are printed.

use std::io::IsTerminal;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// The terminal output, shared by all tasks that print.
#[derive(Debug)]
pub struct View {
    start: Instant,
    screen: Mutex<Screen>,
}

#[derive(Debug)]
struct Screen {
    terminal: bool,
    state: Vec<String>,
    drawn: usize,
}

impl Default for View {
    fn default() -> Self {
        View::new()
    }
}

impl View {
    /// Creates a view that prints to stdout.
    pub fn new() -> View {
        let terminal = std::io::stdout().is_terminal();
        let screen = Screen { terminal, state: Vec::new(), drawn: 0 };
        View { start: Instant::now(), screen: Mutex::new(screen) }
    }

    /// Prints a line that stays, with the seconds since the start before it.
    pub fn say(&self, line: &str) {
        self.say_at(Instant::now(), line);
    }

    /// Like `say`, for an event that happened at `at`.
    pub fn say_at(&self, at: Instant, line: &str) {
        let mut screen = self.screen();
        screen.erase();
        println!("{:5.1} s  {line}", (at - self.start).as_secs_f64());
        screen.draw();
    }

    /// Replaces the state display at the bottom of the terminal.
    pub fn show(&self, state: Vec<String>) {
        let mut screen = self.screen();
        screen.erase();
        screen.state = state;
        screen.draw();
    }

    /// Erases the state display, before the final lines.
    pub fn finish(&self) {
        let mut screen = self.screen();
        screen.erase();
        screen.state.clear();
    }

    fn screen(&self) -> MutexGuard<'_, Screen> {
        self.screen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Screen {
    fn erase(&mut self) {
        if self.drawn > 0 {
            // Move the cursor up to the first line of the state, then clear to the end of the screen.
            print!("\x1b[{}A\x1b[J", self.drawn);
            self.drawn = 0;
        }
    }

    fn draw(&mut self) {
        if self.terminal {
            for line in &self.state {
                println!("{line}");
            }
            self.drawn = self.state.len();
        }
    }
}
