//! A cluster's slots as a bar, with the shard that owns each range, and the slots that are moving.

use std::collections::BTreeMap;

use maud::{Html, html};
use redoubt_admin::deployment::Node;
use redoubt_admin::link::nodes::ranges_text;
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::SLOT_COUNT;

use super::parts::{counted, member_link, number, percent};
use crate::console::board::Board;

/// The slots that a range needs for its label to fit on a phone.
const LABELLED_SLOTS: u16 = 2400;

/// Slots on their way from one master to another.
struct Move<'a> {
    source: &'a Node,
    target_id: &'a str,
    slots: SlotSet,
    state: &'a str,
    /// The keys that were sent, and all keys, if the source tells.
    keys: Option<(u64, u64)>,
}

/// `order` has the indices of the shards, in the order in which they are numbered.
pub fn draw(board: &Board, order: &[usize]) -> Html {
    let deployment = &board.picture.deployment;
    let moves = Vec::from_iter(deployment.masters().flat_map(|master| moves_from(board, master)));
    let with_id =
        |id: &str| deployment.nodes.iter().find(|node| node.id.is_some_and(|own| own.as_str() == id));
    let place = |node: &Node| {
        let number = order.iter().take_while(|shard| **shard != node.shard).count() + 1;
        html! { "shard " (number) " (" (member_link(&node.member.to_string())) ")" }
    };
    html! {
        div #slots .card {
            h3 { "Slots" }
            svg.bar role="img" aria-label="The slots of each shard" {
                @for (number, shard) in (1..).zip(order) {
                    @let is_down = !deployment.master_of(*shard).member.answers();
                    @for (first, last) in deployment.shards[*shard].slots.ranges() {
                        svg.down[is_down] x=(length(first)) width=(length(last - first + 1)) data-shard=(number) {
                            title { "Shard " (number) ": slots " (first) "-" (last) }
                            rect width="100%" height="26" rx="4" {}
                            text x="50%" y="17" {
                                @if is_down { "✕ " }
                                @if last - first >= LABELLED_SLOTS { "Shard " (number) tspan { " · " (first) "–" (last) } }
                            }
                        }
                    }
                }
                @for (first, last) in moves.iter().flat_map(|it| it.slots.ranges()) {
                    rect.moving x=(length(first)) width=(length(last - first + 1)) y="1" height="24" rx="3" {}
                }
            }
            @for it in &moves {
                p.move {
                    b title=(ranges_text(&it.slots)) { "Moving " (counted(it.slots.len(), "slot")) }
                    span { "from " (place(it.source)) " to " (with_id(it.target_id).map_or(html! { (it.target_id) }, place)) }
                    @if let Some((done, all)) = it.keys {
                        progress value=(done) max=(all) aria-label="Keys sent" {}
                        small { (number(done)) " of " (number(all)) " keys" }
                    }
                    small { (it.state) }
                }
            }
        }
    }
}

fn length(slots: u16) -> String {
    percent(slots.into(), SLOT_COUNT.into())
}

fn moves_from<'a>(board: &'a Board, source: &'a Node) -> Vec<Move<'a>> {
    let Some(view) = &source.cluster else { return Vec::new() };
    let mut open = BTreeMap::<&str, SlotSet>::new();
    for (slot, target) in &view.me.migrating {
        open.entry(target.as_str()).or_default().insert(*slot);
    }
    let by_keys = open.into_iter().map(|(target_id, slots)| Move {
        source,
        target_id,
        slots,
        state: "key by key",
        keys: None,
    });
    let jobs = board.readings.get(&source.member.address).into_iter().flat_map(|reading| &reading.exports);
    let atomic = jobs.map(|job| Move {
        source,
        target_id: job.target(),
        slots: slots_in(job.get("slot_ranges")),
        state: job.get("state"),
        keys: job.get("keys_done").parse().ok().zip(job.get("keys_total").parse().ok()),
    });
    atomic.chain(by_keys).collect()
}

/// Reads ranges such as `0-99 200-200`.
fn slots_in(ranges: &str) -> SlotSet {
    let slot = |text: &str| text.parse().ok().filter(|slot: &u16| *slot < SLOT_COUNT);
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        Some(slot(first)?..=slot(last)?)
    };
    ranges.split(' ').filter_map(range).flatten().collect()
}
