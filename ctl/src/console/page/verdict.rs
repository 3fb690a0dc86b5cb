//! The top of the page: the verdict in one sentence, and the findings with their commands.

use maud::{Html, Output, ToHtml, html};
use redoubt_admin::deployment::findings::{Cause, Finding, Gravity, by_cause};
use redoubt_admin::deployment::maintenance::span;

use super::parts::{Tone, command, counted, fact, number, prose};
use crate::console::board::{Board, Host};
use crate::verbs::monitoring::history::possible_loss;

/// The causes that are shown without a click, so that the map stays in sight.
const UNFOLDED: usize = 2;

pub struct Verdict<'a> {
    board: &'a Board,
    pub tone: Tone,
    /// The state in a word or three.
    pub word: &'static str,
    /// The rest of the sentence.
    subject: String,
    meaning: String,
}

impl Verdict<'_> {
    pub fn of(board: &Board) -> Verdict<'_> {
        if let Some(why) = &board.failure {
            let subject = "The console cannot check the deployment".into();
            return Verdict { board, tone: Tone::Bad, word: "No answer", subject, meaning: why.to_string() };
        }
        let (deployment, findings) = (&board.picture.deployment, &board.picture.findings);
        // The thing to do first need not be the gravest.
        let Some(first) = by_cause(findings).into_iter().min_by_key(Cause::gravity) else {
            let places = if deployment.zones().is_empty() { "host" } else { "host or zone" };
            let subject = format!("The deployment survives the loss of any one {places}");
            return Verdict {
                board,
                tone: Tone::Good,
                word: "All is well",
                subject,
                meaning: "There are no findings.".into(),
            };
        };
        let gravity = first.gravity();
        let meaning = match gravity {
            Gravity::Outage => "Clients are refused now.",
            Gravity::Degraded => "No outage was found, but a member does not do its part.",
            Gravity::Risk => "All members work, but a failure or the passing of time would do harm.",
        };
        let is_cause = |host: &&Host| {
            let mut members = deployment.members().filter(|member| member.host == host.name);
            host.is_down && members.any(|member| first.finding.members == [member.to_string()])
        };
        let clause = main_clause(&first.finding.text);
        let subject = match board.picture.hosts.iter().find(is_cause) {
            Some(host) if clause.ends_with(" is down") => format!("Host {} is down", host.name),
            _ => clause.to_owned(),
        };
        Verdict { board, tone: Tone::of(gravity), word: word(gravity), subject, meaning: meaning.into() }
    }
}

impl ToHtml for Verdict<'_> {
    fn append_html_to(&self, output: &mut Output) {
        let (board, deployment) = (self.board, &self.board.picture.deployment);
        let is_async = deployment.masters().any(|it| it.member.answers() && !it.member.info.wants_set());
        let entries = board.history.iter().flat_map(|history| &history.entries);
        let losses = entries.rev().filter_map(|entry| possible_loss(&entry.record)).take(UNFOLDED);
        let absences = deployment.members().filter_map(|member| Some(member.absence.as_ref()?.why()));
        let is_refused = absences.chain(&board.failure).any(|why| why.is_denied());
        output.push(html! {
            section #verdict .(self.tone.class()) {
                (self.tone)
                div {
                    h1 aria-live="polite" { b { (self.word) ":" } " " (prose(&self.subject)) "." }
                    p {
                        (prose(&self.meaning))
                        @if is_async { " Replication is asynchronous, so a failover can lose the latest writes." }
                        @if board.failure.is_none() { " " (deployment.protection().join(" ")) }
                        @if let (None, Some(sites)) = (&board.failure, deployment.describe_sites()) { " " (sites) }
                    }
                    @if is_refused {
                        p { (Tone::Note) " The console logs in as it did at its start. If a password has changed, restart the console." }
                    }
                    @for note in losses.chain(deployment.skipped_checks()).chain(board.picture.left_out.clone()) {
                        p { (Tone::Note) " " (prose(note.trim_start_matches("*** "))) }
                    }
                }
                @if board.failure.is_none() { (summary(board)) }
            }
        });
    }
}

fn summary(board: &Board) -> Html {
    let deployment = &board.picture.deployment;
    let up = deployment.members().filter(|member| member.answers()).count();
    let mut serving = deployment.serving();
    let keys =
        serving.try_fold(0, |sum, master| master.member.answers().then(|| master.keys().saturating_add(sum)));
    let mut entries = board.history.iter().flat_map(|history| &history.entries);
    let failover = entries.rfind(|entry| entry.failover().is_some());
    html! {
        dl.facts {
            (fact("Members up", format!("{up} of {}", deployment.members().count())))
            (fact("Keys", keys.map_or("unknown".into(), number)))
            @if let Some(entry) = failover {
                (fact("Last failover", span(board.time_ms.saturating_sub(entry.record.time_ms) / 1000) + " ago"))
            }
        }
    }
}

/// The findings, each cause once and the thing to do first.
pub fn findings(findings: &[Finding]) -> Html {
    let causes = by_cause(findings);
    let (first, rest) = causes.split_at(causes.len().min(UNFOLDED));
    html! {
        section #findings .card aria-label="Findings" hidden[causes.is_empty()] {
            @for one in first { (finding(one.finding, one.gravity(), &one.effects)) }
            @if !rest.is_empty() {
                details {
                    summary { (counted(rest.len(), "more finding")) }
                    @for one in rest { (finding(one.finding, one.gravity(), &one.effects)) }
                }
            }
        }
    }
}

fn finding(it: &Finding, gravity: Gravity, effects: &[&Finding]) -> Html {
    html! {
        article.finding {
            span.tag.(Tone::of(gravity).class()) { (Tone::of(gravity)) (word(gravity)) }
            div {
                p { (prose(&it.text)) " " small { (it.name) } }
                p.fix { (fix(it)) }
                @if !effects.is_empty() {
                    details {
                        summary { "What follows from this: " (counted(effects.len(), "finding")) }
                        @for effect in effects { (finding(effect, effect.gravity, &[])) }
                    }
                }
            }
        }
    }
}

/// The fix in words. Only its acts get a button, since a member's text may contain backticks too.
fn fix(finding: &Finding) -> Html {
    let text = finding.fix.to_string();
    let (mut rest, mut parts) = (text.as_str(), Vec::new());
    for line in &finding.fix.commands {
        if let Some((before, after)) = rest.split_once(&format!("`{line}`")) {
            parts.extend([prose(before), command(line)]);
            rest = if after == "." { "" } else { after };
        }
    }
    html! { @for part in parts { (part) } (prose(rest)) }
}

fn word(gravity: Gravity) -> &'static str {
    match gravity {
        Gravity::Outage => "Outage",
        Gravity::Degraded => "Degraded",
        Gravity::Risk => "At risk",
    }
}

/// A finding's first sentence, without the reasons that end it.
fn main_clause(text: &str) -> &str {
    let end = [". ", ": "].iter().filter_map(|mark| text.find(mark)).min().unwrap_or(text.len());
    let clause = text[..end].trim_end_matches('.');
    clause.split_once(" (").filter(|_| clause.ends_with(')')).map_or(clause, |(start, _)| start)
}
