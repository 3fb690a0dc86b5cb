//! Tests of listeners on real sockets.

use std::io::{Read, Write};
use std::net::{IpAddr, TcpStream};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::*;
use crate::dial;
use crate::tls::Purpose;
use crate::tls::authority::Authority;

fn words(names: &[&str]) -> Vec<String> {
    names.iter().map(|&name| name.to_owned()).collect()
}

/// Listeners with a certificate that they trust themselves, and the connections that they accept.
fn ports() -> (Ports, Certificates, UnboundedReceiver<Accepted>) {
    let folder = tempfile::tempdir().unwrap();
    let mut settings = Authority::new("ca").unwrap().equip(folder.path(), "node", &[]).unwrap();
    settings.auto_reload_interval_secs = 0;
    let certificates = Certificates::load(&settings, Purpose::Member).unwrap();
    let (ports, (sender, accepted)) =
        (Ports::new(Handle::current(), certificates.clone(), Audience::Clients), unbounded_channel());
    ports.start(move |connection| drop(sender.send(connection)));
    (ports, certificates, accepted)
}

#[tokio::test]
async fn a_socket_takes_the_place_of_an_old_one_and_of_nothing_else() {
    let folder = tempfile::tempdir().unwrap();
    let (socket, file) = (folder.path().join("s.sock"), folder.path().join("s.conf"));
    for _ in 0..2 {
        drop(bind_unix(&socket).unwrap());
    }
    fs::write(&file, "port 1").unwrap();
    assert!(bind_unix(&file).is_err());
    assert_eq!(fs::read(&file).unwrap(), b"port 1");
}

#[tokio::test]
async fn an_address_that_may_be_missing_is_listened_on_before_it_is_there() {
    // TEST-NET-1 (RFC 5737) and the documentation's IPv6 network (RFC 3849) are on no host.
    let bind = |names: &[&str]| {
        let mut ports = ports().0;
        ports.listen(&words(names), &[(0, Takes::Plain)], 1).map(|()| ports.addresses())
    };
    let bound: Vec<IpAddr> = bind(&["127.0.0.1", "-192.0.2.1"]).unwrap().iter().map(SocketAddr::ip).collect();
    assert_eq!(bound, ["127.0.0.1".parse::<IpAddr>().unwrap(), "192.0.2.1".parse().unwrap()]);
    // An optional IPv6 address is accepted even on a host without IPv6.
    assert!(bind(&["127.0.0.1", "-2001:db8::1"]).is_ok());
    // Hosts with a virtual IP often let every program bind to any address.
    let takes_any = fs::read("/proc/sys/net/ipv4/ip_nonlocal_bind").is_ok_and(|value| value == b"1\n");
    match bind(&["192.0.2.1"]) {
        Ok(_) => assert!(takes_any),
        Err(error) => assert!(error.to_string().contains("a leading '-'"), "{error}"),
    }
}

#[tokio::test]
async fn a_port_changes_its_kind_on_the_same_socket_and_a_failed_change_changes_nothing() {
    let (mut ports, certificates, mut accepted) = ports();
    let here = words(&["127.0.0.1"]);
    ports.listen(&here, &[(0, Takes::Plain)], 8).unwrap();
    let address = ports.addresses()[0];
    ports.listen(&here, &[(0, Takes::Both)], 8).unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let with_taken = [(0, Takes::Tls), (taken.local_addr().unwrap().port(), Takes::Plain)];
    assert!(ports.listen(&here, &with_taken, 8).unwrap_err().to_string().contains("Another process"));
    for tls in [None, Some(&certificates)] {
        let mut client = dial::to_any([address], None, tls).await.unwrap();
        client.write_all(b"PING").await.unwrap();
        let mut server = accepted.recv().await.unwrap().register().unwrap();
        assert_eq!(
            (server.is_tls(), server.read_u32().await.unwrap()),
            (tls.is_some(), u32::from_be_bytes(*b"PING"))
        );
    }
    ports.listen(&here, &[(0, Takes::Tls)], 8).unwrap();
    let mut plain = dial::to_any([address], None, None).await.unwrap();
    plain.write_all(b"PING").await.unwrap();
    assert!(plain.read_u8().await.is_err());
    ports.close();
    assert!(TcpStream::connect(address).is_err());
}

#[tokio::test]
async fn silent_connections_give_way_to_a_client_and_are_closed() {
    let (mut ports, certificates, mut accepted) = ports();
    ports.listen(&words(&["127.0.0.1"]), &[(0, Takes::Tls)], 1024).unwrap();
    let address = ports.addresses()[0];
    crate::open_files::raise_to(4 * MOST_HANDSHAKES);
    let mut silent = Vec::new();
    for _ in 0..=MOST_HANDSHAKES {
        silent.push(dial::to_any([address], None, None).await.unwrap());
    }
    let _client = dial::to_any([address], None, Some(&certificates)).await.unwrap();
    assert!(accepted.recv().await.unwrap().is_tls());
    assert!(silent[0].read_u8().await.is_err());
}

#[tokio::test]
async fn clients_that_are_slow_to_begin_their_handshakes_give_way_and_still_connect() {
    slow_clients_connect(1).await;
}

#[tokio::test]
async fn clients_that_are_slow_to_end_their_handshakes_give_way_and_still_connect() {
    slow_clients_connect(2).await;
}

/// Fills all slots with clients that stop after so many `polls`. The first poll connects, and the second sends the greeting.
async fn slow_clients_connect(polls: usize) {
    crate::open_files::raise_to(8 * MOST_HANDSHAKES);
    let (mut ports, certificates, mut accepted) = ports();
    ports.listen(&words(&["127.0.0.1"]), &[(0, Takes::Tls)], 1024).unwrap();
    let connect = || Box::pin(dial::to_any([ports.addresses()[0]], None, Some(&certificates)));
    let mut slow = Vec::new();
    for _ in 0..MOST_HANDSHAKES {
        let mut client = connect();
        for _ in 0..polls {
            let polled = std::future::poll_fn(|cx| std::task::Poll::Ready(client.as_mut().poll(cx))).await;
            assert!(polled.is_pending());
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        slow.push(client);
    }
    let mut clients = vec![connect().await.unwrap()];
    for client in slow {
        clients.push(client.await.unwrap());
    }
    for _ in &clients {
        assert!(tokio::time::timeout(Duration::from_secs(20), accepted.recv()).await.unwrap().is_some());
    }
}

#[tokio::test]
async fn another_thread_and_the_task_continue_each_others_writes() {
    let (mut ports, certificates, mut accepted) = ports();
    ports.listen(&words(&["127.0.0.1"]), &[(0, Takes::Tls)], 8).unwrap();
    let (address, (go, may_read)) = (ports.addresses()[0], std::sync::mpsc::channel());
    let reader = tokio::task::spawn_blocking(move || {
        let mut client = crate::blocking::Stream::new(TcpStream::connect(address)?, Some(&certificates))?;
        client.write_all(b"PSYNC")?;
        may_read.recv().unwrap();
        let mut seen = Vec::new();
        client.read_to_end(&mut seen).map(|_| seen)
    });
    let mut server = accepted.recv().await.unwrap().register().unwrap();
    // Reads that are smaller than a TLS record lose none of its bytes.
    for byte in b"PSYNC" {
        assert_eq!(server.read_u8().await.unwrap(), *byte);
    }
    let bytes = (0..=250).collect::<Vec<u8>>().repeat(1 << 17);
    let (sender, mut sent) = (server.sender().unwrap(), 0);
    while let Ok(count) = sender.send(&bytes[sent..]) {
        sent += count;
        assert!(sent < bytes.len(), "the socket takes everything");
    }
    go.send(()).unwrap();
    server.write_all(&bytes[sent..]).await.unwrap();
    drop((server, sender));
    assert!(reader.await.unwrap().unwrap() == bytes);
}

#[tokio::test]
async fn a_unix_socket_gets_its_group_or_is_refused() {
    use std::os::unix::fs::MetadataExt;

    use nix::unistd::{Gid, Group, Uid, getgroups};

    let folder = tempfile::tempdir().unwrap();
    let (path, (_, certificates, _)) = (folder.path().join("socket"), ports());
    let listen = |unixsocketgroup: &str| {
        let (unixsocket, unixsocketperm) = (Some(path.as_path()), 0o660);
        Addresses { bind: &[], port: 0, tls_port: 0, backlog: 1, unixsocket, unixsocketperm, unixsocketgroup }
            .listen(&certificates)
    };
    // Only root may choose a group that it is no member of.
    let others = if Uid::effective().is_root() { vec![Gid::from_raw(1)] } else { getgroups().unwrap() };
    let group =
        others.into_iter().rev().chain([Gid::effective()]).find_map(|gid| Group::from_gid(gid).unwrap());
    let group = group.expect("the user's group has a name");
    listen(&group.name).unwrap();
    let found = fs::metadata(&path).unwrap();
    assert_eq!((found.gid(), found.mode() & 0o777), (group.gid.as_raw(), 0o660));
    assert!(listen("no such").unwrap_err().to_string().contains("group 'no such': there is no such group"));
}
