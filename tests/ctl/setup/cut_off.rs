//! A master's host that loses the other hosts: with applications that still reach it, and with its route withdrawn.

use std::io::{self, Write};
use std::time::Duration;

use nix::sys::signal::Signal;
use redoubt_harness::wait;
use redoubt_net::blocking::Connection;

use super::libraries::{
    IOREDIS_SUBSCRIBER, PYTHON_AND_NODE_JS, Running, all_go_on, all_is_kept, host_of, master, set_up,
};
use super::{LIMIT, Site, on_a_site};

const ASK_FOR_MASTER: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";

/// Cuts the host of `node` off from the other two, and waits for its successor.
pub(super) async fn cut_off(site: &Site, node: &str, is_cluster: bool) -> String {
    let host = host_of(site, node);
    for other in (0..3).filter(|other| *other != host) {
        site.net.silence(host, other).unwrap();
    }
    master(site, is_cluster).await
}

/// A connection of the application, on which each of `lines` has been answered without an error.
fn after(site: &Site, node: &str, lines: &[&str]) -> io::Result<Connection> {
    let mut connection = site.open(node)?;
    for line in [&site.login_of_application()[..]].iter().chain(lines) {
        connection.write_all(format!("{line}\r\n").as_bytes())?;
        assert_eq!(connection.receive()?.error_text(), None, "{line}");
    }
    Ok(connection)
}

/// Waits until the other end closes a connection on which nothing is sent.
async fn is_closed(mut connection: Connection, what: &str) {
    let ends = async || match connection.receive().map_err(io::Error::from) {
        Err(error) if !matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::calmly_until(&format!("{what} is sent away"), Duration::from_secs(30), ends).await.unwrap();
}

async fn send_listeners_away(site: &mut Site, mode: &str) {
    let is_cluster = mode == "cluster";
    set_up(site, mode, "3s").await;
    let old = master(site, is_cluster).await;
    let subscriber = after(site, &old, &["SUBSCRIBE news"]).unwrap();
    let cache = after(site, &old, &["HELLO 3", "CLIENT TRACKING ON", "GET {k}price"]).unwrap();
    assert_ne!(cut_off(site, &old, is_cluster).await, old);
    is_closed(subscriber, "the subscriber").await;
    is_closed(cache, "the client with a cache").await;
    assert!(after(site, &old, &["PSUBSCRIBE *"]).is_err(), "a new subscriber is closed too");
    let refusal = site.ask(&old, "PUBLISH news hello").unwrap_err();
    assert!(refusal.starts_with("MASTERDOWN") || refusal.starts_with("CLUSTERDOWN"), "{refusal}");
}

#[test]
fn with_netns_a_replaced_master_sends_listeners_away_under_sentinels() {
    on_a_site(
        "setup::cut_off::with_netns_a_replaced_master_sends_listeners_away_under_sentinels",
        async |site| {
            send_listeners_away(site, "sentinel").await;
        },
    );
}

#[test]
fn with_netns_a_replaced_master_sends_listeners_away_in_a_cluster() {
    on_a_site(
        "setup::cut_off::with_netns_a_replaced_master_sends_listeners_away_in_a_cluster",
        async |site| {
            send_listeners_away(site, "cluster").await;
        },
    );
}

#[test]
fn with_netns_with_python_with_node_js_applications_leave_a_host_that_is_cut_off() {
    on_a_site(
        "setup::cut_off::with_netns_with_python_with_node_js_applications_leave_a_host_that_is_cut_off",
        async |site| {
            set_up(site, "sentinel", "3s").await;
            let all = PYTHON_AND_NODE_JS.iter().chain([&IOREDIS_SUBSCRIBER]);
            let mut applications = Vec::from_iter(all.map(|each| Running::start(site, *each)));
            all_go_on(&mut applications, "at first").await;
            // The libraries ask this host's Sentinel first.
            assert_eq!(master(site, false).await, "10.0.0.1:6379");
            let new = cut_off(site, "10.0.0.1:6379", false).await;
            all_go_on(&mut applications, "in the partition").await;
            all_is_kept(site, &applications, &new).await;

            let sentinel = "10.0.0.1:26379";
            let names_none = async || match site.ask(sentinel, ASK_FOR_MASTER) {
                Ok(address) if address.is_empty() => Ok(()),
                other => Err(format!("{other:?}")),
            };
            wait::calmly_until("the Sentinel names no master", LIMIT, names_none).await.unwrap();
            assert!(site.ask(sentinel, "CLIENT SETINFO lib-name Lettuce").is_err());
            assert_eq!(site.ask(sentinel, "CLIENT SETINFO lib-name redis-py").unwrap(), "OK");
        },
    );
}

#[test]
fn with_netns_a_master_that_serves_without_its_voters_stays_named() {
    on_a_site(
        "setup::cut_off::with_netns_a_master_that_serves_without_its_voters_stays_named",
        async |site| {
            set_up(site, "sentinel", "3s").await;
            let (node, sentinel) = (master(site, false).await, "10.0.0.3:26379");
            for host in [0, 1] {
                site.programs[&host]["sentinel.conf"].signal(Signal::SIGKILL).unwrap();
            }
            let is_alone = async || match site
                .ask_after(sentinel, &site.login_at("sentinels"), "SENTINEL CKQUORUM mymaster")?
                .error_text()
            {
                Some(_) => Ok(()),
                None => Err("it has a quorum".to_owned()),
            };
            wait::calmly_until("the Sentinel misses the others", LIMIT, is_alone).await.unwrap();
            assert_eq!(site.answer(sentinel, ASK_FOR_MASTER).await, node.replace(':', " "));
            assert!(site.answer(sentinel, "SENTINEL MASTER mymaster").await.contains(" flags master "));
            assert_eq!(site.ask(sentinel, "CLIENT SETINFO lib-name Lettuce").unwrap(), "OK");
        },
    );
}

#[test]
fn with_netns_a_host_whose_route_is_withdrawn_is_silent() {
    on_a_site("setup::cut_off::with_netns_a_host_whose_route_is_withdrawn_is_silent", async |site| {
        set_up(site, "sentinel", "20s").await;
        let host = host_of(site, &master(site, false).await);
        let address = site.net.host(host).address.to_string();
        let change_routes = |verb| {
            for other in (0..3).filter(|other| *other != host) {
                site.net.host(other).ip(&["route", verb, "unreachable", &address]).unwrap();
            }
        };
        change_routes("add");
        site.net.unplug(host).unwrap();
        master(site, false).await;
        site.net.plug(host).unwrap();
        change_routes("del");
        site.healthy().await;
        site.ctl("history").await.ends(0, &["whose host had stopped answering"]);
    });
}
