//! The kinds of values that options take, and the errors for a wrong one. Redis words those differently in a file and in a
//! command, and scripts match both.

use redoubt_insync::SilentHost;
use redoubt_wire::log::Level;
use redoubt_wire::resp::number::parse_integer;

use crate::core::config::yes_no;
use crate::core::timers::Ms;

/// The minimum length of `trust-secret`. Anybody may send a challenge, and then try guesses against the answer.
const MIN_SECRET_LEN: usize = 32;

/// The kind of an option's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    /// `yes` or `no`.
    Flag,
    /// Milliseconds above 0.
    Timeout,
    /// Milliseconds, or 0 for none.
    OptionalTimeout,
    /// The same, or `auto`.
    TimeoutOrAuto,
    /// The limit for a silent host, or 0 for none.
    Silence,
    /// Seconds since 1970.
    Moment,
    /// A number. Only a file may have 0.
    Count,
    /// A port, or 0 for none.
    Port,
    /// Any text, or an empty one for none.
    Text,
    /// A text that is too long to be guessed, or an empty one for none.
    LongSecret,
    /// The path of a program, with its title in errors.
    Script(&'static str),
    /// A level of the log.
    LogLevel,
}

/// The reason why a command refuses a value.
#[derive(Debug)]
pub enum Refused {
    /// This value does not fit the option.
    Value(String),
    /// A specific error text.
    Text(String),
}

impl Syntax {
    /// Checks the value of `option` in a file.
    pub(super) fn check_line(
        self,
        option: &str,
        word: &str,
        executable: fn(&str) -> bool,
    ) -> Result<(), String> {
        match self {
            Syntax::Flag if yes_no(word).is_none() => {
                let plural = if option == "deny-scripts-reconfig" { "s" } else { "" };
                Err(format!("Please specify yes or no for the {option} option{plural}."))
            }
            Syntax::Timeout => milliseconds(word).map(drop),
            Syntax::TimeoutOrAuto if is_auto(word) => Ok(()),
            Syntax::OptionalTimeout | Syntax::TimeoutOrAuto if word.parse::<Ms>().is_err() => {
                Err("negative time parameter.".into())
            }
            Syntax::Silence => {
                SilentHost::parse_limit(word.as_bytes()).map(drop).map_err(|why| format!("{option}: {why}"))
            }
            Syntax::Moment => unix_seconds(word).map(drop),
            Syntax::Count => number(word).map(drop),
            Syntax::Port => port(word).map(drop),
            Syntax::LongSecret if (1..MIN_SECRET_LEN).contains(&word.len()) => Err(format!(
                "{option} needs {MIN_SECRET_LEN} characters or more. ACL GENPASS makes a good one."
            )),
            Syntax::Script(title) if !executable(word) => {
                Err(format!("{title} seems non existing or non executable."))
            }
            _ => Ok(()),
        }
    }

    /// Checks the value of `option` in SENTINEL SET or SENTINEL CONFIG SET.
    pub fn check_argument(
        self,
        option: &str,
        word: &str,
        executable: fn(&str) -> bool,
    ) -> Result<(), Refused> {
        let is_within =
            |least, most| parse_integer(word.as_bytes()).is_some_and(|n| (least..=most).contains(&n));
        let as_in_a_file = || self.check_line(option, word, executable);
        let fits = match self {
            Syntax::Flag => yes_no(word).is_some(),
            Syntax::Timeout | Syntax::Count => is_within(1, i64::MAX),
            Syntax::OptionalTimeout => is_within(0, i64::MAX),
            Syntax::TimeoutOrAuto => is_auto(word) || is_within(0, i64::MAX),
            Syntax::Port => is_within(0, u16::MAX.into()),
            Syntax::LogLevel => Level::from_name(word.as_bytes()).is_some(),
            Syntax::Script(_) if word.is_empty() => true,
            Syntax::Script(_) => {
                return as_in_a_file().map_err(|why| Refused::Text(why.trim_end_matches('.').into()));
            }
            Syntax::Text | Syntax::Silence | Syntax::Moment | Syntax::LongSecret => {
                return as_in_a_file().map_err(Refused::Text);
            }
        };
        if fits { Ok(()) } else { Err(Refused::Value(word.into())) }
    }
}

/// The type of a field whose value is one word.
pub(super) trait Word {
    /// The value of a word that its [`Syntax`] has accepted.
    fn read(word: &str) -> Self;
    fn show(&self) -> String;
}

macro_rules! words {
    ($($type:ty: |$word:ident| $read:expr, |$value:ident| $show:expr;)+) => {$(
        impl Word for $type {
            fn read($word: &str) -> Self {
                $read
            }

            fn show(&self) -> String {
                let $value = self;
                $show
            }
        }
    )+};
}

words! {
    bool: |word| yes_no(word) == Some(true), |is_on| if *is_on { "yes" } else { "no" }.into();
    u64: |word| word.parse().unwrap_or(u64::MAX), |number| number.to_string();
    u32: |word| word.parse().unwrap_or(u32::MAX), |number| number.to_string();
    Option<u64>: |word| word.parse().ok(), |ms| ms.map_or("auto".into(), |ms| ms.to_string());
    Option<u16>: |word| word.parse().ok().filter(|port| *port != 0), |port| port.unwrap_or(0).to_string();
    Option<String>: |word| (!word.is_empty()).then(|| word.into()), |text| text.clone().unwrap_or_default();
    String: |keyword| keyword.to_ascii_lowercase(), |keyword| keyword.clone();
}

fn is_auto(word: &str) -> bool {
    word.eq_ignore_ascii_case("auto")
}

pub(super) fn number(word: &str) -> Result<u64, String> {
    word.parse().map_err(|_| format!("'{word}' is not a number of 0 or more."))
}

pub(super) fn port(word: &str) -> Result<u16, String> {
    word.parse().map_err(|_| "Invalid port number.".into())
}

/// Parses a positive time in milliseconds.
///
/// # Errors
/// Fails with Redis's error text, and a hint on what to write instead.
fn milliseconds(word: &str) -> Result<Ms, String> {
    let why = "negative or zero time parameter.";
    match word.parse::<Ms>() {
        Ok(0) => Err(why.into()),
        Ok(ms) => Ok(ms),
        Err(_) => Err(match with_unit(word) {
            Some(ms) => format!("{why}\nTimes are numbers of milliseconds: write {ms} instead of '{word}'."),
            None => format!("{why}\nTimes are numbers of milliseconds above 0, and '{word}' is none."),
        }),
    }
}

/// Reads a time of day. The range ends in 2106, so that a time in milliseconds is not taken for one in seconds.
///
/// # Errors
/// The word is no such time.
fn unix_seconds(word: &str) -> Result<u32, String> {
    word.parse()
        .map_err(|_| format!("'{word}' is not a time in seconds since 1970, such as `date +%s` prints."))
}

/// Converts a time with a unit, such as `5s`, `1.5 min` or `500ms`, to milliseconds.
fn with_unit(word: &str) -> Option<Ms> {
    let unit_at = word.find(|c: char| c.is_alphabetic())?;
    let (number, unit) = word.split_at(unit_at);
    let factor = match unit.to_ascii_lowercase().as_str() {
        "ms" | "msec" => 1.0,
        "s" | "sec" | "secs" | "second" | "seconds" => 1_000.0,
        "m" | "min" | "mins" | "minute" | "minutes" => 60_000.0,
        "h" | "hour" | "hours" => 3_600_000.0,
        _ => return None,
    };
    let ms = number.trim().parse::<f64>().ok()? * factor;
    (1.0..1e12).contains(&ms).then_some(ms as Ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_with_a_unit_is_told_in_milliseconds() {
        for (word, told) in [
            ("5s", "write 5000 instead of '5s'"),
            ("1.5min", "write 90000 instead"),
            ("500ms", "write 500 instead"),
            ("soon", "'soon' is none"),
            ("-5", "'-5' is none"),
            ("1e99s", "is none"),
        ] {
            let error = milliseconds(word).unwrap_err();
            assert!(
                error.starts_with("negative or zero time parameter.\n") && error.contains(told),
                "{error}"
            );
        }
        assert_eq!(milliseconds("0").unwrap_err(), "negative or zero time parameter.");
        assert_eq!(milliseconds("30000"), Ok(30_000));
    }
}
