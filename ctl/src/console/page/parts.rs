//! The small pieces that all sections use: signs of a state, sentences with commands, numbers and times.

use maud::{Html, Output, ToHtml, html};
use redoubt_admin::deployment::findings::Gravity;
use redoubt_admin::terminal::{printable, without_passwords};

use super::View;
use crate::moment::local;

/// How good a state is, the worst first. Each tone has a shape as well as a colour.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tone {
    Bad,
    Warn,
    Note,
    Good,
}

impl Tone {
    pub fn of(gravity: Gravity) -> Tone {
        match gravity {
            Gravity::Outage => Tone::Bad,
            Gravity::Degraded => Tone::Warn,
            Gravity::Risk => Tone::Note,
        }
    }

    pub fn class(self) -> &'static str {
        match self {
            Tone::Bad => "bad",
            Tone::Warn => "warn",
            Tone::Note => "note",
            Tone::Good => "good",
        }
    }
}

impl ToHtml for Tone {
    fn append_html_to(&self, output: &mut Output) {
        let (shape, sign) = match self {
            Tone::Bad => ("M6 1h8l5 5v8l-5 5H6l-5-5V6z", "M7 7l6 6m0-6l-6 6"),
            Tone::Warn => ("M10 1.5L19 18H1z", "M10 7.5v4m0 3.5v.1"),
            Tone::Note => ("M10 1l9 9-9 9-9-9z", "M10 6v4.5m0 3.5v.1"),
            Tone::Good => ("M10 1a9 9 0 0 0 0 18a9 9 0 0 0 0-18z", "M6 10.5l3 3 5-6.5"),
        };
        output.push(html! { svg.sign.(self.class()) viewBox="0 0 20 20" aria-hidden="true" { path d=(shape) {} path d=(sign) {} } });
    }
}

/// A text of `redoubtctl`, with its backticks turned into code.
pub fn prose(text: &str) -> Html {
    let text = printable(&without_passwords(&text.replace('\n', " ")));
    html! { @for (at, part) in text.split('`').enumerate() { @if at % 2 == 1 { code { (part) } } @else { (part) } } }
}

/// A command line, with a button that copies it.
pub fn command(line: &str) -> Html {
    let line = printable(line);
    html! { span.command { code { (line) } button.copy type="button" aria-label={ "Copy " (line) } {} } }
}

pub fn member_link(address: &str) -> Html {
    html! { a href=(View::of_member(&address).link()) { (address) } }
}

/// A name with its value, within a `dl`.
pub fn fact(name: &str, value: impl ToHtml) -> Html {
    html! { div { dt { (name) } dd { (value) } } }
}

pub fn counted(count: usize, noun: &str) -> String {
    format!("{} {noun}{}", number(count as u64), if count == 1 { "" } else { "s" })
}

pub fn number(count: u64) -> String {
    indicatif::HumanCount(count).to_string()
}

pub fn micros(us: u64) -> String {
    match us {
        0..1000 => format!("{us} µs"),
        1000..10_000 => format!("{:.1} ms", us as f64 / 1000.0),
        _ => crate::verbs::monitoring::history::words::duration(us / 1000),
    }
}

/// A time of day, with its date unless that is today's.
pub fn clock(time_ms: u64) -> String {
    let is_today = local(time_ms).date() == local(redoubt_history::unix_ms()).date();
    local(time_ms).strftime(if is_today { "%T" } else { "%F %T" }).to_string()
}

/// `part` of `whole` as a length in SVG.
pub fn percent(part: u64, whole: u64) -> String {
    format!("{:.2}%", 100.0 * part as f64 / whole.max(1) as f64)
}
