//! Findings as lines for people: the thing to do first, each cause once, and no line wider than a terminal.

use std::collections::BTreeSet;

use redoubt_admin::deployment::findings::{Cause, Finding, Gravity, by_cause};
use redoubt_admin::terminal::{joined, printable};

use crate::table::COLUMNS;

const INDENT: &str = "   ";
/// The most findings with the same fix that are printed in full.
const SPELLED_OUT: usize = 3;

/// The lines of all findings. Unless they are wanted `in_full`, those that follow from another are only named.
pub fn advice(findings: &[Finding], in_full: bool) -> Vec<String> {
    let mut causes = by_cause(findings);
    let mut lines = Vec::new();
    while let Some(first) = causes.first().map(|cause| cause.finding) {
        let is_alike = |cause: &Cause<'_>| cause.finding.fix.to_string() == first.fix.to_string();
        let alike: Vec<Cause<'_>> = causes.extract_if(.., |cause| is_alike(cause)).collect();
        let shown = if in_full { alike.len() } else { SPELLED_OUT.min(alike.len()) };
        lines.extend(alike[..shown].iter().map(|cause| statement(cause.finding, cause.gravity())));
        if shown < alike.len() {
            let names = names_of(alike[shown..].iter().map(|cause| cause.finding));
            lines.push(wrapped(INDENT, &format!("And {} more: {names}", alike.len() - shown)));
        }
        lines.push(wrapped(INDENT, &first.fix.to_string()));
        let effects: Vec<&Finding> = alike.into_iter().flat_map(|cause| cause.effects).collect();
        if in_full {
            lines.extend(
                effects
                    .iter()
                    .flat_map(|it| [statement(it, it.gravity), wrapped(INDENT, &it.fix.to_string())]),
            );
        } else if !effects.is_empty() {
            let names = names_of(effects.into_iter());
            lines.push(wrapped(
                INDENT,
                &format!("It causes further findings, which --verbose explains: {names}"),
            ));
        }
    }
    lines
}

fn names_of<'a>(findings: impl Iterator<Item = &'a Finding>) -> String {
    joined(findings.map(|finding| format!("({})", finding.name)).collect::<BTreeSet<_>>(), " ")
}

fn statement(Finding { name, text, .. }: &Finding, gravity: Gravity) -> String {
    let mark = match gravity {
        Gravity::Outage => "[ERR] Outage",
        Gravity::Degraded => "[WARNING] Degraded",
        Gravity::Risk => "[WARNING] Risk",
    };
    wrapped(&format!("{mark} ({name}):"), text)
}

/// Puts `text` behind `start`, in lines that fit. A command in backticks stays on one line, so that it can be copied.
pub fn wrapped(start: &str, text: &str) -> String {
    let (text, mut is_quoted) = (printable(text), false);
    let words = text.split(|letter| {
        is_quoted ^= letter == '`';
        letter == ' ' && !is_quoted
    });
    let (mut lines, mut line) = (String::new(), start.to_owned());
    for word in words {
        if line.chars().count() + 1 + word.chars().count() > COLUMNS.into() && line != INDENT {
            lines += &(std::mem::replace(&mut line, INDENT.into()) + "\n");
        }
        line = line + " " + word;
    }
    lines + &line
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_line_ends_before_a_command_that_does_not_fit() {
        let text = format!("{} run `redoubtctl config set a b`. Then wait.", "x".repeat(80));
        let expected = format!("*** {} run\n    `redoubtctl config set a b`. Then wait.", "x".repeat(80));
        assert_eq!(super::wrapped("***", &text), expected);
    }
}
