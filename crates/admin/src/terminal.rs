//! The verbs' output and prompts.
//!
//! A pipe gets redis-cli's line for each slot or key. A terminal gets colours, and a progress bar in the place of those lines. With
//! `--json`, standard output carries one object and nothing else.

use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;

use console::{Style, Term};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle, WeakProgressBar};
use serde::Serialize;
use serde_json::{Map, Value};

use crate::link::Login;
use crate::{Error, Kind, Result, error};

/// The terminal on which a verb prints its output and prompts the user.
pub struct Terminal {
    json: bool,
    yes: Cell<bool>,
    detailed: bool,
    result: RefCell<Map<String, Value>>,
    bar: RefCell<WeakProgressBar>,
}

impl Terminal {
    /// Creates a terminal configured by the flags `--json`, `--yes` and `--verbose`.
    pub fn new(json: bool, yes: bool, verbose: bool) -> Terminal {
        Terminal {
            json,
            yes: yes.into(),
            detailed: verbose || !(json || io::stdout().is_terminal()),
            result: RefCell::default(),
            bar: RefCell::default(),
        }
    }

    /// Whether standard output is reserved for the JSON object of `--json`.
    pub fn is_json(&self) -> bool {
        self.json
    }

    /// Prints a line. Its first word chooses the colour.
    pub fn say(&self, line: impl Display) {
        self.say_on(self.json, line);
    }

    /// Prints a warning, which may quote a member.
    pub fn warn(&self, text: impl AsRef<str>) {
        self.say(format_args!("[WARNING] {}", printable(text.as_ref())));
    }

    fn say_on(&self, stderr: bool, line: impl Display) {
        let line = line.to_string();
        let style = if stderr { Style::new().for_stderr() } else { Style::new() };
        let style = match line.split(' ').next() {
            Some(">>>") => style.bold(),
            Some("[OK]") => style.green(),
            Some("***" | "[WARNING]") => style.yellow(),
            Some("[ERR]") => style.red(),
            _ => style,
        };
        self.write(stderr, &format!("{}\n", style.apply_to(line)));
    }

    /// Whether a line is printed for each slot and key.
    pub fn is_detailed(&self) -> bool {
        self.detailed
    }

    /// Prints a line about a single slot or key.
    pub fn detail(&self, line: impl Display) {
        if self.detailed {
            self.say(line);
        }
    }

    /// Prints text, and ignores errors: a failure to print must not stop a verb between two steps.
    fn write(&self, stderr: bool, text: &str) {
        let write = || {
            let out: &mut dyn Write = if stderr { &mut io::stderr() } else { &mut io::stdout() };
            let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
        };
        match self.bar.borrow().upgrade() {
            Some(bar) => bar.suspend(write),
            None => write(),
        }
    }

    /// Prompts for one answer. `flag` is the option that a script passes instead. Fails if the verb has lost its lease
    /// while the question was open.
    pub fn ask(&self, question: &str, flag: &str) -> Result<String> {
        let answer = self.read_line(question, flag)?;
        crate::tenure::check().map(|()| answer.trim().to_owned())
    }

    fn read_line(&self, question: &str, flag: &str) -> Result<String> {
        self.write(self.json, question);
        let answer = io::stdin().lines().next().and_then(io::Result::ok);
        if answer.is_none() || !io::stdin().is_terminal() {
            self.write(self.json, "\n");
        }
        answer.ok_or_else(|| error!("Standard input has no answer. In a script, pass {flag}."))
    }

    /// Fails unless the user answers `yes`.
    pub fn confirm(&self, question: &str) -> Result {
        match self.yes.get() || self.ask(question, "--yes")? == "yes" {
            true => Ok(()),
            false => Err(Error::refused("Aborting: the answer was not 'yes'.")),
        }
    }

    /// Answers all further questions for consent, since the user has agreed to a plan that includes their subjects.
    pub fn ask_no_more(&self) {
        self.yes.set(true);
    }

    /// The login that the flags describe. With `ask`, the user types the password.
    pub fn login(&self, user: Option<String>, password: Option<String>, ask: bool) -> Result<Login> {
        const QUESTION: &str = "Please input password: ";
        let password = if !ask {
            password
        } else if io::stdin().is_terminal() {
            let term = if io::stderr().is_terminal() { Term::stderr() } else { Term::stdout() };
            let typed = term.write_str(QUESTION).and_then(|()| term.read_secure_line());
            Some(typed.map_err(|error| format!("Cannot read the password: {error}"))?)
        } else {
            Some(self.read_line(QUESTION, "the password")?)
        };
        match (user, password) {
            (Some(user), None) => Err(error!("User {user} needs a password: see --help.")),
            (user, password) => Ok(Login { user, password }),
        }
    }

    /// Creates a progress bar on standard error that counts `unit`s. It vanishes when it is dropped.
    pub fn progress(&self, total: u64, unit: &str) -> ProgressBar {
        if self.detailed {
            return ProgressBar::hidden();
        }
        let template = format!("{{bar:30}} {{human_pos}}/{{human_len}} {unit}, {{eta}} left {{wide_msg}}");
        let style = ProgressStyle::with_template(&template).unwrap_or_else(|_| ProgressStyle::default_bar());
        let bar = ProgressBar::new(total).with_style(style).with_finish(ProgressFinish::AndClear);
        self.bar.replace(bar.downgrade());
        bar
    }

    /// Sets a field of the object that `--json` prints.
    pub fn record(&self, name: &str, value: impl Serialize) {
        self.result.borrow_mut().insert(name.to_owned(), serde_json::to_value(value).unwrap_or_default());
    }

    /// Moves the fields that were recorded since the last call to `groups.NAME`, with the outcome of that group's part.
    pub fn record_group(&self, name: &str, outcome: &Result) {
        let mut result = self.result.borrow_mut();
        let mut groups = result.remove("groups").unwrap_or_default();
        groups[name] = Value::Object(std::mem::take(&mut result));
        groups[name]["ok"] = outcome.is_ok().into();
        result.insert("groups".into(), groups);
    }

    /// Prints the error on standard error, and the JSON object of `--json`, if any. Returns the exit code.
    pub fn finish(self, result: Result) -> ExitCode {
        self.finish_on(true, result)
    }

    /// Like [`Terminal::finish`], but the error goes with the other text, where scripts for redis-cli look for it.
    pub fn finish_like_redis_cli(self, result: Result) -> ExitCode {
        let stderr = self.json;
        self.finish_on(stderr, result)
    }

    fn finish_on(self, stderr: bool, result: Result) -> ExitCode {
        self.record("ok", result.is_ok());
        if let Err(error) = &result {
            let text = joined(without_passwords(&error.to_string()).lines().map(printable), "\n");
            let mark = if matches!(error.kind(), Kind::No | Kind::Refused) { "***" } else { "[ERR]" };
            self.say_on(stderr, format_args!("{mark} {text}"));
            self.record("error", text);
        }
        if self.json
            && let Err(error) = writeln!(io::stdout(), "{:#}", Value::Object(self.result.take()))
            && error.kind() != io::ErrorKind::BrokenPipe
        {
            self.say(format_args!("[ERR] Cannot write to standard output: {error}"));
            return ExitCode::FAILURE;
        }
        result.map_or_else(|error| error.exit_code().into(), |()| ExitCode::SUCCESS)
    }
}

/// Makes a member's text safe for a terminal: control characters become their escapes.
pub fn printable(text: &(impl Display + ?Sized)) -> String {
    let text = text.to_string();
    let mut shown = String::with_capacity(text.len());
    text.chars().for_each(|c| if c.is_control() { shown.extend(c.escape_default()) } else { shown.push(c) });
    shown
}

/// Replaces the login of each URL in a text that repeats what the user has typed.
pub fn without_passwords(text: &str) -> String {
    let hide =
        |word: &str| match word.split_once("://").and_then(|(to, rest)| Some((to, rest.rsplit_once('@')?.1)))
        {
            Some((scheme, place)) => format!("{scheme}://…@{place}"),
            None => word.to_owned(),
        };
    text.split_inclusive(char::is_whitespace).map(hide).collect()
}

/// A word in the form in which it can be pasted into a shell.
pub fn shell_word(word: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:/=,+@".contains(&byte);
    if !word.is_empty() && word.bytes().all(is_plain) {
        return word.into();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Joins the items with `separator`.
pub fn joined(items: impl IntoIterator<Item = impl Display>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}
