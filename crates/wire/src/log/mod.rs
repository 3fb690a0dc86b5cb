//! Log lines of all programs: `tracing` events, written in Redis's line format
//! (`pid:role date level message`) so that log tooling for Redis works, or as JSON.
//!
//! Redis's four levels are events of these: debug is TRACE, verbose DEBUG, notice INFO, and
//! warning WARN (or ERROR). [`debug!`], [`verbose!`], [`notice!`] and [`warning!`] name them as
//! Redis does; events of libraries come out the same way. A message that is not to be written
//! costs one atomic load.
//!
//! The file is opened by name for each line, as Redis does, so that moving it away is all
//! that log rotation needs. A line that cannot be written is lost: the server goes on.
//!
//! Before a program serves it calls [`start_writer`], and from then on a log that blocks stops nobody (`queue.rs`).

mod queue;
pub mod syslog;

use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use jiff::ZonedDateTime;
use queue::{Queue, Sink};
#[doc(hidden)]
pub use tracing as __tracing;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

pub use crate::{debug, notice, verbose, warning};

/// Logs at debug level: a lot, for development and testing.
#[macro_export]
macro_rules! debug {
    ($($message:tt)+) => { $crate::log::__tracing::trace!($($message)+) };
}

/// Logs at verbose level: much that is rarely useful.
#[macro_export]
macro_rules! verbose {
    ($($message:tt)+) => { $crate::log::__tracing::debug!($($message)+) };
}

/// Logs at notice level: messages wanted in production.
#[macro_export]
macro_rules! notice {
    ($($message:tt)+) => { $crate::log::__tracing::info!($($message)+) };
}

/// Logs at warning level: problems that an operator must know of.
#[macro_export]
macro_rules! warning {
    ($($message:tt)+) => { $crate::log::__tracing::warn!($($message)+) };
}

/// The `loglevel` directive: messages of this level and above it are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Level {
    /// All messages are logged.
    Debug,
    /// Much detail that is rarely useful is logged.
    Verbose,
    /// The messages wanted in production are logged.
    Notice,
    /// Only important messages are logged.
    Warning,
    /// Nothing is logged.
    Nothing,
}

impl Level {
    /// All levels, in order of severity.
    pub const ALL: [Level; 5] = [Level::Debug, Level::Verbose, Level::Notice, Level::Warning, Level::Nothing];

    /// The name in the `loglevel` directive.
    pub fn name(self) -> &'static str {
        match self {
            Level::Debug => "debug",
            Level::Verbose => "verbose",
            Level::Notice => "notice",
            Level::Warning => "warning",
            Level::Nothing => "nothing",
        }
    }

    /// The log level with this name, in any case.
    pub fn from_name(name: &[u8]) -> Option<Level> {
        Level::ALL.into_iter().find(|level| level.name().as_bytes().eq_ignore_ascii_case(name))
    }

    /// The character that stands for the level in a line.
    fn sign(self) -> char {
        match self {
            Level::Debug => '.',
            Level::Verbose => '-',
            Level::Notice => '*',
            Level::Warning | Level::Nothing => '#',
        }
    }

    fn of(metadata: &Metadata<'_>) -> Level {
        match *metadata.level() {
            tracing::Level::TRACE => Level::Debug,
            tracing::Level::DEBUG => Level::Verbose,
            tracing::Level::INFO => Level::Notice,
            tracing::Level::WARN | tracing::Level::ERROR => Level::Warning,
        }
    }

    fn as_filter(self) -> LevelFilter {
        match self {
            Level::Debug => LevelFilter::TRACE,
            Level::Verbose => LevelFilter::DEBUG,
            Level::Notice => LevelFilter::INFO,
            Level::Warning => LevelFilter::WARN,
            Level::Nothing => LevelFilter::OFF,
        }
    }
}

/// The role of the process, shown by the character after its id in each line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Role {
    /// The process is a master.
    Master = b'M',
    /// The process is a replica.
    Replica = b'S',
    /// The process is a Sentinel.
    Sentinel = b'X',
    /// A process that saves or works on behalf of another.
    Child = b'C',
    /// An agent that holds virtual IP addresses. Redis has none.
    Agent = b'V',
    /// A proxy beside an application. Redis has none.
    Proxy = b'P',
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// Redis's own line format.
    #[default]
    Redis,
    /// One JSON object a line, with `time`, `pid`, `role`, `level`, `message` and the event's fields.
    Json,
}

/// The logging configuration: destination, level and format.
#[derive(Clone, Debug)]
pub struct Config {
    /// The initial log level; [`set_level`] changes it.
    pub level: Level,
    /// The initial role of the process; [`set_role`] changes it.
    pub role: Role,
    /// The format of log lines.
    pub format: Format,
    /// The file to append to; standard output where there is none.
    pub file: Option<PathBuf>,
    /// The system's logger, which then gets the messages too.
    pub syslog: Option<syslog::Config>,
}

/// The reason why logging cannot start.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    /// The log file cannot be opened for appending.
    #[error("Can't open the log file: {}", crate::directives::os_text(.0))]
    File(#[from] io::Error),
    /// Logging was started before in this process.
    #[error("logging was started before")]
    Twice,
}

static LEVEL: AtomicU8 = AtomicU8::new(Level::Notice as u8);
static IS_JSON: AtomicBool = AtomicBool::new(false);
static ROLE: AtomicU8 = AtomicU8::new(Role::Master as u8);
static DESTINATION: OnceLock<Destination> = OnceLock::new();
static QUEUE: OnceLock<Queue> = OnceLock::new();

/// The longest time that a process which ends waits for its last lines.
const LAST_LINES: Duration = Duration::from_secs(1);

/// Starts to log, for the whole process and for good.
///
/// # Errors
/// A log file that cannot be opened, or a second call.
pub fn init(config: Config) -> Result<(), InitError> {
    if let Some(file) = &config.file {
        open(file)?;
    }
    set_role(config.role);
    set_format(config.format);
    LEVEL.store(config.level as u8, Ordering::Relaxed);
    let destination = DESTINATION.get_or_init(|| Destination(config.file)).clone();
    let syslog = config.syslog.map(syslog::Syslog::new);
    let output = Output { format, destination, syslog };
    let subscriber = tracing_subscriber::registry().with(output);
    tracing::subscriber::set_global_default(subscriber).map_err(|_| InitError::Twice)
}

/// Has a thread of its own write the lines from now on. To be called after a fork, which no thread survives, and after
/// the process has given up the rights that a thread would inherit.
pub fn start_writer() -> Writer {
    match DESTINATION.get().cloned().map(Queue::start) {
        Some(Ok(queue)) => drop(QUEUE.set(queue)),
        Some(Err(error)) => {
            warning!("Can't start the thread of the log: {error}. A log that blocks stops this program.")
        }
        None => {}
    }
    Writer(())
}

/// Calls [`flush`] when it is dropped, so it should live until the program ends.
#[derive(Debug)]
#[must_use]
pub struct Writer(());

impl Drop for Writer {
    fn drop(&mut self) {
        flush();
    }
}

/// Waits until all lines so far are written, for a second at most, and returns whether they are. A signal handler may
/// call it.
pub fn flush() -> bool {
    QUEUE.get().is_none_or(|queue| queue.flush(LAST_LINES))
}

/// Ends the process with `code`, after a [`flush`].
pub fn exit(code: i32) -> ! {
    flush();
    std::process::exit(code)
}

/// The number of lines that were dropped because the log did not take them in time.
pub fn dropped_lines() -> u64 {
    QUEUE.get().map_or(0, Queue::dropped)
}

/// Whether the log's warnings go to the same destination as standard error: one terminal, say. A warning printed there
/// as well would appear twice.
pub fn reaches_stderr() -> bool {
    let (stdout, stderr) = (io::stdout(), io::stderr());
    let is_written = matches!(DESTINATION.get(), Some(Destination(None))) && level() <= Level::Warning;
    is_written && are_same(stdout.as_fd(), stderr.as_fd())
}

/// Whether two descriptors lead to one terminal, pipe or file.
fn are_same(one: BorrowedFd<'_>, other: BorrowedFd<'_>) -> bool {
    let place = |fd: BorrowedFd<'_>| {
        let found = File::from(fd.try_clone_to_owned().ok()?).metadata().ok()?;
        Some((found.dev(), found.ino()))
    };
    place(one).is_some_and(|it| place(other) == Some(it))
}

/// Changes the log level from now on.
pub fn set_level(level: Level) {
    LEVEL.store(level as u8, Ordering::Relaxed);
    // Each `tracing` call site caches whether it is enabled, so rebuild that cache.
    tracing::callsite::rebuild_interest_cache();
}

/// Changes the format of the lines that follow.
pub fn set_format(format: Format) {
    IS_JSON.store(matches!(format, Format::Json), Ordering::Relaxed);
}

fn format() -> Format {
    if IS_JSON.load(Ordering::Relaxed) { Format::Json } else { Format::Redis }
}

/// The current log level.
pub fn level() -> Level {
    Level::ALL[usize::from(LEVEL.load(Ordering::Relaxed))]
}

/// A line that a state machine wants in the log. Its driver writes it, since the machine does no I/O.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    /// The line's log level.
    pub level: Level,
    /// The text, by which tools recognise the line.
    pub text: String,
}

impl LogLine {
    /// Writes the line to the log.
    pub fn write(&self) {
        write(self.level, &self.text);
    }
}

/// Logs `text` at a level that is known only at run time.
pub fn write(level: Level, text: &str) {
    match level {
        Level::Debug => debug!("{text}"),
        Level::Verbose => verbose!("{text}"),
        Level::Notice => notice!("{text}"),
        Level::Warning | Level::Nothing => warning!("{text}"),
    }
}

/// Changes the role that log lines show.
pub fn set_role(role: Role) {
    ROLE.store(role as u8, Ordering::Relaxed);
}

/// Writes each event as a line.
struct Output {
    format: fn() -> Format,
    destination: Destination,
    syslog: Option<syslog::Syslog>,
}

impl<S: Subscriber> Layer<S> for Output {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if metadata.is_event() && Level::of(metadata) >= level() {
            Interest::always()
        } else {
            Interest::never()
        }
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        metadata.is_event() && Level::of(metadata) >= level()
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(level().as_filter())
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut content = Content::default();
        event.record(&mut content);
        let level = Level::of(event.metadata());
        if let Some(syslog) = &self.syslog {
            syslog.send(level, &content.text());
        }
        let line = content.line((self.format)(), level);
        match QUEUE.get() {
            Some(queue) => queue.push(line),
            None => drop(self.destination.append(&line)),
        }
    }
}

/// The log file, or standard output.
#[derive(Clone, Debug)]
struct Destination(Option<PathBuf>);

impl Sink for Destination {
    fn write(&mut self, line: &str) {
        // A log that cannot be written must not stop the program.
        drop(self.append(line));
    }

    fn note_dropped(&mut self, count: u64) {
        let message = format!(
            "{count} lines are missing from this log, which did not take them in time. Check its disk, or the program that reads it."
        );
        self.write(&Content { message, fields: Vec::new() }.line(format(), Level::Warning));
    }
}

impl Destination {
    /// Writes a line in one piece, so that those of other threads and processes stay whole.
    fn append(&self, line: &str) -> io::Result<()> {
        match &self.0 {
            Some(file) => open(file)?.write_all(line.as_bytes()),
            None => {
                let mut stdout = io::stdout().lock();
                stdout.write_all(line.as_bytes())?;
                stdout.flush()
            }
        }
    }
}

fn open(file: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).open(file)
}

/// The content of an event: its message and its other fields.
#[derive(Default)]
struct Content {
    message: String,
    fields: Vec<(&'static str, String)>,
}

impl Content {
    fn line(&self, format: Format, level: Level) -> String {
        match format {
            Format::Redis => self.redis_line(level),
            Format::Json => self.json_line(level),
        }
    }

    /// `pid:role dd Mon yyyy hh:mm:ss.mmm level message`, in local time. Control characters of the
    /// message, part of which may come from a peer, are escaped, so that one event is one line.
    fn redis_line(&self, level: Level) -> String {
        let role = char::from(ROLE.load(Ordering::Relaxed));
        let time = ZonedDateTime::now().strftime("%d %b %Y %H:%M:%S%.3f");
        format!("{}:{role} {time} {} {}\n", std::process::id(), level.sign(), self.text())
    }

    /// The event's message and fields, as text.
    fn text(&self) -> String {
        let mut text = String::with_capacity(self.message.len());
        push_printable(&mut text, &self.message);
        for (name, value) in &self.fields {
            text.extend([" ", *name, "="]);
            push_printable(&mut text, value);
        }
        text
    }

    fn json_line(&self, level: Level) -> String {
        let role = char::from(ROLE.load(Ordering::Relaxed));
        let mut object = serde_json::Map::new();
        // Insert the event's own fields first, so that none of them can replace a standard one.
        object.extend(self.fields.iter().map(|(name, value)| (name.to_string(), value.as_str().into())));
        object.insert("time".into(), ZonedDateTime::now().strftime("%FT%T%.3f%:z").to_string().into());
        object.insert("pid".into(), std::process::id().into());
        object.insert("role".into(), role.to_string().into());
        object.insert("level".into(), level.name().into());
        object.insert("message".into(), self.message.as_str().into());
        format!("{}\n", serde_json::Value::Object(object))
    }
}

fn push_printable(line: &mut String, text: &str) {
    for character in text.chars() {
        if character.is_control() && character != '\t' {
            line.extend(character.escape_default());
        } else {
            line.push(character);
        }
    }
}

impl Visit for Content {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = format!("{value:?}");
        if field.name() == "message" { self.message = text } else { self.fields.push((field.name(), text)) }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// The level and role are global to the process, so a single test covers all that depends on them.
    #[test]
    fn lines_levels_roles_and_rotation() {
        let directory = tempfile::tempdir().unwrap();
        let (file, moved) = (directory.path().join("redis.log"), directory.path().join("redis.log.1"));
        let output =
            Output { format: || Format::Redis, destination: Destination(Some(file.clone())), syslog: None };
        let json =
            Output { format: || Format::Json, destination: Destination(Some(file.clone())), syslog: None };
        let lines = |path: &Path| -> Vec<String> {
            fs::read_to_string(path).unwrap_or_default().lines().map(String::from).collect()
        };

        tracing::subscriber::with_default(tracing_subscriber::registry().with(output), || {
            debug!("unseen");
            verbose!("unseen");
            notice!("Ready to accept {}", "connections");
            set_role(Role::Replica);
            warning!(code = 7, "peer said 'a\nb'");
            fs::rename(&file, &moved).unwrap();
            set_level(Level::Debug);
            assert_eq!(level(), Level::Debug);
            debug!("one");
            verbose!("two");
            set_level(Level::Nothing);
            warning!("unseen");
            set_level(Level::Notice);
        });
        let rotated = lines(&moved);
        assert_eq!(rotated.len(), 2);
        assert_is_line(&rotated[0], "M", "* Ready to accept connections");
        assert_is_line(&rotated[1], "S", "# peer said 'a\\nb' code=7");
        let fresh = lines(&file);
        assert_eq!(fresh.len(), 2);
        assert_is_line(&fresh[0], "S", ". one");
        assert_is_line(&fresh[1], "S", "- two");

        fs::remove_file(&file).unwrap();
        set_role(Role::Sentinel);
        tracing::subscriber::with_default(tracing_subscriber::registry().with(json), || {
            notice!(level = "mine", epoch = 3, "a \"b\"\n");
        });
        let object: serde_json::Value = serde_json::from_str(&lines(&file)[0]).unwrap();
        assert_eq!(object["message"], "a \"b\"\n");
        assert_eq!(object["level"], "notice");
        assert_eq!(object["role"], "X");
        assert_eq!(object["epoch"], "3");
        assert_eq!(object["pid"], std::process::id());
    }

    /// Asserts the form `pid:role 22 Nov 2026 04:46:36.123 message`.
    fn assert_is_line(line: &str, role: &str, message: &str) {
        let (header, rest) = line.split_at(line.match_indices(' ').nth(4).unwrap().0);
        assert_eq!(&rest[1..], message);
        let (process, time) = header.split_once(' ').unwrap();
        assert_eq!(process, format!("{}:{role}", std::process::id()));
        let parsed = jiff::civil::DateTime::strptime("%d %b %Y %H:%M:%S%.3f", time).unwrap();
        assert!(ZonedDateTime::now().datetime().duration_since(parsed).as_secs().abs() < 86_400);
        assert_eq!(time.len(), "22 Nov 2026 04:46:36.123".len());
    }

    #[test]
    fn level_names() {
        for level in Level::ALL {
            assert_eq!(Level::from_name(level.name().to_uppercase().as_bytes()), Some(level));
        }
        assert_eq!(Level::from_name(b"loud"), None);
    }

    #[test]
    fn a_log_file_that_cannot_be_opened_is_an_error() {
        let file = Some(PathBuf::from("/nonexistent/redis.log"));
        let (level, role, format) = (Level::Notice, Role::Master, Format::Redis);
        let config = Config { level, role, format, file, syslog: None };
        let error = init(config).unwrap_err().to_string();
        assert_eq!(error, "Can't open the log file: No such file or directory");
    }
}
