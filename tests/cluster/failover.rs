//! Masters that fail under load.

use redoubt_harness::cluster::{Cluster, LIMIT, Shape, key_in};
use redoubt_harness::fault::Fault;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

#[tokio::test]
async fn two_masters_die_at_once_then_one_hangs_and_no_acknowledged_write_is_lost() {
    let mut cluster = crate::cluster(5, 1).await;
    for (fault, victims) in [(Fault::Sigkill, 2), (Fault::Sigstop, 1)] {
        let pass;
        (cluster, pass) = cluster.round(fault, victims).await.unwrap();
        assert!(pass.acknowledged > 0 && pass.lost == 0, "{fault:?}: {pass:?}");
    }
}

#[tokio::test]
async fn a_killed_master_is_replaced_because_its_host_refuses_connections() {
    // Only the refusals can trigger the failover: the round would give up long before the node timeout.
    let shape =
        Shape { node_timeout_ms: 600_000, down_on_refused_ms: Some(50), ..Shape::of(&crate::node(), 3, 1) };
    let shape = shape.line("cluster-ping-interval 100");
    let cluster = Cluster::start(&shape, crate::scratch()).await.unwrap();
    let (_cluster, pass) = cluster.round(Fault::Sigkill, 1).await.unwrap();
    assert!(pass.acknowledged > 0 && pass.lost == 0, "{pass:?}");
}

#[tokio::test]
async fn a_master_that_hung_and_was_replaced_refuses_the_write_that_waited_for_it() {
    let cluster = crate::cluster(3, 1).await;
    let (old, write) = (&cluster.nodes[0], format!("INCR {}\r\n", key_in(0)));
    let (replies, mut requests) = TcpStream::connect(old.addr()).await.unwrap().into_split();
    let mut replies = BufReader::new(replies).lines();
    let mut reply =
        async || tokio::time::timeout(LIMIT, replies.next_line()).await.unwrap().unwrap().unwrap();
    requests.write_all(write.as_bytes()).await.unwrap();
    assert_eq!(reply().await, ":1");
    old.freeze().unwrap();
    assert_eq!(cluster.owner(0).await.unwrap(), 3);
    requests.write_all(write.as_bytes()).await.unwrap();
    old.thaw().unwrap();
    let refusal = reply().await;
    assert!(refusal.starts_with("-CLUSTERDOWN") || refusal.starts_with("-MOVED"), "{refusal}");
}

#[tokio::test]
async fn a_switchover_sends_a_blocked_client_to_the_new_master() {
    let cluster = crate::cluster(1, 1).await;
    let (replies, mut requests) = TcpStream::connect(cluster.nodes[0].addr()).await.unwrap().into_split();
    let mut replies = BufReader::new(replies).lines();
    let mut reply =
        async || tokio::time::timeout(LIMIT, replies.next_line()).await.unwrap().unwrap().unwrap();
    requests.write_all(format!("BLPOP {} 0\r\n", key_in(0)).as_bytes()).await.unwrap();
    let is_blocked = async || {
        let clients = cluster.nodes[0].info("clients").await.unwrap();
        (clients["blocked_clients"] == "1").then_some(()).ok_or("not yet")
    };
    redoubt_harness::wait::until("the client is blocked", LIMIT, is_blocked).await.unwrap();
    cluster.hand_over(0, 1).await.unwrap();
    assert_eq!(reply().await, format!("-MOVED 0 {}", cluster.nodes[1].addr()));
    requests.write_all(b"PING\r\n").await.unwrap();
    assert_eq!(reply().await, "+PONG");
}
