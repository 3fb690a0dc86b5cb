//! Tests of the state that a connection keeps through a failover, and of commands that pass the proxy unchanged.

use std::collections::BTreeSet;
use std::process::Stdio;

use redoubt_harness::cluster::LIMIT;
use redoubt_harness::wait;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::line::{Line, text};
use crate::site::{SET, Site, ours};

/// One step of a scan. Returns the next cursor.
async fn scan(line: &mut Line, command: &str, cursor: &str, found: &mut BTreeSet<String>) -> String {
    line.send(&format!("{command} {cursor} COUNT 100")).await;
    let reply = line.try_read().await.unwrap();
    let [cursor, items] = reply.as_slice().unwrap() else { panic!("{reply:?}") };
    found.extend(items.as_slice().unwrap().iter().map(text));
    text(cursor)
}

#[tokio::test]
async fn a_connection_keeps_its_state_through_a_kill_and_a_switchover() {
    let mut site =
        Site::under_sentinels(ours(), &[SET, "user app on >secret ~* &* +@all -@admin"], &[]).await;
    for is_kill in [true, false] {
        let [
            mut named,
            mut old_listener,
            mut listener,
            mut cache,
            mut open,
            mut watcher,
            mut worker,
            mut other,
        ] = futures_util::future::join_all([(); 8].map(|()| site.line())).await.try_into().ok().unwrap();
        assert!(named.ask("HELLO 3 AUTH app secret SETNAME web; SELECT 5").await.contains("proto=3"));
        assert_eq!(
            old_listener.ask("SUBSCRIBE a; PSUBSCRIBE b*").await,
            "[subscribe a 1]; [psubscribe b* 2]"
        );
        assert!(listener.ask("HELLO 3; SSUBSCRIBE c").await.ends_with("[ssubscribe c 1]"));
        assert!(cache.ask("HELLO 3; CLIENT TRACKING ON; GET cached").await.ends_with("OK; nil"));
        assert_eq!(open.ask("SET n 0; MULTI; INCR n").await, "OK; OK; QUEUED");
        assert_eq!(watcher.ask("WATCH w").await, "OK");
        worker.send("BLPOP jobs 100").await;
        site.blocks(1).await;

        if is_kill {
            site.kill_master().await
        } else {
            site.switch_over().await
        }

        let info = named.ask("CLIENT INFO").await;
        assert!(
            ["name=web", "db=5", "user=app", "resp=3"].iter().all(|field| info.contains(field)),
            "{info}"
        );
        assert_eq!(open.ask("INCR n; EXEC; WAIT 1 0").await.replace("; 2", "; 1"), "QUEUED; [1 2]; 1");
        assert_eq!(watcher.ask("MULTI; SET w 1; EXEC; GET w").await, "OK; QUEUED; nil; nil");
        assert_eq!(other.ask("RPUSH jobs j").await, "1");
        assert_eq!(worker.read().await, "[jobs j]");
        assert_eq!(cache.read().await, "[invalidate nil]");
        assert_eq!(
            (old_listener.ask("PING").await, listener.ask("PING").await),
            ("[pong ]".into(), "PONG".into())
        );
        other.ask("PUBLISH a 1; PUBLISH bb 2; SPUBLISH c 3").await;
        assert_eq!(
            [old_listener.read().await, old_listener.read().await],
            ["[message a 1]", "[pmessage b* bb 2]"]
        );
        assert_eq!(listener.read().await, "[smessage c 3]");
        site.has_closed_nobody().await;
    }
}

#[tokio::test]
async fn a_scan_misses_nothing_although_its_node_and_its_connection_change() {
    let mut site = Site::usual().await;
    let mut line = site.line().await;
    line.ask(&Vec::from_iter((0..3000).map(|n| format!("SET {n} 1; SADD set m{n}"))).join("; ")).await;
    let mut scans = [("SCAN", 3001), ("SSCAN set", 3000)]
        .map(|(command, all)| (command, all, "0".to_owned(), BTreeSet::new()));
    for (command, all, cursor, found) in &mut scans {
        while found.len() < *all / 2 {
            *cursor = scan(&mut line, command, cursor, found).await;
        }
    }
    site.kill_master().await;
    let mut line = site.line().await;
    for (command, all, mut cursor, mut found) in scans {
        while cursor != "0" {
            cursor = scan(&mut line, command, &cursor, &mut found).await;
        }
        assert_eq!(found.len(), all, "{command}");
    }
}

#[tokio::test]
async fn with_redis_tools_odd_but_valid_clients_are_served_and_leave_no_session() {
    let mut site = Site::usual().await;
    let mut cli = tokio::process::Command::new("redis-cli");
    cli.args(["-p", &site.proxy.addr().port().to_string(), "--pipe"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut cli = cli.kill_on_drop(true).spawn().unwrap();
    cli.stdin.take().unwrap().write_all("INCR n\r\n".repeat(20_000).as_bytes()).await.unwrap();
    let said = String::from_utf8(cli.wait_with_output().await.unwrap().stdout).unwrap();
    assert!(said.contains("errors: 0, replies: 20000"), "{said}");

    for (requests, replies) in [
        ("GET n\r\n\r\nQUIT\r\nINCR n\r\n", "$5\r\n20000\r\n+OK\r\n"),
        ("PING\r\n*1\r\n+PING\r\n", "+PONG\r\n-ERR Protocol error: expected '$', got '+'\r\n"),
        ("CLIENT REPLY SKIP\r\nINCR n\r\nINCR n\r\nQUIT\r\n", ":20002\r\n+OK\r\n"),
        (
            "MULTI\r\nSELECT 1\r\nGET n\r\nEXEC\r\nQUIT\r\n",
            "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n$-1\r\n+OK\r\n",
        ),
    ] {
        let (mut line, mut found) = (site.line().await, String::new());
        line.stream.write_all(requests.as_bytes()).await.unwrap();
        line.stream.read_to_string(&mut found).await.unwrap();
        assert_eq!(found, replies);
    }

    // This client writes all of its pipeline before it reads, and both sides pass every buffer on the way.
    let (mut line, value) = (site.line().await, "v".repeat(50_000));
    let replies = line.ask(&vec![format!("ECHO {value}"); 600].join("; ")).await;
    assert_eq!(replies.len(), 600 * (value.len() + 2) - 2);

    // A worker that has left takes no job.
    line.send("BRPOP jobs 0").await;
    site.blocks(1).await;
    drop(line);
    site.blocks(0).await;
    assert_eq!(site.line().await.ask("RPUSH jobs j; LLEN jobs").await, "1; 1");

    // Only the worker's connection could not end its session, which expires later.
    for node in site.nodes() {
        let has_forgotten = async || match node.info("replication").await.unwrap() {
            info if info.get("proxy_sessions").is_none_or(|count| count == "1") => Ok(()),
            info => Err(format!("{info:?}")),
        };
        wait::until("the node has forgotten the sessions", LIMIT, has_forgotten).await.unwrap();
    }
}
