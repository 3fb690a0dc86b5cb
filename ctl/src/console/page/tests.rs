//! Pages of deployments that are too large or too elaborate to start. `REDOUBT_CONSOLE_PAGES` names a folder that gets
//! them as files, to look at beside a copy of `style.css`.

use std::time::Duration;

use redoubt_admin::deployment::{
    Absence, Deployment, ExtraChecks, Member, Node, Route, Sentinel, Shard, VirtualIp,
};
use redoubt_admin::link::info::Info;
use redoubt_admin::link::{Address, Fields};

use super::*;
use crate::console::board::Picture;

fn member(host: usize, port: usize, info: String) -> Member {
    let address = Address { host: format!("10.0.0.{}", host + 1), port: port as u16 };
    let users = Some([("default".into(), "on nopass ~* &* +@all".into())].into());
    Member { users, ..Member::new(address, Info::parse(&info)) }
}

/// A cluster whose shards have their nodes on neighbouring hosts, in four zones.
fn cluster(hosts: usize, shards: usize, copies: usize) -> Deployment {
    let node = |at: usize| {
        let (shard, copy) = (at / copies, at % copies);
        let role = if copy == 0 { "master" } else { "slave\nmaster_link_status:up\nslave_repl_offset:900" };
        let host = (shard + copy) % hosts;
        let info =
            format!("run_id:{at}\nrole:{role}\nmaster_repl_offset:1000\navailability_zone:zone-{}", host % 4);
        let config = Some(Default::default());
        Node { member: member(host, 7000 + shard, info), shard, id: None, config, cluster: None }
    };
    let edge = |shard: usize| (shard * 16384 / shards) as u16;
    let shard = |at| Shard { master: at * copies, slots: (edge(at)..edge(at + 1)).collect() };
    Deployment::of_shards((0..shards * copies).map(node).collect(), (0..shards).map(shard).collect())
}

fn board(deployment: Deployment) -> Board {
    Board::new(Picture::of(deployment, ExtraChecks::default(), Duration::ZERO))
}

fn page(name: &str, board: &Board) -> String {
    let page = draw(board, &View::default(), &[]).into_string();
    if let Ok(folder) = std::env::var("REDOUBT_CONSOLE_PAGES") {
        std::fs::write(format!("{folder}/{name}.html"), &page).unwrap();
    }
    page
}

#[test]
fn one_node_of_two_hundred_that_is_down_is_named_and_marked() {
    let mut deployment = cluster(20, 100, 2);
    assert!(page("large", &board(deployment.clone())).contains("All is well"));
    let master = &mut deployment.nodes[54].member;
    (master.absence, master.info) = (Some(Absence::Down("It does not answer.".into())), Info::default());
    let page = page("large-outage", &board(deployment));
    assert!(page.contains("<b>Outage:</b> Master 10.0.0.8:7027 is down."));
    assert_eq!(
        ["data-member=", "\"row bad\"", "\"host card bad\""].map(|it| page.matches(it).count()),
        [200, 1, 1]
    );
    assert!(page.len() < 200_000, "{}", page.len());
}

/// Three hosts with a virtual IP, the last of which lacks its agent.
fn under_sentinels() -> Deployment {
    let mut deployment = Deployment { mode: Mode::Sentinel, name: "orders".into(), ..cluster(3, 1, 3) };
    for (copy, node) in deployment.nodes.iter_mut().enumerate() {
        node.member.info.read(&format!("\ninsync_state:serving\ninsync_copy:{copy}\ninsync_set:0,1"));
    }
    let at = |host: usize, port: &str| {
        Fields::from([("ip".into(), format!("10.0.0.{}", host + 1)), ("port".into(), port.into())])
    };
    deployment.sentinels.extend((0..3).map(|host| Sentinel {
        member: member(host, 26379, "sentinel_masters:1".into()),
        id: host.to_string(),
        master: at(0, "7000").into_iter().chain([("quorum".into(), "2".into())]).collect(),
        replicas: vec![at(1, "7000"), at(2, "7000")],
        peers: vec![at((host + 1) % 3, "26379"), at((host + 2) % 3, "26379")],
        insync: Fields::new(),
        agents: Some(vec!["10.0.0.1".into(), "10.0.0.2".into()]),
    }));
    deployment.virtual_ips.push(VirtualIp {
        address: "10.0.0.100:7000".parse().unwrap(),
        run_id: Ok("0".into()),
        route: Route::Near,
    });
    deployment
}

#[test]
fn no_host_may_stop_while_the_set_is_blocked() {
    let mut deployment = Deployment { virtual_ips: Vec::new(), ..under_sentinels() };
    for sentinel in &mut deployment.sentinels {
        (sentinel.insync, sentinel.agents) = ([("state".into(), "blocked".into())].into(), None);
    }
    assert!(
        board(deployment)
            .picture
            .hosts
            .iter()
            .all(|host| host.obstacle.as_ref().is_some_and(|why| why.starts_with("The in-sync set")))
    );
}

#[test]
fn the_map_has_roles_zones_agents_and_the_virtual_ip() {
    let page = page("virtual-ip", &board(under_sentinels()));
    let cards = Vec::from_iter(page.split("data-host=").skip(1));
    let expected = [
        ["Master", "10.0.0.100", "zone-0"],
        ["In-sync replica", "Agent", "lag 100 B"],
        ["Spare", "missing", "Sentinel"],
    ];
    for (host, texts) in expected.iter().enumerate() {
        assert!(texts.iter().all(|text| cards[host].contains(&format!(">{text}<"))), "{}", cards[host]);
    }
}

#[test]
fn a_survey_that_fails_takes_the_old_one_off_the_page() {
    let mut board = board(cluster(3, 3, 2));
    board.post(Err("10.0.0.1:7000 does not answer.".into()));
    let page = page("no-answer", &board);
    assert!(page.contains("does not answer") && !page.contains("All is well") && !page.contains("data-host"));
}

#[test]
fn a_link_leads_to_its_view_whatever_the_members_name() {
    let view = View { is_recent: true, ..View::of_member(&"[::1]:1&history#\"ü") };
    assert_eq!(View::parse(&view.link()[1..], false), view);
}

#[test]
fn the_headline_names_an_outage_also_if_something_else_has_to_be_done_first() {
    let mut deployment = under_sentinels();
    deployment.nodes[0].member.absence = Some(Absence::Down("It does not answer.".into()));
    deployment.sentinels[1].peers[0].insert("flags".into(), "s_down".into());
    let page = page("outage-and-cut", &board(deployment));
    assert!(page.contains("members-apart") && page.contains("<b>Outage:</b> Master 10.0.0.1:7000 is down."));
}

#[test]
fn a_console_whose_password_is_refused_asks_for_its_restart() {
    let mut board = board(under_sentinels());
    assert!(!page("logged-in", &board).contains("restart the console"));
    board.post(Err(redoubt_admin::Error::new(redoubt_admin::Kind::Reply("WRONGPASS".into()), "It refuses.")));
    assert!(page("refused", &board).contains("restart the console"));
}

#[test]
fn a_dead_host_is_marked_as_down_and_the_first_command_starts_its_members() {
    for dead in [&[0][..], &[2], &[0, 2]] {
        let mut deployment = under_sentinels();
        deployment.nodes[1].member.info.redoubt_version = "1".into();
        for &host in dead {
            for member in [&mut deployment.nodes[host].member, &mut deployment.sentinels[host].member] {
                (member.absence, member.info) =
                    (Some(Absence::Down("It is silent.".into())), Info::default());
            }
        }
        let page = page("dead-host", &board(deployment));
        let first = page.split("aria-label=\"Copy ").nth(1).unwrap();
        assert!(first.starts_with("sudo systemctl start redoubt-node@7000"), "{first}");
        let card = page.split("data-host=").nth(1 + dead[0]).unwrap();
        assert!(card.contains(">Down<") && !card.contains(" stop<"), "{card}");
    }
}

#[test]
fn a_master_without_its_cable_is_not_shown_with_the_virtual_ip() {
    let mut deployment = under_sentinels();
    deployment.sentinels[0].master.insert("vip-agent".into(), "no-carrier".into());
    let page = page("no-carrier", &board(deployment));
    assert!(page.contains("<b>Outage:</b> The virtual IP") && page.contains(">no carrier<"));
    assert!(!page.contains(">10.0.0.100<"));
}

#[test]
fn a_dead_host_heads_the_page_and_is_not_said_to_lack_the_shard_that_it_served() {
    let mut deployment = cluster(3, 3, 2);
    // Its master has been replaced, and now forms a shard without slots.
    deployment.shards[0].master = 1;
    deployment.nodes[1].member.info = Info::parse("run_id:1\nrole:master");
    deployment.nodes[0].shard = 3;
    deployment.shards.push(Shard { master: 0, slots: (0..0).collect() });
    for node in deployment.nodes.iter_mut().filter(|node| node.member.host == "10.0.0.1") {
        (node.member.absence, node.member.info) =
            (Some(Absence::Down("It is silent.".into())), Info::default());
    }
    let page = page("dead-host-of-a-cluster", &board(deployment));
    assert!(page.contains(":</b> Host 10.0.0.1 is down."), "{page}");
    let card = page.split("data-host=").nth(1).unwrap();
    assert!(card.contains("No known copy of shard 1") && !card.contains("No copy"), "{card}");
}

#[test]
fn the_panel_of_a_host_names_the_successor_and_the_shard() {
    let text = |deployment| {
        let page = page("successor", &board(deployment));
        String::from_iter(page.split('<').filter_map(|part| Some(part.split_once('>')?.1)))
    };
    let mut deployment = cluster(3, 3, 2);
    assert!(text(deployment.clone()).contains("A replica takes over shard 2 from 10.0.0.2:7001."));
    for (copy, node) in deployment.nodes[..2].iter_mut().enumerate() {
        node.member.info.read(&format!("\ninsync_state:serving\ninsync_copy:{copy}\ninsync_set:0,1"));
    }
    assert!(text(deployment).contains("10.0.0.2:7000 takes over shard 1 from 10.0.0.1:7000."));
}

#[test]
fn a_planned_change_of_the_master_is_titled_as_a_switchover() {
    use redoubt_history::{Cause, Event, Failover, Record};
    for (cause, title) in
        [(Cause::Switchover, "Switchover"), (Cause::Shutdown, "Switchover"), (Cause::Down, "Failover")]
    {
        let event = Event::Failover(Box::new(Failover { cause: Some(cause), ..Failover::default() }));
        let entry = crate::verbs::monitoring::history::Entry {
            record: Record { time_ms: 1, event },
            seen_by: Vec::new(),
        };
        assert_eq!(timeline::title(&entry), title);
    }
}
