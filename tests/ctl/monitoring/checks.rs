//! The health checks of real nodes and Sentinels, and the directives that open their port.

use redoubt_harness::binaries::Binaries;
use redoubt_harness::client;
use redoubt_harness::server::ServerSpec;

use super::*;
use crate::{node, scratch};

const PLAIN: [&str; 2] = ["save \"\"", "repl-diskless-sync-delay 0"];

#[tokio::test]
async fn a_replica_passes_while_it_is_within_the_lag_and_a_master_while_it_takes_writes() {
    let (scratch, [of_master, of_replica]) = (scratch(), ports());
    let master = ServerSpec::with_file("master", &node(), &PLAIN)
        .line(http_port(&of_master))
        .line("user replica on >secret -@all +psync +replconf +ping");
    let mut master = master.start(&scratch).await.unwrap();
    let replica = ServerSpec::with_file("replica", &node(), &PLAIN)
        .line(http_port(&of_replica))
        .line(format!("replicaof 127.0.0.1 {}\nmasteruser replica\nmasterauth secret", master.port()));
    let replica = replica.start(&scratch).await.unwrap();
    answers(&of_master, "/master", 200, "OK").await;
    answers(&of_master, "/replica?lag=1gb", 503, "is a master").await;
    answers(&of_replica, "/master", 503, "is a replica").await;
    answers(&of_replica, "/replica", 200, "OK").await;
    answers(&of_replica, "/ready", 200, "OK").await;

    answers(&of_replica, "/replica?lag=0", 503, "+role").await;
    say(&master, "ACL SETUSER replica +role").await;
    answers(&of_replica, "/replica?lag=0", 200, "OK").await;
    // The pause holds the master's stream back, and the link stays up.
    say(&replica, "CLIENT PAUSE 600000 WRITE").await;
    say(&master, &format!("SET k {}", "x".repeat(100_000))).await;
    answers(&of_replica, "/replica?lag=50kb", 503, "bytes behind").await;
    answers(&of_replica, "/replica?lag=1mb", 200, "OK").await;
    say(&replica, "CLIENT UNPAUSE").await;
    answers(&of_replica, "/replica?lag=0", 200, "OK").await;

    say(&master, "CONFIG SET min-replicas-to-write 2").await;
    answers(&of_master, "/master", 503, "NOREPLICAS").await;
    answers(&of_master, "/ready", 503, "NOREPLICAS").await;
    master.freeze().unwrap();
    answers(&of_replica, "/replica?lag=1mb", 503, "").await;
    master.kill().unwrap();
    answers(&of_replica, "/replica", 503, "no link").await;
}

#[tokio::test]
async fn a_node_that_is_busy_or_loads_says_503() {
    let (scratch, [port]) = (scratch(), ports());
    let lines = ["save \"\"", "busy-reply-threshold 10", "enable-debug-command yes"];
    let node =
        ServerSpec::with_file("node", &node(), &lines).line(http_port(&port)).start(&scratch).await.unwrap();
    let mut script = tokio::net::TcpStream::connect(node.addr()).await.unwrap();
    script.write_all(b"EVAL \"while true do end\" 0\r\n").await.unwrap();
    answers(&port, "/master", 503, "is busy").await;
    let kill = async || node.ask::<()>(&["SCRIPT", "KILL"]).await;
    wait::until("the script is killed", LIMIT, kill).await.unwrap();
    answers(&port, "/master", 200, "OK").await;

    // At this delay the load outlasts the test.
    say(&node, "DEBUG POPULATE 20000").await;
    say(&node, "CONFIG SET key-load-delay 10000 loading-process-events-interval-bytes 1024").await;
    script.write_all(b"DEBUG RELOAD\r\n").await.unwrap();
    answers(&port, "/ready", 503, "LOADING").await;
    answers(&port, "/metrics", 200, "\nredis_loading_dump_file 1\n").await;
}

#[tokio::test]
async fn the_port_opens_moves_and_closes_while_node_and_sentinel_run() {
    let (scratch, binaries) = (scratch(), Binaries::locate(None, None).unwrap());
    for (name, program, config) in
        [("node", &binaries.node, "CONFIG"), ("sentinel", &binaries.sentinel, "SENTINEL CONFIG")]
    {
        let [first, second] = ports();
        let mut server = ServerSpec::with_file(name, program, &[]).start(&scratch).await.unwrap();
        let rewrite = if name == "node" { "CONFIG REWRITE" } else { "SENTINEL FLUSHCONFIG" };
        say(&server, rewrite).await;
        let file = std::fs::read_to_string(server.dir().join("server.conf")).unwrap();
        assert!(!file.lines().any(|line| line.starts_with("http-")), "Redis would refuse {file}");

        say(&server, &format!("{config} SET {}", http_port(&first))).await;
        answers(&first, "/ready", 200, "OK").await;
        for (change, why) in [
            (format!("http-port {}", server.port()), "Another process"),
            ("http-tls yes".into(), "tls-cert-file"),
        ] {
            let line = format!("{config} SET {change}");
            let error = server.ask::<()>(&line.split(' ').collect::<Vec<_>>()).await.unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
        answers(&first, "/metrics", 200, &format!("redoubt_build_info{{program=\"{name}\"")).await;

        say(&server, &format!("{config} SET {}", http_port(&second))).await;
        get(first.addr(), "/ready").await.unwrap_err();
        say(&server, rewrite).await;
        server.restart().await.unwrap();
        answers(&second, "/master", if name == "node" { 200 } else { 404 }, "").await;
        say(&server, &format!("{config} SET http-port 0")).await;
        get(second.addr(), "/ready").await.unwrap_err();
    }
}

#[tokio::test]
async fn clients_that_are_closed_for_their_buffers_are_counted() {
    let (scratch, [port]) = (scratch(), ports());
    let lines = ["save \"\"", "client-query-buffer-limit 1mb", "client-output-buffer-limit normal 100kb 0 0"];
    let node =
        ServerSpec::with_file("node", &node(), &lines).line(http_port(&port)).start(&scratch).await.unwrap();
    client::ask::<()>(node.addr(), LIMIT, &["SET", "k", &"x".repeat(4 << 20)]).await.unwrap_err();
    answers(&port, "/metrics", 200, "\nredis_client_query_buffer_limit_disconnections_total 1\n").await;
    say(&node, "SETRANGE k 50000000 x").await;
    client::ask::<Vec<u8>>(node.addr(), LIMIT, &["GET", "k"]).await.unwrap_err();
    answers(&port, "/metrics", 200, "\nredis_client_output_buffer_limit_disconnections_total 1\n").await;
}

#[tokio::test]
async fn a_replica_is_not_ready_before_the_sentinels_reach_it() {
    let (deployment, [port, former]) = (crate::under_sentinels(&[], &[]).await, ports());
    let master = &deployment.nodes[deployment.settled(LIMIT).await.unwrap()];
    let replica = ServerSpec::with_file("moved", &node(), &PLAIN).line(http_port(&port)).line(format!(
        "replicaof 127.0.0.1 {}\nreplica-announce-port {}",
        master.port(),
        former.port()
    ));
    let replica = replica.start(deployment.scratch()).await.unwrap();
    answers(&port, "/replica", 200, "OK").await;
    answers(&port, "/ready", 503, "Only 0 of the master's 3 Sentinels").await;
    say(&replica, "CONFIG SET replica-announce-port 0").await;
    say(&replica, "CLIENT KILL TYPE master").await;
    answers(&port, "/ready", 200, "OK").await;
}

#[tokio::test]
async fn the_metrics_have_the_time_of_the_thread_that_serves() {
    let (scratch, [port]) = (scratch(), ports());
    let node = ServerSpec::with_file("node", &node(), &["busy-reply-threshold 0"]).line(http_port(&port));
    let node = node.start(&scratch).await.unwrap();
    while node.info("cpu").await.unwrap()["used_cpu_user_main_thread"].parse::<f64>().unwrap() < 0.3 {
        node.ask::<()>(&["EVAL", "for i = 1, 1e6 do end", "0"]).await.unwrap();
    }
    let text = answers(&port, "/metrics", 200, "\nredis_config_io_threads 1\n").await;
    let seconds =
        text.lines().find_map(|line| line.strip_prefix("redis_cpu_user_main_thread_seconds_total "));
    assert!(seconds.unwrap().parse::<f64>().unwrap() > 0.25, "{seconds:?}");
    assert!(text.contains("\nredis_cpu_sys_main_thread_seconds_total "));
}
