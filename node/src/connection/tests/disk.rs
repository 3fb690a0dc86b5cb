//! Tests of replies that wait for the disk.

use crate::buffers::hold::FileMark;
use crate::persistence::aof::{open_file_at_start, sync_file};
use redoubt_engine::config::Share;

use super::*;

/// Executes the client's input, whose replies then wait for `place` to be on disk.
async fn execute_until_on_disk(connection: &mut Connection<UnixStream>, disk: &Arc<FileMark>, place: u64) {
    assert!(matches!(connection.wait(READ_BYTES, usize::MAX).await, Event::Read));
    let first = connection.work.as_ref().expect("there is input").replies.position();
    let (turn, _) = connection.turn();
    connection.work.as_mut().expect("there are replies").replies.bar(first, Some(disk.hold(place, None)), 1);
    if let TurnEnd::Holes(holes) = turn {
        assert!(connection.fill(*holes).await);
    }
}

#[tokio::test]
async fn a_reply_waits_for_the_disk_and_the_next_commands_do_not() {
    let stage = Stage::new(Config::default());
    let ((mut connection, _, mut client), disk) = (stage.connect(), Arc::default());
    client.write_all(b"SET a 1\r\n").await.unwrap();
    execute_until_on_disk(&mut connection, &disk, 70).await;
    client.write_all(b"SET b 2\r\n").await.unwrap();
    execute_until_on_disk(&mut connection, &disk, 90).await;
    let served = serve(connection);
    client.write_all(b"INCR b\r\n").await.unwrap();
    until(|| stage.run("GET b") == "$1\r\n3\r\n").await;
    assert!(client.try_read(&mut [0]).is_err(), "nothing is on disk yet");
    disk.raise(70);
    reads(&mut client, "+OK\r\n").await;
    yield_now().await;
    assert!(client.try_read(&mut [0]).is_err(), "the second write is not on disk yet");
    disk.raise(100);
    reads(&mut client, "+OK\r\n:3\r\n").await;
    drop(client);
    ends(served).await;
}

#[tokio::test]
async fn who_has_said_goodbye_gets_its_last_replies_when_they_are_on_disk() {
    let stage = Stage::new(Config::default());
    let ((mut connection, _, mut client), disk) = (stage.connect(), Arc::default());
    client.write_all(b"SET a 1\r\n").await.unwrap();
    execute_until_on_disk(&mut connection, &disk, 7).await;
    client.write_all(b"QUIT\r\n").await.unwrap();
    let served = serve(connection);
    until(|| stage.run("CLIENT LIST").contains(" cmd=quit ")).await;
    disk.raise(7);
    reads(&mut client, "+OK\r\n+OK\r\n").await;
    ends(served).await;
}

#[tokio::test]
async fn replies_that_wait_for_the_disk_are_not_charged_to_the_client() {
    let normal = OutputLimit { hard_bytes: 100_000, soft_bytes: 0, soft_secs: 0 };
    let client_output_buffer_limit = OutputLimits { normal, ..OutputLimits::default() };
    let stage = Stage::new(Config { client_output_buffer_limit, ..Config::default() });
    stage.run(&format!("SET k {}", "x".repeat(60_000)));
    let ((mut connection, _, mut client), disk) = (stage.connect(), Arc::default());
    for place in 1..=3 {
        client.write_all(b"GET k\r\n").await.unwrap();
        execute_until_on_disk(&mut connection, &disk, place).await;
    }
    let served = serve(connection);
    disk.raise(3);
    reads(&mut client, &format!("$60000\r\n{}\r\n", "x".repeat(60_000)).repeat(3)).await;
    drop(client);
    ends(served).await;
}

#[tokio::test]
async fn a_released_reply_that_stays_unread_counts_against_the_limits() {
    let normal = OutputLimit { hard_bytes: 0, soft_bytes: 1 << 20, soft_secs: 1 };
    let client_output_buffer_limit = OutputLimits { normal, ..OutputLimits::default() };
    for config in [
        Config { maxmemory_clients: Share::Bytes(1 << 20), ..Config::default() },
        Config { client_output_buffer_limit, ..Config::default() },
    ] {
        let stage = Stage::new(config);
        assert_eq!(stage.run(&format!("RPUSH k {}", "x".repeat(4_000_000))), ":1\r\n");
        let ((mut connection, _, mut client), disk) = (stage.connect(), Arc::default());
        client.write_all(b"LINDEX k 0\r\n").await.unwrap();
        execute_until_on_disk(&mut connection, &disk, 7).await;
        let served = serve(connection);
        disk.raise(7);
        ends(served).await;
    }
}

#[tokio::test]
async fn a_slow_disk_does_not_let_replies_fill_the_memory() {
    let stage = Stage::new(Config::default());
    stage.run(&format!("SET k {}", "x".repeat(HELD_BYTES)));
    let ((mut connection, _, mut client), disk) = (stage.connect(), Arc::default());
    client.write_all(b"GET k\r\n").await.unwrap();
    execute_until_on_disk(&mut connection, &disk, 7).await;
    client.write_all(b"SET last 1\r\n").await.unwrap();
    let served = serve(connection);
    for _ in 0..100 {
        yield_now().await;
    }
    assert_eq!(stage.run("EXISTS last"), ":0\r\n");
    disk.raise(7);
    reads(&mut client, &format!("${HELD_BYTES}\r\n{}\r\n+OK\r\n", "x".repeat(HELD_BYTES))).await;
    drop(client);
    ends(served).await;
}

#[tokio::test]
async fn answers_events_and_invalidations_wait_for_the_disk_as_replies_do() {
    for (asks, write, word) in [
        ("BLPOP k 0", "RPUSH k a", "*2\r\n$1\r\nk\r\n$1\r\na\r\n"),
        ("SUBSCRIBE __keyevent@0__:set", "SET k v", "*3\r\n$7\r\nmessage\r\n"),
        (
            "SUBSCRIBE c",
            "EVAL \"redis.call('SET', 'k', 1) redis.call('PUBLISH', 'c', 1)\" 0",
            "*3\r\n$7\r\nmessage\r\n",
        ),
        ("HELLO 3\r\nCLIENT TRACKING on BCAST", "SET k v", ">2\r\n$10\r\ninvalidate\r\n"),
    ] {
        // No thread syncs the file: the test plays the disk.
        let dir = tempfile::tempdir().expect("a folder");
        let config = Config { dir: dir.path().into(), appendonly: true, ..Config::default() };
        let stage = Stage::new(config);
        stage.run("CONFIG SET notify-keyspace-events EA appendfsync always");
        open_file_at_start(&stage.shared).expect("the folder can be written");
        let (connection, id, mut client) = stage.connect();
        let served = serve(connection);
        client.write_all(format!("{asks}\r\n").as_bytes()).await.unwrap();
        until(|| {
            let core = stage.shared.lock();
            let session = core.engine.clients.sessions.get(id).unwrap();
            session.wait.is_some() || session.in_pubsub() || session.tracking.is_some()
        })
        .await;
        if !asks.starts_with("BLPOP") {
            assert!(within(client.read(&mut [0; 4096])).await.unwrap() > 0, "{asks} is answered");
        }
        stage.run(write);
        until(|| stage.shared.lock().outboxes[&id].memory_usage() == 0).await;
        yield_now().await;
        yield_now().await;
        assert!(client.try_read(&mut [0]).is_err(), "{write} is not on disk yet");
        assert!(sync_file(&stage.shared, false));
        reads(&mut client, word).await;
        drop(client);
        ends(served).await;
    }
}
