//! A master behind a network that loses large packets, played by a proxy.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use redoubt_harness::binaries::Binaries;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::ServerSpec;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

use super::{answers, say, shows};

const LARGEST_PACKET_BYTES: usize = 1400;

/// Passes bytes on. Like TCP, it delivers nothing behind a packet that never arrives.
async fn pass_on(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, is_lossy: Arc<AtomicBool>) {
    let mut packet = vec![0; 1 << 16];
    while let Ok(length @ 1..) = from.read(&mut packet).await {
        if length > LARGEST_PACKET_BYTES && is_lossy.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
        if to.write_all(&packet[..length]).await.is_err() {
            return;
        }
    }
}

async fn proxy(listener: TcpListener, target: SocketAddr, is_lossy: Arc<AtomicBool>) {
    while let Ok((client, _)) = listener.accept().await {
        let Ok(server) = TcpStream::connect(target).await else { continue };
        let ((from_client, to_client), (from_server, to_server)) = (client.into_split(), server.into_split());
        tokio::spawn(pass_on(from_client, to_server, is_lossy.clone()));
        tokio::spawn(pass_on(from_server, to_client, is_lossy.clone()));
    }
}

#[tokio::test]
async fn a_master_that_loses_large_packets_keeps_its_replica_and_is_replaced_by_it() {
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let binaries = Binaries::locate(None, None).unwrap();
    let node =
        |name| ServerSpec::with_file(name, &binaries.node, &["save \"\"", "repl-diskless-sync-delay 0"]);
    let master = node("master").start(&scratch).await.unwrap();
    // The Sentinels seldom ask for the whole INFO of a master that has keys.
    answers(&master, "SET k 1", "OK").await;
    let (listener, is_lossy) =
        (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::new(AtomicBool::new(false)));
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(proxy(listener, master.addr(), is_lossy.clone()));
    let replica = node("replica").line(format!("replicaof 127.0.0.1 {port}")).start(&scratch).await.unwrap();
    let lines = [
        &*format!("sentinel monitor mymaster 127.0.0.1 {port} 2"),
        "sentinel down-after-milliseconds mymaster 3000",
    ]
    .map(str::to_owned);
    let mut sentinels = Vec::new();
    for name in ["sentinel-1", "sentinel-2", "sentinel-3"] {
        let spec = ServerSpec::with_file(name, &binaries.sentinel, &[]);
        sentinels.push(lines.iter().fold(spec, ServerSpec::line).start(&scratch).await.unwrap());
    }
    answers(&master, "CONFIG SET target-sync-replicas 1", "OK").await;
    shows(&master, "insync_replicas", "1").await;
    answers(&master, "SET k 2", "OK").await;

    is_lossy.store(true, Ordering::Relaxed);
    assert_ne!(say(&master, &format!("SET large {}", "x".repeat(3000))).await, "OK");
    shows(&replica, "insync_state", "serving").await;
    answers(&replica, "GET k", "2").await;
}
