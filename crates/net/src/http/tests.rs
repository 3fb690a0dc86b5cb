//! The server's limits and answers over real sockets, and the metrics that INFO becomes.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};

use parking_lot::Mutex;

use super::listener::MOST_HEAD_BYTES;
use super::*;

/// A server on a free port of the loopback.
fn server(ask: impl Fn(Request) + Send + Sync + 'static) -> (Server, SocketAddr) {
    let mut server = Server::default();
    server.start(ask);
    let bind = ["127.0.0.1".to_owned()];
    let free_port = || TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    // Another test may take the port in between.
    assert!((0..10).any(|_| server.listen(Address { bind: &bind, port: free_port(), tls: false }).is_ok()));
    let address = server.addresses()[0];
    (server, address)
}

/// A server whose program says no to everything, with the question as the reason.
fn echoing() -> (Server, SocketAddr) {
    server(|request| {
        let why = format!("{:?}", request.question);
        request.answer(Answer::Check(Err(why)));
    })
}

/// All that comes back for `request`, until the server closes or resets the connection.
fn exchange(address: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    rest_of(stream)
}

fn rest_of(mut stream: TcpStream) -> String {
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let mut response = Vec::new();
    if let Err(error) = stream.read_to_end(&mut response) {
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset, "the server keeps the connection");
    }
    String::from_utf8(response).unwrap()
}

#[test]
fn requests_become_questions_or_are_refused_with_a_reason() {
    let (_server, address) = echoing();
    for (request, status, body) in [
        ("GET /master", 503, "Master\n"),
        ("OPTIONS /ready", 503, "Ready\n"),
        ("HEAD /ready", 503, "\r\n\r\n"),
        ("GET /replica", 503, "most_lag_bytes: None }\n"),
        ("GET /replica?lag=16kB", 503, "most_lag_bytes: Some(16384) }\n"),
        ("GET /replica?lag=10s", 400, "/replica?lag=1mb.\n"),
        ("GET /replica?lag=", 400, "/replica?lag=1mb.\n"),
        ("GET /replica?lag=99999999999999999999", 400, "/replica?lag=1mb.\n"),
        ("GET /master?lag=1", 400, "no parameters.\n"),
        ("GET /", 404, "/master and /replica.\n"),
        ("POST /master", 405, "use GET.\n"),
    ] {
        let response = exchange(address, &format!("{request} HTTP/1.1\r\nHost: x\r\n\r\n"));
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}")) && response.ends_with(body),
            "{request}: {response}"
        );
    }
    assert!(exchange(address, "*1\r\n$4\r\nPING\r\n").starts_with("HTTP/1.1 400"));
    let long = format!("GET /ready HTTP/1.1\r\nCookie: {}\r\n\r\n", "x".repeat(MOST_HEAD_BYTES));
    assert!(exchange(address, &long).starts_with("HTTP/1.1 431"));
}

#[test]
fn a_program_that_does_not_answer_gets_503_said_for_it() {
    let unanswered = Mutex::new(Vec::new());
    let (_server, address) = server(move |request| unanswered.lock().push(request));
    let response = exchange(address, "GET /master HTTP/1.0\r\n\r\n");
    assert!(response.starts_with("HTTP/1.0 503") && response.contains("is busy"), "{response}");
}

#[test]
fn silent_peers_are_closed_and_keep_no_check_out() {
    let (_server, address) = echoing();
    let silent: Vec<_> = (0..MOST_CONNECTIONS + 10).map(|_| TcpStream::connect(address).unwrap()).collect();
    assert!(exchange(address, "GET /ready HTTP/1.0\r\n\r\n").starts_with("HTTP/1.0 503"));
    silent.into_iter().for_each(|stream| drop(rest_of(stream)));
}

#[test]
fn a_port_that_cannot_be_opened_leaves_the_old_one_and_0_closes_it() {
    let (mut server, address) = echoing();
    let (bind, taken) = (["127.0.0.1".to_owned()], TcpListener::bind("127.0.0.1:0").unwrap());
    let port = taken.local_addr().unwrap().port();
    let error = server.listen(Address { bind: &bind, port, tls: false }).unwrap_err();
    assert!(error.contains("http-port") && error.contains("Another process"), "{error}");
    assert!(server.listen(Address { bind: &[], port, tls: false }).unwrap_err().contains("set http-bind"));
    assert_eq!(server.addresses(), [address]);
    server.listen(Address { bind: &bind, port: 0, tls: false }).unwrap();
    assert_eq!(server.addresses(), []);
}

#[test]
fn fields_get_the_exporters_names_labels_and_units() {
    let info = "# Server\r\nredis_version:7.2.4\r\nrole:slave\r\nused_memory:1024\r\nused_memory_human:1K\r\n\
        master_host:db\"1\\\r\nmaster_port:6379\r\nmaster_link_status:down\r\nrdb_last_bgsave_status:err\r\n\
        slave0:ip=a,lag=9,port=6380,state=online,offset=77,lag=1\r\nslave1:ip=a,lag=9,port=6380,state=online,offset=77,lag=1\r\n\
        cmdstat_config|get:calls=2,usec=1500,usec_per_call=750.00,rejected_calls=3,failed_calls=0\r\n\
        latency_percentiles_usec_config|get:p50=1.5,p99.9=7.25\r\nerrorstat_ERR:count=4\r\ndb3:keys=5,expires=1,avg_ttl=2500\r\n\
        master0:name=a,status=b,status=sdown,address=::1:6379,slaves=2,sentinels=3\r\ninsync_state:stalled\r\n\
        tls_server_cert_serial:0A\r\ntls_server_cert_expires_in_seconds:60\r\ntls_ca_cert_serial:none\r\n\
        tls_ca_cert_expires_in_seconds:0\r\ncluster_stats_messages_ping_sent:8\r\nnew_wait_ms:250\r\nnew_word:nan\r\n";
    let mut metrics = Metrics::default();
    assert_eq!(metrics.add_info(info), ["new_word"]);
    let text = metrics.to_string();
    for line in [
        "redis_up 1",
        "# TYPE redis_memory_used_bytes gauge",
        "redis_memory_used_bytes 1024",
        r#"redis_master_link_up{master_host="db\"1\\",master_port="6379"} 0"#,
        "redis_rdb_last_bgsave_status 0",
        r#"redis_connected_slave_lag_seconds{slave_ip="a,lag=9",slave_port="6380",slave_state="online"} 1"#,
        "# TYPE redis_commands_total counter",
        r#"redis_commands_duration_seconds_total{cmd="config|get"} 0.0015"#,
        r#"redis_commands_rejected_calls_total{cmd="config|get"} 3"#,
        r#"redis_latency_percentiles_usec{cmd="config|get",quantile="99.9"} 7.25"#,
        r#"redis_latency_percentiles_usec_count{cmd="config|get"} 2"#,
        r#"redis_errors_total{err="ERR"} 4"#,
        r#"redis_db_keys{db="db0"} 0"#,
        r#"redis_db_avg_ttl_seconds{db="db3"} 2.5"#,
        r#"redis_sentinel_master_status{master_name="a,status=b",master_address="::1:6379",master_status="sdown"} 0"#,
        r#"redoubt_insync_state{state="stalled"} 1"#,
        r#"redoubt_tls_cert_expires_in_seconds{kind="server"} 60"#,
        "redis_cluster_stats_messages_ping_sent 8",
        "redoubt_new_wait_seconds 0.25",
    ] {
        assert_eq!(text.lines().filter(|found| *found == line).count(), 1, "{line} in {text}");
    }
    assert!(!text.contains(r#"kind="ca""#), "{text}");
}

#[test]
fn no_field_is_listed_twice() {
    let mut seen = BTreeSet::new();
    names::places().for_each(|(field, _)| assert!(seen.insert(field), "{field}"));
}

#[test]
fn the_error_codes_of_scripts_are_counted_but_not_shown() {
    let mut metrics = Metrics::default();
    metrics.add_info("errorstat_OOM:count=1\r\nerrorstat_ticket_42:count=2\r\nerrorstat_SECRET:count=3\r\n");
    let text = metrics.to_string();
    let errors = Vec::from_iter(text.lines().filter(|line| line.starts_with("redis_errors_total")));
    assert_eq!(errors, ["redis_errors_total{err=\"OOM\"} 1", "redis_errors_total{err=\"other\"} 5"]);
}
