//! The history as a timeline, the newest event first.

use maud::{Html, html};
use redoubt_history::{Cause, Event, Failover, Lacked, LastRun};

use super::View;
use super::parts::{clock, counted, member_link, percent, prose};
use crate::console::board::Board;
use crate::verbs::monitoring::history::{Entry, subject, words};

/// The items that are shown beside the graphs. The latest failover is shown in any case.
const LATEST: usize = 4;
/// Events of one kind are folded into one item if they follow each other within this time.
const FOLDED_MS: u64 = 60_000;

/// The events that concern a view, the newest first.
pub fn entries<'a>(board: &'a Board, view: &View) -> Vec<&'a Entry> {
    let concerns = |entry: &Entry, member: &String| {
        subject(entry) == *member || entry.failover().is_some_and(|it| it.from == *member)
    };
    let all = board.history.iter().flat_map(|history| &history.entries).rev();
    all.filter(|entry| view.member.as_ref().is_none_or(|member| concerns(entry, member))).collect()
}

pub fn is_failover(entry: &Entry) -> bool {
    entry.failover().is_some()
}

pub fn title(entry: &Entry) -> &'static str {
    match &entry.record.event {
        Event::Failover(it) if matches!(it.cause, Some(Cause::Switchover | Cause::Shutdown)) => "Switchover",
        Event::Failover(_) => "Failover",
        Event::Start { last_run: LastRun::Unknown, .. } => "Start",
        Event::Start { last_run: LastRun::Clean, .. } => "Restart",
        Event::Start { last_run: LastRun::Unclean, .. } => "Restart after a crash",
        Event::Stop => "Stop",
        Event::Stall { .. } => "Stall",
        Event::SlowCommand { .. } => "Slow command",
        Event::VipOutage { .. } => "Outage of the virtual IP",
        Event::VipMoved { .. } => "Move of the virtual IP",
        Event::Damaged { .. } => "Damaged file",
        Event::KeysDiffer { .. } => "Other keys than the master",
        Event::SetEnded { .. } => "End of the in-sync set",
        Event::SlotsLost { .. } => "Loss of a shard",
        Event::Backup { .. } => "Backup",
        Event::SetRaised { .. } => "Size of the in-sync set",
        Event::FullSync { .. } | Event::Copied { .. } => "Full synchronisation",
    }
}

pub fn draw(board: &Board, view: &View) -> Html {
    let entries = entries(board, view);
    let items = Vec::from_iter(entries.chunk_by(|one, next| {
        let is_near = one.record.time_ms.abs_diff(next.record.time_ms) < FOLDED_MS;
        !view.is_history && !is_failover(one) && is_near && title(one) == title(next)
    }));
    let failover = items.iter().position(|item| is_failover(item[0]));
    let shown =
        items.iter().enumerate().filter(|(at, _)| view.is_history || *at < LATEST || Some(*at) == failover);
    let notes = board.history.as_ref().map_or(&[][..], |history| &history.notes);
    html! {
        section #timeline {
            header {
                h2 { "History" @if let Some(member) = view.member.as_ref().filter(|_| view.is_history) { " of " (member) } }
                @if !view.is_history { nav aria-label="History" { a href=(View { is_history: true, ..view.clone() }.link()) { "All events" } } }
            }
            div.card {
                ol { @for (_, alike) in shown { (item(alike)) } }
                p.quiet hidden[!entries.is_empty()] {
                    @match &board.history {
                        None => "The members are being asked for their records.",
                        Some(history) if history.answered == 0 => "No member has given its records. Redis and Valkey keep none.",
                        Some(_) => "Nothing is on record.",
                    }
                }
                details hidden[notes.is_empty()] {
                    summary { "Records may be missing: " (counted(notes.len(), "note")) }
                    @for (member, text) in notes { p { (member) " " (prose(text)) } }
                }
            }
        }
    }
}

fn item(alike: &[&Entry]) -> Html {
    let sentence =
        |entry: &Entry, text: String| html! { p { (member_link(&subject(entry))) " " (text) "." } };
    let first = alike[0];
    // The page keeps an item unfolded by its id. The oldest event stays when newer ones join the item.
    let oldest = alike[alike.len() - 1];
    let id =
        format!("event-{}-{}-{}", oldest.record.time_ms, words::name(&oldest.record.event), subject(oldest));
    html! {
        li.(words::name(&first.record.event)) id=(id) {
            header { b { (title(first)) } small { (clock(first.record.time_ms)) } }
            @if let Event::Failover(failover) = &first.record.event {
                (sentence(first, words::cause(failover)))
                (phases(failover))
                @if failover.was_in_sync {
                    p { "It was in sync, so " b { "no acknowledged write was lost" } "." }
                } @else if failover.lacked == Lacked::Unknown {
                    p { "Its lag at that moment is not on record." }
                } @else {
                    p { "It lacked " b { (words::lacked(failover)) } " of the old master's stream." }
                }
            } @else if alike.len() == 1 {
                (sentence(first, words::details(&first.record.event)))
            } @else {
                details {
                    summary { (counted(alike.len(), "event")) }
                    @for entry in alike { (sentence(entry, words::details(&entry.record.event))) }
                }
            }
        }
    }
}

fn phases(Failover { phases, .. }: &Failover) -> Html {
    let before =
        |end: usize| phases[..end].iter().map(|phase| phase.duration_ms).fold(0, u64::saturating_add);
    let total_ms = before(phases.len());
    html! {
        div.phases {
            @for (at, phase) in phases.iter().enumerate() {
                span { (phase.name) }
                svg aria-hidden="true" { rect x=(percent(before(at), total_ms)) width=(percent(phase.duration_ms, total_ms)) height="100%" rx="1" {} }
                span { (words::duration(phase.duration_ms)) }
            }
        }
    }
}
