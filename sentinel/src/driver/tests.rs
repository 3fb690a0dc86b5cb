//! The cost of requests and events beside many clients, counted in clients visited, and what INFO says of clients.

use std::sync::Arc;

use redoubt_net::listen::Ports;
use redoubt_net::tls::{Audience, Certificates};
use redoubt_wire::service::{LOADING, Supervision};
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc::unbounded_channel;

use super::server::{Remote, Terms, serve};
use super::*;
use crate::core::config::Config;

/// A driver without masters, whose clients are connected by pipes.
struct Bench {
    driver: Driver,
    queue: UnboundedReceiver<Event>,
    ends: Vec<DuplexStream>,
}

impl Bench {
    async fn with_clients(count: u64) -> Bench {
        let mut config = Config::new(|_| true);
        config.globals.my_id = Some("1".repeat(40));
        let core = Core::new(config, Default::default(), 1, super::clock::now());
        let settings = Settings::default();
        let acl = Acl::at_start(&settings.acl, None, None).unwrap();
        let (events, queue) = unbounded_channel();
        let terms = Terms { keepalive_s: 0, query_limit: usize::MAX, traffic: Arc::default(), events };
        let certificates = Certificates::default();
        let ports = Ports::new(tokio::runtime::Handle::current(), certificates.clone(), Audience::Clients);
        let state_file = StateFile::new("never-written.conf".into(), Vec::new());
        let files = Files { state_file, included: Included::default(), declared: None };
        let service = Service::start(Supervision::No, LOADING);
        let sockets = Sockets { ports, http: Default::default(), certificates };
        let driver = Driver::new(core, settings, acl, sockets, files, service, &terms);
        let (mut bench, terms) = (Bench { driver, queue, ends: Vec::new() }, Arc::new(terms));
        for id in 0..count {
            let (theirs, ours) = tokio::io::duplex(1 << 16);
            serve(ClientId(id), Remote { is_local: true, ..Remote::default() }, ours, &terms);
            bench.ends.push(theirs);
            bench.take_event().await;
        }
        bench
    }

    async fn take_event(&mut self) {
        let event = self.queue.recv().await.unwrap();
        self.driver.take(event);
    }

    /// Sends a request as a client, and runs the event loop once.
    async fn request(&mut self, client: usize, line: &str) {
        self.ends[client].write_all(format!("{line}\r\n").as_bytes()).await.unwrap();
        self.take_event().await;
        assert_eq!(self.driver.clients.due(), Ms::MAX);
    }

    fn field(&self, name: &str) -> usize {
        let text = info::text(&self.driver, &[], self.driver.now());
        text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok()).unwrap()
    }
}

#[tokio::test]
async fn requests_and_events_cost_the_same_beside_many_other_clients() {
    let mut costs = Vec::new();
    for count in [10, 100] {
        let mut bench = Bench::with_clients(count).await;
        for client in 2..count as usize {
            bench
                .request(client, if client % 2 == 0 { "SUBSCRIBE +odown" } else { "CLIENT TRACKING ON" })
                .await;
        }
        bench.driver.clients.all.visits.set(0);
        for line in
            ["PING", "CLIENT SETINFO LIB-NAME x", "CLIENT TRACKING ON REDIRECT 1", "INFO", "SENTINEL MASTERS"]
        {
            bench.request(0, line).await;
        }
        bench.request(1, "PSUBSCRIBE +s*").await;
        let now = bench.driver.now();
        bench.driver.clients.publish("+sdown", "master m", now);
        bench.driver.clients.check(bench.driver.acl.default_user(), now);
        bench.driver.take(Event::ClientGone(ClientId(1)));
        costs.push(bench.driver.clients.all.visits.get());
    }
    assert!(costs[0] > 0 && costs[0] == costs[1], "{costs:?}");
}

#[tokio::test]
async fn info_measures_buffers_subscriptions_and_tracking() {
    let mut bench = Bench::with_clients(3).await;
    bench.request(0, &format!("PING {}", "x".repeat(3000))).await;
    let peaks = |bench: &Bench| {
        ["input", "output"].map(|way| bench.field(&format!("client_recent_max_{way}_buffer")))
    };
    assert_eq!(peaks(&bench), [3007, 3009]);
    for later in [10_000, 20_000] {
        bench.driver.facts.sample(0, super::clock::now() + later);
    }
    assert_eq!(peaks(&bench), [0, 0]);

    let names = ["pubsub_channels", "pubsub_patterns", "tracking_clients", "tracking_total_prefixes"];
    bench.request(0, "CLIENT TRACKING ON BCAST PREFIX a PREFIX b").await;
    bench.request(0, "SUBSCRIBE one two three").await;
    bench.request(0, "UNSUBSCRIBE three").await;
    bench.request(1, "SUBSCRIBE one").await;
    bench.request(0, "PSUBSCRIBE *").await;
    assert_eq!(names.map(|name| bench.field(name)), [2, 1, 1, 2]);
    bench.driver.take(Event::ClientGone(ClientId(0)));
    assert_eq!(names.map(|name| bench.field(name)), [1, 0, 0, 0]);
}

#[tokio::test]
async fn a_killed_client_leaves_the_table_at_once() {
    let mut bench = Bench::with_clients(3).await;
    bench.request(0, "CLIENT KILL ID 2").await;
    assert_eq!(bench.field("connected_clients"), 2);
}

#[tokio::test]
async fn an_anonymous_client_has_few_subscriptions() {
    let mut bench = Bench::with_clients(1).await;
    bench.driver.clients.all.get_mut(&ClientId(0)).unwrap().is_anonymous = true;
    for channel in 0..110 {
        bench.request(0, &format!("SUBSCRIBE {channel}")).await;
    }
    assert_eq!(bench.field("pubsub_channels"), 100);
}
