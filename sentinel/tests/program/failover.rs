//! Failovers of real redis-servers, by our Sentinels alone and together with real ones.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::cluster::LIMIT;
use redoubt_harness::deployment::{Deployment, Shape};
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::ServerSpec;
use redoubt_wire::resp::value::Value;

use crate::support::{Client, OURS, ask, field, text, texts, wait_for};

/// Starts three of Redis's nodes and three Sentinels, of which the first are `ours`. `line` goes into their files.
async fn start(ours: usize, line: &str) -> Deployment {
    let Binaries { node, sentinel } = Binaries::redis().unwrap();
    let usual = Shape::usual(Binaries { node, sentinel: OURS.into() });
    let shape = Shape { sentinels: ours, other_sentinels: vec![sentinel; 3 - ours], ..usual };
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    Deployment::start_adapted(&shape, scratch, |_, node| node, |_, it: ServerSpec| it.line(line))
        .await
        .unwrap()
}

/// Waits until all Sentinels name the same successor of the first node, and it takes writes. Returns its index.
fn new_master(deployment: &Deployment) -> usize {
    let told = |sentinel: usize| {
        let addr = ask(deployment.sentinels[sentinel].port(), "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")?;
        texts(&addr).get(1)?.parse::<u16>().ok()
    };
    let mut new = 0;
    wait_for("a new master", || {
        new = (0..3).find_map(|s| told(s).filter(|port| *port != deployment.nodes[0].port())).unwrap_or(0);
        new != 0 && ask(new, "SET k v").is_some_and(|v| text(&v) == "OK")
    });
    wait_for("agreement", || (0..3).all(|s| told(s) == Some(new)));
    deployment.node_at(new).unwrap()
}

async fn followers_follow(deployment: &Deployment, new: usize, dead: usize) {
    for (_, node) in deployment.nodes.iter().enumerate().filter(|(n, _)| *n != new && *n != dead) {
        node.follows(&deployment.nodes[new], LIMIT).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs Redis: tests/run --full"]
async fn with_redis_server_three_sentinels_replace_a_killed_master_and_tell_everybody() {
    let scripts = tempfile::tempdir().unwrap();
    let (script, out) = (scripts.path().join("reconfig"), scripts.path().join("out"));
    fs::write(&script, format!("#!/bin/sh\necho \"$SENTINEL_CONFIG_EPOCH $*\" >> {}\n", out.display()))
        .unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    let mut d = start(3, &format!("sentinel client-reconfig-script mymaster {}", script.display())).await;
    let mut listeners: Vec<Client> = Vec::new();
    for s in &d.sentinels {
        let mut client = Client::connect(s.port()).unwrap();
        let confirmed = client.ask(&["SUBSCRIBE", "+switch-master"]).unwrap();
        assert_eq!(texts(&confirmed), ["subscribe", "+switch-master", "1"]);
        listeners.push(client);
    }
    d.nodes[0].kill().unwrap();
    let new = new_master(&d);
    let (old_port, new_port) = (d.nodes[0].port(), d.nodes[new].port());
    let wanted = format!("mymaster 127.0.0.1 {old_port} 127.0.0.1 {new_port}");
    for listener in &mut listeners {
        assert_eq!(texts(&listener.receive().unwrap()), ["message", "+switch-master", wanted.as_str()]);
    }
    followers_follow(&d, new, 0).await;
    wait_for("the scripts", || fs::read_to_string(&out).is_ok_and(|t| t.lines().count() == 3));
    let lines = fs::read_to_string(&out).unwrap();
    for line in lines.lines() {
        let (epoch, rest) = line.split_once(' ').unwrap();
        assert!(epoch.parse::<u64>().unwrap() >= 1);
        let tail = format!("start 127.0.0.1 {old_port} 127.0.0.1 {new_port}");
        assert!(
            rest == format!("mymaster leader {tail}") || rest == format!("mymaster observer {tail}"),
            "{line}"
        );
    }
    assert_eq!(lines.matches(" leader ").count(), 1);

    d.nodes[0].restart().await.unwrap();
    d.nodes[0].follows(&d.nodes[new], LIMIT).await.unwrap();
}

#[tokio::test]
#[ignore = "needs Redis: tests/run --full"]
async fn with_redis_server_three_sentinels_replace_a_stopped_master() {
    let d = start(3, "").await;
    d.nodes[0].freeze().unwrap();
    let new = new_master(&d);
    followers_follow(&d, new, 0).await;
    d.nodes[0].thaw().unwrap();
}

#[tokio::test]
#[ignore = "needs Redis: tests/run --full"]
async fn with_redis_server_an_operator_can_move_the_master() {
    let d = start(2, "").await;
    assert_eq!(text(&ask(d.sentinels[0].port(), "SENTINEL FAILOVER mymaster").unwrap()), "OK");
    let new = new_master(&d);
    followers_follow(&d, new, new).await;
    let log = d.sentinels[0].log();
    assert!(!log.contains("+odown"), "no timeout moved the master: {log}");
    assert!(
        log.contains("Told the old master"),
        "the old master need not wait for the grace of strays: {log}"
    );
}

#[tokio::test]
#[ignore = "needs Redis: tests/run --full"]
async fn with_redis_server_a_sentinel_that_is_killed_comes_back_as_the_same() {
    let mut d = start(3, "# a comment of the operator's").await;
    let port = d.sentinels[0].port();
    let id = text(&ask(port, "SENTINEL MYID").unwrap());
    wait_for("the state on disk", || {
        fs::read_to_string(d.sentinels[0].dir().join("server.conf"))
            .is_ok_and(|t| t.matches("known-sentinel").count() == 2)
    });
    d.sentinels[0].kill().unwrap();
    d.sentinels[0].restart().await.unwrap();
    assert_eq!(text(&ask(port, "SENTINEL MYID").unwrap()), id);
    let master = ask(port, "SENTINEL MASTER mymaster").unwrap();
    assert_eq!(
        (field(&master, "num-slaves"), field(&master, "num-other-sentinels")),
        ("2".into(), "2".into())
    );
    let file = fs::read_to_string(d.sentinels[0].dir().join("server.conf")).unwrap();
    assert!(file.contains("# a comment of the operator's\n"));
    assert_eq!(file.matches("known-replica").count(), 2);
    assert!(matches!(ask(port, "SENTINEL CKQUORUM mymaster"), Some(Value::Simple(_))));
    assert_eq!(
        fs::read_dir(d.sentinels[0].dir())
            .unwrap()
            .filter(|e| e.as_ref().unwrap().file_name().to_string_lossy().ends_with(".tmp"))
            .count(),
        0
    );
}
