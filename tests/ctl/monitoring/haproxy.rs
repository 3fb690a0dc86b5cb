//! The shipped `haproxy.cfg` in front of a deployment under Sentinels.

use redoubt_harness::binaries::Binaries;
use redoubt_harness::client;
use redoubt_harness::deployment::{Deployment, Shape};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::scratch;

/// Waits until several connections in a row to `front` lead to servers among `wanted`.
async fn leads_to(front: &PortLease, wanted: &[&Server]) {
    let probe = async || {
        for _ in 0..6 {
            let info: String =
                client::ask(front.addr(), LIMIT, &["INFO", "server"]).await.map_err(|e| e.to_string())?;
            let port = &client::info_fields(&info)["tcp_port"];
            if !wanted.iter().any(|server| server.port().to_string() == *port) {
                return Err(format!("it leads to port {port}"));
            }
        }
        Ok(())
    };
    wait::calmly_until("HAProxy has chosen its servers", LIMIT, probe).await.unwrap();
}

#[tokio::test]
async fn with_haproxy_clients_follow_a_failover() {
    let (http, [writing, reading]) = (ports::<3>(), ports());
    let shape = Shape {
        down_after_ms: 5000,
        down_on_refused_ms: Some(200),
        ..Shape::usual(Binaries::locate(None, None).unwrap())
    };
    let deployment = Deployment::start_adapted(
        &shape,
        scratch(),
        |at, node| node.line(http_port(&http[at])).line("master-rejoin-guard yes"),
        |_, sentinel| sentinel,
    );
    let mut deployment = deployment.await.unwrap();
    let mut changes = vec![
        ("bind :6379".to_owned(), format!("bind {}", writing.addr())),
        ("bind :6380".to_owned(), format!("bind {}", reading.addr())),
    ];
    changes.extend(deployment.nodes.iter().zip(&http).enumerate().map(|(at, (node, http))| {
        (format!("10.0.0.{}:6379 port 9121", at + 1), format!("{} port {}", node.addr(), http.port()))
    }));
    let (dir, text) = (deployment.scratch().subdir("haproxy").unwrap(), adapted("haproxy.cfg", &changes));
    assert!(!text.contains("10.0.0."), "{text}");
    std::fs::write(dir.join("haproxy.cfg"), text).unwrap();
    let haproxy = start("haproxy", &["-db", "-n", "100", "-f", "haproxy.cfg"], &dir);
    leads_to(&writing, &[&deployment.nodes[0]]).await;
    leads_to(&reading, &[&deployment.nodes[1], &deployment.nodes[2]]).await;

    deployment.nodes[0].kill().unwrap();
    let write = async || client::ask::<()>(writing.addr(), LIMIT, &["SET", "after", "1"]).await;
    wait::calmly_until("a write succeeds again", LIMIT, write).await.unwrap();
    deployment.nodes[0].restart().await.unwrap();
    answers(&http[0], "/master", 503, "").await;
    let is_first = deployment.nodes[1].info("replication").await.unwrap()["role"] == "master";
    let (master, replica) = if is_first { (1, 2) } else { (2, 1) };
    leads_to(&writing, &[&deployment.nodes[master]]).await;
    leads_to(&reading, &[&deployment.nodes[0], &deployment.nodes[replica]]).await;
    assert_eq!(deployment.nodes[master].ask::<String>(&["GET", "after"]).await.unwrap(), "1");

    // A reload leaves no client with the old process, which would not notice the next failover.
    let mut old = tokio::net::TcpStream::connect(writing.addr()).await.unwrap();
    old.write_all(b"PING\r\n").await.unwrap();
    old.read_exact(&mut [0; 7]).await.unwrap();
    let former = haproxy.pid().to_string();
    let _reloaded = start("haproxy", &["-db", "-n", "100", "-f", "haproxy.cfg", "-sf", &former], &dir);
    for at in [0, replica] {
        deployment.nodes[at].kill().unwrap();
    }
    assert!(tokio::time::timeout(LIMIT, old.read_u8()).await.expect("the connection ends").is_err());
    leads_to(&reading, &[&deployment.nodes[master]]).await;
}
