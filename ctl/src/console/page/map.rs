//! The map: a card for each host, with a row for each shard. Choosing a host shows what its loss would do.
//!
//! With many shards most rows would be empty. A node is then a small tile with its role and the number of its shard.

use maud::{Html, html};
use redoubt_admin::deployment::findings::{Finding, Gravity};
use redoubt_admin::deployment::{Deployment, Member, Mode, Node};

use super::parts::{Tone, counted, member_link, prose};
use super::{View, slots};
use crate::console::board::{Board, Host, Picture};
use crate::table::size;
use crate::verbs::monitoring::status::{reach, state};

/// The most shards, and the most hosts, that are drawn with full rows.
const MOST_IN_FULL: usize = 6;
/// The findings that name the members that report a trouble, and not those that have it.
const REPORTS: [&str; 3] = ["cluster-down", "set-blocked", "set-changes"];

/// A member's part in the deployment.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Role {
    pub name: &'static str,
    letter: &'static str,
    class: &'static str,
}

const MASTER: Role = Role { name: "Master", letter: "M", class: "master" };
const IN_SYNC: Role = Role { name: "In-sync replica", letter: "I", class: "in-sync" };
const SPARE: Role = Role { name: "Spare", letter: "S", class: "spare" };
const REPLICA: Role = Role { name: "Replica", letter: "R", class: "replica" };
const NODE: Role = Role { name: "Node", letter: "N", class: "replica" };
pub const SENTINEL: Role = Role { name: "Sentinel", letter: "◉", class: "service" };
const AGENT: Role = Role { name: "Agent", letter: "A", class: "service" };
const VIRTUAL_IP: Role = Role { name: "Virtual IP", letter: "IP", class: "master" };

impl Role {
    pub fn of(deployment: &Deployment, node: &Node) -> Role {
        match (deployment.is_master(node), node.member.answers()) {
            (true, false) if !deployment.serves(node) => NODE,
            (true, _) => MASTER,
            _ if deployment.is_in_set(node) => IN_SYNC,
            (_, true) if deployment.has_set(node) => SPARE,
            _ => REPLICA,
        }
    }

    fn badge(self) -> Html {
        html! { span.badge.(self.class) aria-hidden="true" { (self.letter) } }
    }
}

struct Map<'a> {
    picture: &'a Picture,
    deployment: &'a Deployment,
    /// The indices of the shards, in the order in which they are numbered.
    order: Vec<usize>,
    is_dense: bool,
}

pub fn draw(board: &Board) -> Html {
    let (picture, deployment) = (&*board.picture, &board.picture.deployment);
    // A failover changes a shard's index, and a reshard often its first slot. Its middle slot mostly keeps its rank.
    let mut order = Vec::from_iter(0..deployment.shards.len());
    order.sort_by_cached_key(|shard| {
        let slots = &deployment.shards[*shard].slots;
        slots.iter().nth(slots.len() / 2).unwrap_or(u16::MAX)
    });
    let with_slots = deployment.serving().count();
    let map =
        Map { picture, deployment, order, is_dense: with_slots.max(picture.hosts.len()) > MOST_IN_FULL };
    let roles = Vec::from_iter(deployment.nodes.iter().map(|node| Role::of(deployment, node)));
    html! {
        section #map .dense[map.is_dense] {
            header {
                h2 { "Hosts" }
                p { "Choose a host to see what its loss would do." }
                p.legend hidden[!map.is_dense] {
                    @for role in [MASTER, IN_SYNC, SPARE, REPLICA].iter().filter(|role| roles.contains(role)) {
                        span { (role.badge()) (role.name) }
                    }
                    span { (Tone::Bad) "Out of service" }
                    span { (Tone::Warn) "Degraded" }
                    span { "Numbers are shards" }
                }
            }
            div.hosts { @for host in &picture.hosts { (map.host(host)) } }
            @if deployment.mode == Mode::Cluster { (slots::draw(board, &map.order)) }
        }
    }
}

impl Map<'_> {
    fn host(&self, host: &Host) -> Html {
        let deployment = self.deployment;
        let is_here = |member: &&Member| member.host == host.name;
        let nodes = Vec::from_iter(deployment.nodes.iter().filter(|node| is_here(&&node.member)));
        let zone = deployment.members().filter(is_here).map(Member::zone).find(|zone| !zone.is_empty());
        let worst = deployment.members().filter(is_here).filter_map(|it| Some(self.trouble(it)?.0)).min();
        let panel = format!("loss-{}", host.name);
        html! {
            article.host.card.(worst.map_or("", Tone::class)) id={ "host-" (host.name) } data-host=(host.name) {
                button type="button" popovertarget=(panel) {
                    b { (host.name) }
                    small.zone { (zone.unwrap_or_default()) @if nodes.iter().any(|it| it.is_drained()) { " drained" } }
                    (stop_verdict(host))
                }
                div.loss.card id=(panel) popover role="dialog" aria-label={ "Host " (host.name) } {
                    header {
                        h2 { "Host " (host.name) }
                        button type="button" popovertarget=(panel) popovertargetaction="hide" { "Close" }
                    }
                    (self.consequences(host, &nodes))
                }
                div.members {
                    @for (number, shard) in (1..).zip(&self.order) { (self.cell(number, *shard, &nodes)) }
                    @for member in deployment.sentinel_members().filter(is_here) {
                        (self.row(member, SENTINEL, None, reach(member)))
                    }
                    (self.agent(host, &nodes))
                }
            }
        }
    }

    /// The nodes that a host has of one shard.
    fn cell(&self, number: usize, shard: usize, nodes: &[&Node]) -> Html {
        let deployment = self.deployment;
        // A master that was replaced while it is down has no slots, so nothing tells which shard it has a copy of.
        let is_unplaced =
            |node: &&Node| !node.member.answers() && deployment.shards[node.shard].slots.is_empty();
        let lack = if nodes.iter().any(is_unplaced) { "No known copy" } else { "No copy" };
        let nodes = Vec::from_iter(nodes.iter().filter(|node| node.shard == shard));
        let number = (deployment.mode == Mode::Cluster && !deployment.shards[shard].slots.is_empty())
            .then_some(number);
        let detail = |node: &Node| match (state(deployment, node), deployment.lag_of(node)) {
            ("up", _) => counted(node.keys() as usize, "key"),
            ("in sync" | "following", Some(lag)) => format!("lag {}", size(lag)),
            (state, _) => state.to_owned(),
        };
        html! {
            @for node in &nodes { (self.row(&node.member, Role::of(deployment, node), number, &detail(node))) }
            @if let Some(number) = number.filter(|_| nodes.is_empty() && !self.is_dense) {
                div.row.vacant { (lack) " of shard " (number) }
            }
        }
    }

    fn row(&self, member: &Member, role: Role, shard: Option<usize>, detail: &str) -> Html {
        let trouble = self.trouble(member);
        let (class, detail) = trouble.map_or(("", detail), |(tone, what)| (tone.class(), what));
        let of_shard = shard.map(|number| format!(" of shard {number}")).unwrap_or_default();
        let label = format!("{}{of_shard}, {member}, {detail}", role.name);
        html! {
            a.row.(class) href=(View::of_member(member).link()) title=(label) aria-label=(label) data-member=(member) data-shard=[shard] {
                @if self.is_dense {
                    @if let Some((tone, _)) = trouble { (tone) } @else { (role.badge()) }
                    @if let Some(number) = shard { (number) }
                } @else {
                    (role.badge())
                    span.what {
                        b { (role.name) }
                        small { @if let Some(number) = shard { "shard " (number) " · " } "port " (member.address.port) }
                    }
                    span.state { @if let Some((tone, _)) = trouble { (tone) } (detail) }
                }
            }
        }
    }

    /// A member's absence, or the name of its gravest finding that is more than a risk.
    fn trouble(&self, member: &Member) -> Option<(Tone, &'static str)> {
        if !member.answers() {
            return Some((Tone::Bad, reach(member)));
        }
        let finding =
            self.findings_of(member).find(|it| it.gravity < Gravity::Risk && !REPORTS.contains(&it.name))?;
        Some((Tone::of(finding.gravity), finding.name))
    }

    fn findings_of(&self, member: &Member) -> impl Iterator<Item = &Finding> {
        let address = member.to_string();
        self.picture.findings.iter().filter(move |finding| finding.members.contains(&address))
    }

    /// A host's agent, and the virtual IPs that it holds.
    fn agent(&self, host: &Host, nodes: &[&Node]) -> Html {
        let deployment = self.deployment;
        let has = |name| nodes.iter().any(|node| self.findings_of(&node.member).any(|it| it.name == name));
        let asks =
            deployment.sentinels.iter().flat_map(|one| &one.agents).any(|all| all.contains(&host.name));
        let reported = nodes.iter().find_map(|node| deployment.agent_state(node));
        let trouble = match reported {
            Some(state) if !["holding", "ready"].contains(&state) => Some(state.replace('-', " ")),
            _ if has("agent-unable") => Some("misconfigured".into()),
            _ if has("agent-missing") => Some("missing".into()),
            _ => None,
        };
        let held = deployment
            .virtual_ips
            .iter()
            .filter(|ip| deployment.holder_of(ip).is_some_and(|it| it.member.host == host.name));
        let row = |role: Role, state: Html| html! { div.row { (role.badge()) span.what { b { (role.name) } } span.state { (state) } } };
        html! {
            @if let Some(trouble) = trouble {
                (row(AGENT, html! { (Tone::Note) (trouble) }))
            } @else if asks || reported.is_some() {
                (row(AGENT, html! { "up" }))
            }
            @for ip in held { (row(VIRTUAL_IP, html! { (ip.address.host) })) }
        }
    }

    /// The sentence that names the successor if a master's host fails. Only an in-sync set tells that beforehand.
    fn takeover(&self, master: &Node) -> Html {
        let deployment = self.deployment;
        let can_succeed = |node: &&Node| {
            node.member.answers() && node.member.host != master.member.host && deployment.is_in_set(node)
        };
        let successors = Vec::from_iter(deployment.replicas_of(master.shard).filter(can_succeed));
        let place = self.order.iter().position(|shard| *shard == master.shard);
        html! {
            @if successors.is_empty() { "A replica" }
            @for (at, node) in successors.iter().enumerate() { @if at > 0 { " or " } (member_link(&node.member.to_string())) }
            " takes over "
            @if let (Mode::Cluster, Some(place)) = (deployment.mode, place) { "shard " (place + 1) " " }
            "from " (member_link(&master.member.to_string())) "."
        }
    }

    fn consequences(&self, host: &Host, nodes: &[&Node]) -> Html {
        if host.is_down {
            return html! { p { (stop_verdict(host)) } p { "No member on this host answers. The findings say what to do." } };
        }
        let masters = nodes.iter().filter(|node| node.member.answers() && self.deployment.serves(node));
        let harms = [("Service would stop", &host.loss.stops), ("Data would be lost", &host.loss.loses)];
        html! {
            h3 { "If it fails now" }
            div {
                @if self.picture.findings.iter().any(|finding| finding.gravity == Gravity::Outage) {
                    p { span.tag.bad { (Tone::Bad) "Clients are refused already" } }
                } @else if host.loss.is_harmless() {
                    p { span.tag.good { (Tone::Good) "Service goes on, with its data" } }
                    ul { @for it in masters { li { (self.takeover(it)) } } }
                }
                @for (harm, reasons) in harms.iter().filter(|(_, reasons)| !reasons.is_empty()) {
                    p { span.tag.bad { (Tone::Bad) (harm) } }
                    ul { @for reason in *reasons { li { (prose(reason)) } } }
                }
            }
            h3 { "If you want to stop it" }
            p { (stop_verdict(host)) }
            p.obstacle { @if let Some(why) = host.obstacle.as_ref().or(host.obstacle_elsewhere.as_ref()) { (prose(why)) } }
        }
    }
}

fn stop_verdict(host: &Host) -> Html {
    let (tone, text) = if host.is_down {
        (Tone::Bad, "Down")
    } else if host.obstacle.is_some() || host.obstacle_elsewhere.is_some() {
        (Tone::Note, "Must not stop")
    } else {
        (Tone::Good, "Safe to stop")
    };
    html! { span.stop { (tone) (text) } }
}
