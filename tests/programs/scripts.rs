//! Scripts and functions from end to end: Redis's results, slow scripts, the debugger, and libraries in files and on replicas.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::client::cmd;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait::until;
use redoubt_wire::resp::value::decode;

const LIMIT: Duration = Duration::from_secs(60);

pub fn scratch() -> Scratch {
    Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

pub async fn node(scratch: &Scratch, name: &str, lines: &[&str]) -> Server {
    ServerSpec::with_file(name, &Binaries::locate(None, None).unwrap().node, lines)
        .start(scratch)
        .await
        .unwrap()
}

async fn redis(scratch: &Scratch, name: &str, lines: &[&str]) -> Server {
    ServerSpec::with_file(name, &Binaries::redis().unwrap().node, lines).start(scratch).await.unwrap()
}

/// A connection that sends and reads in separate steps, and shows replies as they came.
struct Client(TcpStream, Vec<u8>);

impl Client {
    fn of(server: &Server) -> Client {
        let socket = TcpStream::connect(server.addr()).unwrap();
        socket.set_read_timeout(Some(LIMIT)).unwrap();
        Client(socket, Vec::new())
    }

    fn send(&mut self, words: &[&str]) {
        self.0.write_all(&cmd(words).get_packed_command()).unwrap();
    }

    /// The next reply, with blanks for its line ends.
    fn reply(&mut self) -> String {
        loop {
            if let Some((_, len)) = decode(&self.1).unwrap() {
                return self.1.drain(..len).as_slice()[..len - 2]
                    .escape_ascii()
                    .to_string()
                    .replace("\\r\\n", " ");
            }
            let mut chunk = [0; 4096];
            match self.0.read(&mut chunk).unwrap() {
                0 => return "closed".into(),
                len => self.1.extend(&chunk[..len]),
            }
        }
    }

    fn ask(&mut self, words: &[&str]) -> String {
        self.send(words);
        self.reply()
    }

    /// Repeats a command until its reply contains `part`.
    async fn hears(&mut self, words: &[&str], part: &str) {
        let probe = async || match self.ask(words) {
            reply if reply.contains(part) => Ok(()),
            other => Err(other),
        };
        until(&format!("{words:?} is answered {part}"), LIMIT, probe).await.unwrap();
    }
}

fn library(name: &str) -> String {
    format!(
        "#!lua name={name}\nredis.register_function{{function_name='{name}', callback=function() return 7 end, flags={{'no-writes'}}}}"
    )
}

#[tokio::test]
async fn with_redis_server_scripts_have_the_same_results_and_errors() {
    let scratch = scratch();
    let servers = [node(&scratch, "node", &[]).await, redis(&scratch, "redis", &[]).await];
    let mut clients = servers.each_ref().map(Client::of);
    let mut differences = Vec::new();
    for protocol in ["2", "3"] {
        for client in &mut clients {
            client.ask(&["HELLO", protocol]);
        }
        for script in include_str!("../stored/scripts.lua").lines() {
            let [ours, theirs] =
                clients.each_mut().map(|client| client.ask(&["EVAL", script, "2", "a", "b", "x"]));
            if ours != theirs {
                differences.push(format!("{script}\n  ours:   {ours}\n  theirs: {theirs}"));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
async fn a_new_connection_logs_in_and_kills_a_slow_script() {
    let scratch = scratch();
    for threads in ["1", "3"] {
        let server =
            node(&scratch, threads, &["busy-reply-threshold 20", &format!("io-threads {threads}")]).await;
        let [mut runner, mut other, mut waiter] = [&server; 3].map(Client::of);
        assert_eq!(waiter.ask(&["CONFIG", "SET", "requirepass", "secret"]), "+OK");
        for script in [
            "while true do end",
            "while true do pcall(function() while true do redis.pcall('ping') end end) end",
            "local function spin() while true do end end while true do xpcall(spin, spin) end",
            "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
        ] {
            waiter.send(&["BLPOP", "list", "0.03"]);
            runner.send(&["EVAL", script, "0"]);
            other.hears(&["GET", "k"], "-BUSY ").await;
            assert!(Client::of(&server).ask(&["SCRIPT", "KILL"]).starts_with("-NOAUTH "));
            // One client leaves while the script runs, and another connects and stays.
            other = Client::of(&server);
            assert_eq!(other.ask(&["AUTH", "secret"]), "+OK");
            assert!(other.ask(&["FUNCTION", "KILL"]).starts_with("-BUSY "));
            assert_eq!(other.ask(&["SCRIPT", "KILL"]), "+OK");
            assert!(runner.reply().contains("Script killed by user"), "{script}");
            let waited = waiter.reply();
            assert!(waited == "*-1" || waited.starts_with("-BUSY "), "{waited}");
        }
        other.ask(&["SUBSCRIBE", "news"]);
        assert_eq!(runner.ask(&["EVAL", "return redis.call('publish', 'news', 'over')", "0"]), ":1");
        assert!(other.reply().ends_with(" over"));
        runner.hears(&["INFO", "clients"], "connected_clients:3 ").await;
    }
}

#[tokio::test]
async fn no_message_of_a_slow_script_follows_reset() {
    let scratch = scratch();
    let server = node(&scratch, "node", &["busy-reply-threshold 20"]).await;
    let [mut runner, mut other, mut subscriber] = [&server; 3].map(Client::of);
    subscriber.ask(&["SUBSCRIBE", "news"]);
    runner.send(&["EVAL", "redis.call('publish', 'news', 'early') while true do end", "0"]);
    other.hears(&["GET", "k"], "-BUSY ").await;
    subscriber.send(&["RESET"]);
    other.hears(&["GET", "k"], "-BUSY ").await;
    assert_eq!(other.ask(&["SCRIPT", "KILL"]), "+OK");
    assert!(subscriber.reply().ends_with(" early"));
    assert_eq!(subscriber.reply(), "+RESET");
}

#[tokio::test]
async fn shutdown_nosave_ends_a_script_that_has_written_and_keeps_none_of_it() {
    let scratch = scratch();
    let mut server = node(&scratch, "node", &["busy-reply-threshold 20", "appendonly yes"]).await;
    let [mut runner, mut other] = [&server; 2].map(Client::of);
    assert_eq!(runner.ask(&["SET", "k", "whole"]), "+OK");
    runner.send(&["EVAL", "redis.call('set', 'k', 'half') while true do end", "0"]);
    other.hears(&["GET", "k"], "-BUSY ").await;
    assert!(other.ask(&["SCRIPT", "KILL"]).starts_with("-UNKILLABLE "));
    assert!(other.ask(&["SHUTDOWN"]).starts_with("-BUSY "));
    assert_eq!(other.ask(&["SHUTDOWN", "NOSAVE"]), "closed");
    assert!(TcpStream::connect(server.addr()).is_err(), "the listener closes first");
    assert!(server.log().contains("ready to exit"));
    server.kill().unwrap();
    server.restart().await.unwrap();
    Client::of(&server).hears(&["GET", "k"], "whole").await;
}

/// CVE-2026-23631.
#[tokio::test]
async fn a_full_synchronisation_waits_for_a_busy_function() {
    let scratch = scratch();
    let master = node(&scratch, "master", &["repl-diskless-sync-delay 1000"]).await;
    let replica = node(&scratch, "replica", &["busy-reply-threshold 20"]).await;
    let [mut writer, mut runner, mut other] = [&master, &replica, &replica].map(Client::of);
    writer.ask(&["FUNCTION", "LOAD", &library("new")]);
    runner.ask(&["FUNCTION", "LOAD", &library("spin").replace("return 7", "while true do end")]);
    // Without a key, the replica would answer LOADING.
    runner.ask(&["SET", "k", "own"]);
    runner.ask(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]);
    // INFO shows the replica before it has opened the snapshot's channel, which it cannot do while it is busy.
    let has_asked = async || master.log().contains("Delay next BGSAVE").then_some(()).ok_or("not yet");
    until("the replica has asked for the snapshot", LIMIT, has_asked).await.unwrap();
    runner.send(&["FCALL_RO", "spin", "0"]);
    other.hears(&["GET", "k"], "-BUSY ").await;
    writer.ask(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    writer.hears(&["INFO", "replication"], "state=online").await;
    assert!(other.ask(&["FCALL_RO", "new", "0"]).starts_with("-BUSY "));
    assert_eq!(other.ask(&["FUNCTION", "KILL"]), "+OK");
    assert!(runner.reply().contains("Script killed by user"));
    other.hears(&["FCALL_RO", "new", "0"], ":7").await;
}

#[tokio::test]
async fn the_debugger_steps_stops_and_shows() {
    let scratch = scratch();
    let server = node(&scratch, "node", &["busy-reply-threshold 20"]).await;
    let [mut client, mut other] = [&server; 2].map(Client::of);
    let script = "local n = redis.call('incr', KEYS[1])\nlocal t = {n, a = true}\nredis.debug(t)\nreturn n";
    for (order, answer) in [
        (&["SCRIPT", "DEBUG", "SYNC"][..], "+OK"),
        (&["EVAL", script, "1", "k"], "Stopped at 1, stop reason = step over +-> 1   local n"),
        (&["step"], "+<redis> incr k +<reply> 1 +* Stopped at 2"),
        (&["print"], "*1 +<value> n = 1"),
        (&["break", "4"], "#4   return n"),
        (&["continue"], r#"<debug> line 3: {1; [\"a\"]=true} +* Stopped at 4, stop reason = break point"#),
        (&["trace"], "In top level: +->#4"),
        (&["eval", "#KEYS", "+ 1"], "<retval> 2"),
        (&["redis", "incr", "k"], "<reply> 2"),
    ] {
        let reply = client.ask(order);
        assert!(reply.contains(answer), "{order:?}: {reply}");
    }
    assert!(other.ask(&["GET", "k"]).starts_with("-BUSY "));
    assert_eq!([client.ask(&["c"]), client.reply(), client.reply()], ["*1 +<endsession>", ":1", "closed"]);
    // A script whose client leaves runs to its end.
    other.ask(&["SCRIPT", "DEBUG", "SYNC"]);
    other.ask(&["EVAL", script, "1", "k"]);
    drop(other);
    Client::of(&server).hears(&["GET", "k"], "$1 3").await;
}

#[tokio::test]
async fn libraries_outlive_a_restart_from_each_kind_of_file() {
    let scratch = scratch();
    for (name, lines) in [
        ("snapshot", &["save 3600 1"][..]),
        ("base", &["appendonly yes"]),
        ("commands", &["appendonly yes", "aof-use-rdb-preamble no"]),
    ] {
        let mut server = node(&scratch, name, lines).await;
        let mut client = Client::of(&server);
        client.hears(&["FUNCTION", "LOAD", &library("early")], "early").await;
        if name != "snapshot" {
            client.hears(&["BGREWRITEAOF"], "+Background").await;
            client.hears(&["INFO", "persistence"], "aof_rewrite_in_progress:0 aof_rewrite_scheduled:0").await;
        }
        client.ask(&["FUNCTION", "LOAD", &library("late")]);
        server.terminate().await.unwrap();
        server.restart().await.unwrap();
        for function in ["early", "late"] {
            Client::of(&server).hears(&["FCALL", function, "0"], ":7").await;
        }
    }
}

#[tokio::test]
async fn with_redis_server_libraries_and_effects_are_replicated_both_ways() {
    let scratch = scratch();
    let lines = ["repl-diskless-sync-delay 0", "repl-diskless-load swapdb"];
    let (ours, theirs) = (node(&scratch, "node", &lines).await, redis(&scratch, "redis", &lines).await);
    for (master, replica) in [(&ours, &theirs), (&theirs, &ours)] {
        let [mut writer, mut reader] = [master, replica].map(Client::of);
        writer.ask(&["FUNCTION", "LOAD", &library("early")]);
        let dump: Vec<u8> = master.ask(&["FUNCTION", "DUMP"]).await.unwrap();
        reader
            .0
            .write_all(&cmd(&["FUNCTION", "RESTORE"]).arg(dump).arg("FLUSH").get_packed_command())
            .unwrap();
        assert_eq!([reader.reply(), reader.ask(&["FUNCTION", "DELETE", "early"])], ["+OK"; 2]);
        reader.ask(&["FUNCTION", "LOAD", &library("own")]);
        reader.ask(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]);
        replica.follows(master, LIMIT).await.unwrap();
        writer.ask(&["FUNCTION", "LOAD", &library("late")]);
        let drawn =
            writer.ask(&["EVAL", "redis.call('set', 'k', math.random()) return redis.call('get', 'k')", "0"]);
        reader.hears(&["GET", "k"], &drawn).await;
        let results = ["early", "late", "own"].map(|function| reader.ask(&["FCALL_RO", function, "0"]));
        assert_eq!(results, [":7", ":7", "-ERR Function not found"]);
        reader.ask(&["REPLICAOF", "NO", "ONE"]);
        reader.ask(&["FUNCTION", "FLUSH"]);
    }
}

#[tokio::test]
async fn in_a_cluster_a_script_stays_with_its_slots() {
    let scratch = scratch();
    let server = node(&scratch, "node", &["cluster-enabled yes", "cluster-require-full-coverage no"]).await;
    let mut client = Client::of(&server);
    // The slots of b, c and a are 3300, 7365 and 15495.
    client.ask(&["CLUSTER", "ADDSLOTSRANGE", "0", "9999"]);
    client.hears(&["CLUSTER", "INFO"], "cluster_state:ok").await;
    for (first_line, key, answer) in [
        ("", "c", ":1"),
        ("", "a", "non local key"),
        ("#!lua", "{b}2", ":1"),
        ("#!lua", "c", "do not hash to the same slot"),
        ("#!lua flags=allow-cross-slot-keys", "c", ":2"),
        ("#!lua flags=no-cluster", "b", "Can not run script on cluster"),
    ] {
        let reply =
            client.ask(&["EVAL", &format!("{first_line}\nreturn redis.call('incr', '{key}')"), "1", "b"]);
        assert!(reply.contains(answer), "{first_line} {key}: {reply}");
    }
}

#[tokio::test]
async fn a_script_that_waits_for_the_time_ends() {
    let scratch = scratch();
    let server = node(&scratch, "node", &["busy-reply-threshold 20"]).await;
    let script = "local function now() local t = redis.call('time') return t[1] * 1e6 + t[2] end \
                  local start = now() while now() - start < 50000 do end return now() - start";
    assert!(server.ask::<i64>(&["EVAL", script, "0"]).await.unwrap() >= 50_000);
}
