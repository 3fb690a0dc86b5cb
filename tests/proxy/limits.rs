//! The proxy's limits, its Unix socket, and its end.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::site::{SET, Site, ours};

#[tokio::test]
async fn beyond_a_limit_a_client_gets_an_error_or_is_closed_and_the_others_go_on() {
    let options = ["--maxclients", "2", "--max-buffer-memory", "8mb", "--master-timeout", "3"];
    let mut site = Site::under_sentinels(ours(), &[SET], &options).await;
    let (mut modest, mut greedy) = (site.line().await, site.line().await);
    assert_eq!([modest.ask("INCR n").await, greedy.ask("INCR n").await], ["1", "2"]);
    assert_eq!(site.line().await.read().await, "-ERR max number of clients reached");

    let request = format!("*3\r\n$3\r\nSET\r\n$1\r\nn\r\n$20000000\r\n{}\r\n", "x".repeat(20_000_000));
    let _ = greedy.stream.write_all(request.as_bytes()).await;
    assert!(greedy.try_read().await.is_err());
    assert_eq!(modest.ask("INCR n").await, "3");

    site.nodes().iter_mut().for_each(|node| node.kill().unwrap());
    let reply = modest.ask("GET n").await;
    assert!(reply.starts_with("-MASTERDOWN redoubt-proxy has found no master for 3000 ms"), "{reply}");
    assert!(modest.try_read().await.is_err());
    for reason in ["maxclients", "buffers", "no_master"] {
        assert_eq!(
            site.proxy.metric(&format!("closed_clients_total{{reason=\"{reason}\"")).await.unwrap(),
            1.0
        );
    }
}

#[tokio::test]
async fn a_unix_socket_serves_and_a_stop_answers_the_requests_in_flight() {
    let folder = redoubt_harness::scratch::Scratch::new(false).unwrap();
    let path = folder.path().join("proxy.sock");
    let mut site = Site::under_sentinels(ours(), &[SET], &["--unixsocket", path.to_str().unwrap()]).await;
    let (mut local, mut replies) = (tokio::net::UnixStream::connect(&path).await.unwrap(), String::new());
    local.write_all(b"WAIT 9 1000\r\n").await.unwrap();
    site.blocks(1).await;
    kill(Pid::from_raw(site.proxy.pid() as i32), Signal::SIGHUP).unwrap();
    assert_eq!(site.line().await.ask("PING").await, "PONG");
    assert!(site.proxy.terminate().await.unwrap());
    local.read_to_string(&mut replies).await.unwrap();
    assert!(replies.starts_with(':') && !path.exists(), "{replies}");
}
