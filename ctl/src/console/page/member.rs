//! The page of one member: its findings, graphs and events, its slow commands, and the settings in which it differs.

use maud::{Html, html};
use redoubt_admin::deployment::maintenance::span;
use redoubt_admin::deployment::{Deployment, Member, by_value};
use redoubt_admin::link::Fields;

use super::map::{Role, SENTINEL};
use super::parts::{clock, fact, member_link, micros, number};
use super::{View, graphs, timeline, verdict};
use crate::console::board::Board;
use crate::folder::key::is_secret;
use crate::verbs::maintenance::settings::config::{is_shared, main_name};
use crate::verbs::monitoring::status::{reach, state};

/// The fields of SENTINEL MASTER that are settings, and that every Sentinel shows.
const OF_SENTINELS: [&str; 4] = ["down-after-milliseconds", "failover-timeout", "parallel-syncs", "quorum"];

pub fn draw(board: &Board, address: &str, view: &View) -> Html {
    let deployment = &board.picture.deployment;
    let Some(member) = deployment.members().find(|member| member.to_string() == address) else {
        return html! { p.card.quiet { "The deployment has no member at this address. " a href="./" { "See its members." } } };
    };
    let node = deployment.node_at(&member.address);
    let findings =
        board.picture.findings.iter().filter(|finding| finding.members.iter().any(|it| it == address));
    html! {
        section #member .card {
            h2 { (node.map_or(SENTINEL, |node| Role::of(deployment, node)).name) " " (member) }
            dl.facts {
                (fact("State", node.map_or(reach(member), |node| state(deployment, node))))
                @if let Some(node) = node.filter(|_| member.answers()) {
                    @if !deployment.is_master(node) {
                        (fact("Master", member_link(&deployment.master_of(node.shard).member.to_string())))
                    }
                    (fact("Keys", number(node.keys())))
                }
                @if let Some(secs) = member.info.uptime_in_seconds {
                    (fact("Up for", span(secs)))
                    (fact("Version", member.build()))
                }
            }
        }
        (verdict::findings(&Vec::from_iter(findings.cloned())))
        div.columns {
            @if let Some(series) = board.graphs.nodes.get(&member.address) { (graphs::draw(board, series, view)) }
            (timeline::draw(board, view))
        }
        @if node.is_some() { (slow_commands(board, member)) }
        (settings(deployment, member))
    }
}

fn slow_commands(board: &Board, member: &Member) -> Html {
    let rows = board.readings.get(&member.address).and_then(|reading| reading.slow.as_ref()).map(|all| {
        Vec::from_iter(all.iter().map(|slow| {
            let name = slow.command.map_or("(unknown or renamed)".into(), |it| it.to_uppercase().replace('|', " "));
            html! { td { code { (name) } } td { (micros(slow.duration_us)) } td { (clock(slow.time_ms)) } td { (slow.client) } }
        }))
    });
    html! {
        section #slow {
            header { h2 { "Slow commands" } p { "Their arguments are left out." } }
            (table(["Command", "Took", "At", "Client"], rows, "SLOWLOG GET"))
        }
    }
}

fn settings(deployment: &Deployment, member: &Member) -> Html {
    let all: Vec<(&Member, &Fields)> = match member.is_sentinel() {
        true => deployment.sentinels.iter().map(|one| (&one.member, &one.master)).collect(),
        false => {
            deployment.nodes.iter().filter_map(|node| Some((&node.member, node.config.as_ref()?))).collect()
        }
    };
    let rows = all.iter().find(|(one, _)| one.address == member.address).map(|(_, own)| {
        let is_compared = |name: &str| match member.is_sentinel() {
            true => OF_SENTINELS.contains(&name),
            false => is_shared(name) && (main_name(name) == name || !own.contains_key(main_name(name))),
        };
        own.iter()
            .filter(|(name, _)| is_compared(name))
            .flat_map(|(name, value)| differences(&all, name, value))
            .collect()
    });
    html! {
        section #settings {
            header { h2 { "Settings that differ" } p { "Addresses and paths are left out." } }
            (table(["Directive", "Here", "Elsewhere", "On"], rows, "the question for its settings"))
        }
    }
}

/// A row for each other value that a directive has among the members.
fn differences(all: &[(&Member, &Fields)], name: &str, own: &str) -> Vec<Html> {
    let values = all.iter().filter_map(|(member, settings)| Some((*member, settings.get(name)?.as_str())));
    let others = by_value(values.filter(|(_, value)| *value != own));
    // A directive that Redoubt does not know, such as a module's, may be a secret too.
    let is_known = redoubt_engine::config::row(name.as_bytes()).is_some() || OF_SENTINELS.contains(&name);
    let shown = |value: &str| match value {
        "" => html! { small { "empty" } },
        _ if is_secret(name) || !is_known => html! { small { "not shown" } },
        _ => html! { code { (value) } },
    };
    Vec::from_iter(others.iter().map(|(value, members)| html! {
        td { code { (name) } } td { (shown(own)) } td { (shown(value)) }
        td { (member_link(&members[0].to_string())) @if members.len() > 1 { " and " (members.len() - 1) " more" } }
    }))
}

/// `rows` is `None` if the member has not answered `question`.
fn table(headings: [&str; 4], rows: Option<Vec<Html>>, question: &str) -> Html {
    html! {
        @match rows.as_deref() {
            None => p.card.quiet { "The member has not answered " (question) ", or has refused it." },
            Some([]) => p.card.quiet { "There are none." },
            Some(rows) => table.card {
                thead { tr { @for heading in headings { th scope="col" { (heading) } } } }
                tbody { @for row in rows { tr { (row) } } }
            },
        }
    }
}
