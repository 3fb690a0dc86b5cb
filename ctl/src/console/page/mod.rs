//! Draws the board as HTML, with a file for each section. maud escapes all text, and no markup is built from strings.
//!
//! `live.js` fetches the same page again after each survey, and changes what differs. The content security policy forbids
//! inline styles, so all that has a computed size is SVG.

mod graphs;
mod map;
mod member;
mod parts;
mod slots;
#[cfg(test)]
mod tests;
mod timeline;
mod verdict;

use maud::{DOCTYPE, Html, html};
use parts::{Tone, clock, counted};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use redoubt_admin::deployment::Mode;
use verdict::Verdict;

use super::board::Board;
use crate::moment::local;

/// The choice of a page, which is the query of its address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct View {
    /// The address of the member to show in the place of the whole deployment.
    member: Option<String>,
    /// The page shows only the timeline, with all its events.
    is_history: bool,
    /// The graphs show only the last minutes.
    is_recent: bool,
    /// The path names no group.
    is_at_top: bool,
}

/// The link to a group's pages, with its state.
pub struct Tab {
    name: String,
    tone: Tone,
    word: &'static str,
    is_shown: bool,
}

impl Tab {
    pub fn of(name: &str, board: &Board, is_shown: bool) -> Tab {
        let Verdict { tone, word, .. } = Verdict::of(board);
        Tab { name: name.into(), tone, word, is_shown }
    }

    fn link(&self, from: &View) -> String {
        let name = utf8_percent_encode(&self.name, NON_ALPHANUMERIC);
        format!("{}/{name}/", if from.is_at_top { "." } else { ".." })
    }
}

impl View {
    pub fn parse(query: &str, is_at_top: bool) -> View {
        let has = |word| query.split('&').any(|part| part == word);
        let member = query.split('&').find_map(|part| part.strip_prefix("member="));
        let member = member.map(|text| percent_decode_str(text).decode_utf8_lossy().into_owned());
        View { member, is_history: has("history"), is_recent: has("recent"), is_at_top }
    }

    fn of_member(address: &impl ToString) -> View {
        View { member: Some(address.to_string()), ..View::default() }
    }

    fn link(&self) -> String {
        let member =
            self.member.iter().map(|it| format!("member={}", utf8_percent_encode(it, NON_ALPHANUMERIC)));
        let flags = [self.is_history.then_some("history"), self.is_recent.then_some("recent")];
        format!("?{}", Vec::from_iter(member.chain(flags.into_iter().flatten().map(String::from))).join("&"))
    }
}

pub fn draw(board: &Board, view: &View, tabs: &[Tab]) -> Html {
    let (deployment, verdict) = (&board.picture.deployment, Verdict::of(board));
    let name = match deployment.mode {
        Mode::Sentinel => format!("{} under Sentinels", deployment.name),
        Mode::Cluster => format!("Cluster of {}", counted(deployment.nodes.len(), "node")),
        Mode::Standalone => "Master without Sentinels".to_owned(),
    };
    let is_overview = !view.is_history && view.member.is_none();
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (verdict.word) " · " (name) " · Redoubt" }
                link rel="icon" href="logo.svg";
                link rel="stylesheet" href="style.css";
                script type="module" src="live.js" {}
            }
            body {
                header #top {
                    span.brand { img src="logo.svg" alt="" width="24" height="24"; "Redoubt" }
                    @if !tabs.is_empty() {
                        nav.groups aria-label="Groups" {
                            @for tab in tabs {
                                a href=(tab.link(view)) title=(tab.word) aria-current=[tab.is_shown.then_some("true")] {
                                    (tab.tone) (tab.name)
                                }
                            }
                        }
                    }
                    span.name { (name) }
                    nav aria-label="Pages" {
                        a href="./" aria-current=[is_overview.then_some("page")] { "Overview" }
                        a href="?history" aria-current=[view.is_history.then_some("page")] { "History" }
                    }
                    span.pulse { "Surveyed at " (clock(board.time_ms)) }
                }
                div #lost role="alert" hidden { (Tone::Warn) div { b { "This page is out of date." } p #why {} } }
                noscript { "Without JavaScript this page does not follow the deployment. Reload it to see the present." }
                main #main { (verdict) (content(board, view)) }
                footer { "The console changes nothing. Times are in UTC" (local(board.time_ms).strftime("%:z")) "." }
            }
        }
    }
}

fn content(board: &Board, view: &View) -> Html {
    html! {
        @if view.is_history {
            (timeline::draw(board, view))
        } @else if board.failure.is_some() {
            div.columns { (graphs::draw(board, &board.graphs.total, &View { member: None, ..*view })) (timeline::draw(board, view)) }
        } @else if let Some(address) = &view.member {
            (member::draw(board, address, view))
        } @else {
            (verdict::findings(&board.picture.findings))
            (map::draw(board))
            div.columns { (graphs::draw(board, &board.graphs.total, view)) (timeline::draw(board, view)) }
        }
    }
}
