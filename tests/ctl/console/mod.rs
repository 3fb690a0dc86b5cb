//! `console`: who gets a page, what it keeps to itself, and what it costs. `browser.rs` has the tests in Chromium.

mod browser;

use std::io::{Read, Write};
use std::process::Stdio;
use std::time::{Duration, Instant};

use redoubt_harness::binaries::{Binaries, built};
use redoubt_harness::cluster::{Cluster, LIMIT, Shape, key_in};
use redoubt_harness::deployment::{self, Deployment};
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;
use redoubt_net::blocking::Stream;
use redoubt_net::tls::authority::Authority;
use redoubt_net::tls::{Certificates, Purpose};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use crate::{ctl, node, program, scratch, under_sentinels};

const HOST: &str = "Host: localhost";

/// A running console, or the program that has started it.
struct Console {
    process: Child,
    /// The output up to the address.
    said: String,
    url: String,
    /// The socket's address.
    address: String,
    /// The page's path, which holds the token.
    path: String,
    tls: Option<Certificates>,
}

impl Console {
    async fn of(member: &Server, options: &[&str]) -> Console {
        Console::started_by(program().args(["console", &member.addr().to_string()]).args(options)).await
    }

    async fn started_by(command: &mut Command) -> Console {
        let mut process = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let (mut output, mut said) = (BufReader::new(process.stdout.as_mut().unwrap()), String::new());
        while !said.contains("://") {
            assert_ne!(output.read_line(&mut said).await.unwrap(), 0, "no address in: {said}");
        }
        let url = said.split_whitespace().next_back().unwrap().to_owned();
        let (address, path) = url.split_once("://").unwrap().1.split_once('/').unwrap();
        Console { process, said, address: address.into(), path: format!("/{path}"), url, tls: None }
    }

    /// Sends a request, in which `@` stands for the page's path. Returns the whole response.
    fn ask(&self, request: &str, headers: &str) -> String {
        let socket = std::net::TcpStream::connect(&self.address).unwrap();
        socket.set_read_timeout(Some(LIMIT)).unwrap();
        let (mut stream, mut response) = (Stream::new(socket, self.tls.as_ref()).unwrap(), String::new());
        let request = format!("{} HTTP/1.1\r\n{headers}\r\n\r\n", request.replace('@', &self.path));
        stream.write_all(request.as_bytes()).unwrap();
        // A request that is refused unread ends with a reset.
        drop(stream.read_to_string(&mut response));
        response
    }

    /// Waits until the page with this query has all the texts.
    async fn shows(&self, query: &str, texts: &[&str]) -> String {
        let probe = async || {
            let page = self.ask(&format!("GET @?{query}"), HOST);
            if texts.iter().all(|text| page.contains(text)) { Ok(page) } else { Err(page) }
        };
        wait::calmly_until(&format!("the page shows {texts:?}"), LIMIT, probe).await.unwrap()
    }
}

async fn tell(server: &Server, line: &str) {
    server.ask::<redis::Value>(&Vec::from_iter(line.split(' '))).await.unwrap();
}

#[tokio::test]
async fn only_a_request_with_the_token_and_the_right_host_gets_anything() {
    let scratch = scratch();
    let mut node = ServerSpec::with_file("node", &node(), &[]).start(&scratch).await.unwrap();
    let (console, other) = (Console::of(&node, &[]).await, Console::of(&node, &[]).await);
    assert!(console.url.starts_with("http://127.0.0.1:"));
    for (request, headers, status) in [
        ("GET @", HOST, "200"),
        ("GET @", "Host: [::1]:9", "200"),
        ("GET /", HOST, "403"),
        ("GET /style.css", HOST, "403"),
        (format!("GET {}", other.path).as_str(), HOST, "403"),
        ("GET @", "Host: localhost.example", "403"),
        ("GET @", "Accept: */*", "403"),
        ("POST @", HOST, "405"),
        ("GET @nothing", HOST, "404"),
        (format!("GET {}", console.path.trim_end_matches('/')).as_str(), HOST, "302"),
    ] {
        let response = console.ask(request, headers);
        assert_eq!(&response[9..12], status, "{request} with {headers}");
        assert!(response.contains("content-security-policy: default-src 'none';"), "{response}");
        assert_eq!(response.contains(&node.addr().to_string()), status == "200", "{response}");
    }
    assert!(console.ask("GET @", &format!("Cookie: {}", "x".repeat(8192))).starts_with("HTTP/1.1 431"));
    node.kill().unwrap();
    assert!(!console.shows("", &["No answer"]).await.contains("data-host"));
    node.restart().await.unwrap();
    console.shows("", &["data-host"]).await;
}

#[tokio::test]
async fn the_surveys_of_many_nodes_share_their_connections() {
    let cluster = Cluster::start(&Shape::of(&node(), 11, 0), scratch()).await.unwrap();
    let console = Console::of(&cluster.nodes[0], &[]).await;
    let survey = || -> u64 {
        let response = console.ask("GET @", HOST);
        response.lines().find_map(|line| line.strip_prefix("redoubt-survey: ")).unwrap().parse().unwrap()
    };
    let connections_at = async |number| -> u64 {
        let has_come = async || (survey() >= number).then_some(()).ok_or("an earlier one");
        wait::calmly_until("the survey has come", LIMIT, has_come).await.unwrap();
        cluster.nodes[10].info("stats").await.unwrap()["total_connections_received"].parse().unwrap()
    };
    // The first surveys come with further questions, over connections of their own.
    let before = connections_at(5).await;
    let opened = connections_at(15).await - before;
    assert!(opened < 11, "{opened} connections in ten surveys");
}

#[tokio::test]
async fn another_address_takes_tls_or_the_word_of_a_proxy() {
    let scratch = scratch();
    let node = ServerSpec::with_file("node", &node(), &[]).start(&scratch).await.unwrap();
    let entry = node.addr().to_string();
    ctl(["console", &entry, "--listen", "0.0.0.0:0"]).await.ends(1, &["unencrypted", "--https-cert"]);
    ctl(["console", &entry, "--listen", &entry]).await.ends(1, &["Cannot listen", "--listen"]);
    ctl(["console", &entry, "--https-cert", "absent.crt", "--https-key", "absent.key"])
        .await
        .ends(1, &["--https-cert", "absent.crt"]);

    let settings = Authority::new("test").unwrap().equip(scratch.path(), "console", &["127.0.0.1"]).unwrap();
    let [cert, key] =
        [&settings.cert_file, &settings.key_file].map(|it| it.as_ref().unwrap().to_str().unwrap());
    let mut console = Console::of(&node, &["--https-cert", cert, "--https-key", key]).await;
    assert!(console.url.starts_with("https://") && !console.ask("GET @", HOST).contains(&entry));
    console.tls = Some(Certificates::load(&settings, Purpose::Client).unwrap());
    console.shows("", &[&entry]).await;

    let port = redoubt_harness::ports::PortLease::take().unwrap();
    let address = port.addr().to_string();
    let console =
        Console::of(&node, &["--listen", &address, "--behind-proxy", "--public-name", "ops.example"]).await;
    let console = Console { address, ..console };
    assert!(console.url.starts_with("https://ops.example/"));
    for (word, is_served) in [
        ("X-Forwarded-Proto: https", true),
        ("X-Forwarded-Proto: http", false),
        ("X-Forwarded-Proto: https, https", true),
        ("X-Forwarded-Proto: https, http", false),
        ("A: b", false),
    ] {
        assert_eq!(
            console.ask("GET @", &format!("Host: ops.example\r\n{word}")).contains(&entry),
            is_served,
            "{word}"
        );
    }
}

#[tokio::test]
async fn twenty_pages_share_one_survey_and_a_hung_member_stalls_none() {
    let deployment = under_sentinels(&[], &[]).await;
    let [master, hung, other] = &deployment.nodes[..] else { unreachable!() };
    let began = Instant::now();
    let console = Console::of(&deployment.sentinels[0], &["--probe-timeout", "2s"]).await;
    std::thread::scope(|scope| {
        for _ in 0..20 {
            scope.spawn(|| {
                for _ in 0..10 {
                    assert!(console.ask("GET @", HOST).contains("id=\"verdict\""));
                    std::thread::sleep(Duration::from_millis(200));
                }
            });
        }
    });
    // Each survey sends one ACL LIST.
    let figures = &master.info("commandstats").await.unwrap()["cmdstat_acl|list"];
    let surveys: u64 = figures.split(['=', ',']).nth(1).unwrap().parse().unwrap();
    println!("200 requests and {surveys} surveys in {:.1?}", began.elapsed());
    assert!(surveys <= began.elapsed().as_secs() + 1);

    hung.freeze().unwrap();
    let is_down = format!("{}, down", hung.addr());
    console.shows("", &[&is_down]).await;
    tell(other, "CONFIG SET maxclients 777").await;
    console.shows("", &[&is_down, "settings-differ"]).await;
}

#[tokio::test]
async fn the_timeline_keeps_the_events_of_a_member_that_has_stopped() {
    let mut deployment = under_sentinels(&[], &[]).await;
    let console = Console::of(&deployment.sentinels[0], &[]).await;
    let query = format!("history&member={}", deployment.nodes[2].addr());
    console.shows(&query, &["started version"]).await;
    deployment.nodes[2].kill().unwrap();
    console.shows(&query, &["started version", "records are missing"]).await;
}

#[tokio::test]
async fn the_mark_of_a_restore_shows_within_a_few_surveys_and_only_with_its_start() {
    let scratch = scratch();
    let node = ServerSpec::with_file("node", &node(), &[]).start(&scratch).await.unwrap();
    let console = Console::of(&node, &[]).await;
    let number = |page: &str| -> u64 {
        page.lines().find_map(|line| line.strip_prefix("redoubt-survey: ")).unwrap().parse().unwrap()
    };
    let is_quiet = async || (number(&console.ask("GET @", HOST)) > 4).then_some(()).ok_or("it is early");
    wait::calmly_until("the history is read only now and then", LIMIT, is_quiet).await.unwrap();
    tell(&node, &format!("SET redoubtctl-restore:source /{}", "x".repeat(1 << 20))).await;
    let before = number(&console.ask("GET @", HOST));
    let page = console.shows("", &["restore-unfinished"]).await;
    assert!(
        number(&page) < before + 7 && page.len() < 100_000,
        "{before}, {}, {}",
        number(&page),
        page.len()
    );
}

/// Checks the page of a master that has slow commands and a secret of its own.
async fn a_members_page_keeps_secrets(binaries: Binaries, history: &str) {
    let shape = deployment::Shape { down_after_ms: 30_000, ..deployment::Shape::usual(binaries) };
    let adapt =
        |_, node: ServerSpec| node.line("slowlog-log-slower-than 0").line("rename-command GET hush-get");
    let deployment = Deployment::start_adapted(&shape, scratch(), adapt, |_, one| one).await.unwrap();
    let master = &deployment.nodes[0];
    // A transaction keeps the Sentinels' commands from displacing these in the slow log.
    let mut commands = redis::pipe();
    for line in [
        "SET hush-key hush-value",
        "hush-get hush-key",
        "CONFIG SET masterauth hush-pass",
        "CONFIG SET slowlog-log-slower-than -1",
    ] {
        commands.add_command(redis::Cmd::new()).arg(Vec::from_iter(line.split(' ')));
    }
    let client = redis::Client::open(format!("redis://{}", master.addr())).unwrap();
    commands.atomic().exec(&mut client.get_connection().unwrap()).unwrap();
    let console = Console::of(&deployment.sentinels[0], &[]).await;
    let texts = [">SET<", ">CONFIG SET<", ">masterauth<", "not shown", ">slowlog-log-slower-than<", ">-1<"];
    let page = console.shows(&format!("member={}", master.addr()), &texts).await;
    let page = page + &console.shows("", &["<b>Master</b>", history]).await;
    assert!(!page.to_lowercase().contains("hush"), "{page}");
}

#[tokio::test]
async fn a_members_page_has_no_keys_values_or_secrets() {
    a_members_page_keeps_secrets(Binaries::locate(None, None).unwrap(), "started version").await;
}

#[tokio::test]
async fn with_redis_server_a_members_page_has_no_keys_values_or_secrets() {
    a_members_page_keeps_secrets(Binaries::redis().unwrap(), "keeps no records").await;
}

#[tokio::test]
async fn slots_that_move_are_shown_in_both_ways_of_moving() {
    let shape = Shape { node_timeout_ms: 30_000, ..Shape::of(&node(), 2, 0) };
    let cluster =
        Cluster::start(&shape.line("cluster-slot-migration-rate-limit 1"), scratch()).await.unwrap();
    let (first, second) = (cluster.id(0).await.unwrap(), cluster.id(1).await.unwrap());
    for slot in 0..20 {
        tell(&cluster.nodes[0], &format!("SET {} {}", key_in(slot), "x".repeat(100_000))).await;
    }
    tell(&cluster.nodes[0], &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 999 NODE {second}")).await;
    let console = Console::of(&cluster.nodes[0], &[]).await;
    console.shows("", &["Moving 1,000 slots", "to shard 2", "of 20 keys"]).await;
    tell(&cluster.nodes[0], "CLUSTER CANCELSLOTMIGRATIONS").await;
    tell(&cluster.nodes[1], &format!("CLUSTER SETSLOT 16000 MIGRATING {first}")).await;
    console.shows("", &["Moving 1 slot<", "to shard 1"]).await;
}

#[tokio::test]
async fn the_deployment_of_make_up_has_a_console_and_heals_after_the_kill_that_it_suggests() {
    let scratch = scratch();
    let mut up = Command::new(built("redoubt-demo").unwrap());
    up.args("up --init --console --archive --restart-after-ms 100".split(' '));
    up.env("REDOUBTCTL_PROBE_TIMEOUT", "5s");
    let console = Console::started_by(up.env("TMPDIR", scratch.path()).env("REDISCLI_AUTH", "another")).await;
    console.shows("", &["All is well", "In-sync replica", "Spare", "The archive reaches to"]).await;
    let kill = console.said.lines().find(|line| line.contains("kill -9")).unwrap();
    crate::run(Command::new("sh").args(["-c", kill])).await.ends(0, &[]);
    console.shows("history", &["All is well", "Restart after a crash"]).await;
}
