//! CLIENT: inspecting and controlling connections.
//!
//! A Sentinel has all subcommands but NO-TOUCH too, so their handler is in [`redoubt_wire::session::client`].

use redoubt_wire::resp::reply::Reply;
use redoubt_wire::session::client;
use redoubt_wire::session::line::{Candidate, ClientLine, Letters};
use redoubt_wire::session::options::on_or_off;
use redoubt_wire::session::tracking::Tracking;

use super::help::container;
use super::{Cx, Row, table};
use crate::Engine;
use crate::error::{CommandError, Handled};
use crate::session::{Class, ClientId, Session};

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[
    (&table::CLIENT, container),
    (&table::CLIENT_CACHING, run),
    (&table::CLIENT_GETNAME, run),
    (&table::CLIENT_GETREDIR, run),
    (&table::CLIENT_HELP, run),
    (&table::CLIENT_ID, run),
    (&table::CLIENT_INFO, run),
    (&table::CLIENT_KILL, run),
    (&table::CLIENT_LIST, run),
    (&table::CLIENT_NO_EVICT, run),
    (&table::CLIENT_NO_TOUCH, no_touch),
    (&table::CLIENT_PAUSE, run),
    (&table::CLIENT_REPLY, run),
    (&table::CLIENT_SETINFO, run),
    (&table::CLIENT_SETNAME, run),
    (&table::CLIENT_TRACKING, run),
    (&table::CLIENT_TRACKINGINFO, run),
    (&table::CLIENT_UNBLOCK, run),
    (&table::CLIENT_UNPAUSE, run),
];

/// Handles the CLIENT subcommands that a Sentinel has too.
fn run(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let spec = cx.command.spec;
    client::run(cx, spec, args, reply).map_err(CommandError::new)
}

/// CLIENT NO-TOUCH ON|OFF.
fn no_touch(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    cx.session.no_touch = on_or_off(args[2]).map_err(CommandError::new)?;
    reply.ok();
    Ok(())
}

/// The client's line of CLIENT LIST, by which log messages also name a client.
pub fn line(session: &Session, now_ms: i64) -> String {
    fields(session, now_ms).to_string()
}

/// The fields of a client's line.
pub(super) fn fields(s: &Session, now_ms: i64) -> ClientLine<'_> {
    ClientLine {
        client: candidate(s, now_ms),
        fd: s.fd,
        channels: s.channels.len(),
        patterns: s.patterns.len(),
        shard_channels: s.shard_channels.len(),
        queued: s.tx.open.then_some(s.tx.queue.len()),
        queued_bytes: s.tx.memory(),
        input: s.buffers.input,
        input_free: s.buffers.input_free,
        replies: s.buffers.output,
        pushes: s.buffers.unsent,
        total: s.memory(),
        command: s.last_command.map(|command| command.full_name.as_str().into()),
        redirection: s.tracking.as_deref().map_or(-1, Tracking::redirection),
        protocol: s.protocol,
    }
}

/// The fields that filters test. It is inlined, so that each filter reads only its own.
#[inline(always)]
pub(super) fn candidate(s: &Session, now_ms: i64) -> Candidate<'_> {
    let seconds = |since_ms: i64| (now_ms - since_ms).max(0) as u64 / 1000;
    let (library, tracking) = (s.library.as_deref(), s.tracking.as_deref());
    Candidate {
        id: s.id,
        kind: s.kind(),
        addr: &s.addr,
        laddr: &s.laddr,
        name: &s.name,
        age_s: seconds(s.created_ms),
        idle_s: seconds(s.active_ms),
        flags: Letters::flags([
            (s.monitor, b'O'),
            (s.class == Class::Replica, b'S'),
            (s.class == Class::Master, b'M'),
            (s.in_pubsub(), b'P'),
            (s.blocked, b'b'),
            (s.tx.open, b'x'),
            (s.tx.dirty, b'd'),
            (tracking.is_some(), b't'),
            (tracking.is_some_and(Tracking::redirection_is_broken), b'R'),
            (tracking.is_some_and(Tracking::broadcasts), b'B'),
            (s.close_asap, b'c'),
            (s.addr.starts_with('/'), b'U'),
            (s.reads_replicas, b'r'),
            (s.no_evict, b'e'),
            (s.no_touch, b'T'),
        ]),
        db: s.db,
        user: (s.class != Class::Master).then(|| &**s.user().name()),
        lib_name: library.map_or(&[], |library| &library.name),
        lib_version: library.map_or(&[], |library| &library.version),
        capabilities: Some(s.capabilities()),
    }
}

impl Engine {
    /// Closes another client's connection; its session is removed at once.
    pub fn kill(&mut self, client: ClientId) {
        self.disconnect(client);
        self.close_client(client);
    }
}

#[cfg(test)]
mod tests {
    use redoubt_wire::resp::reply::{Protocol, Reply};

    use super::table;
    use crate::pause::Reason;
    use crate::request::{EndOfWait, Output, Unblock};
    use crate::testing::Harness;

    #[test]
    fn the_running_client_is_in_the_list_in_its_place() {
        let mut h = Harness::new();
        let other = h.connect();
        let list = h.run("CLIENT LIST");
        assert!(list.contains("\r\nid=1 addr=127.0.0.1:50001 laddr=127.0.0.1:6379 fd=-1 name= age=0 idle=0 flags=N db=0 sub=0 psub=0 ssub=0 multi=-1 qbuf=0 "), "{list}");
        assert!(
            list.contains(" cmd=client|list user=default redir=-1 resp=2 lib-name= lib-ver= capa=\nid=2 "),
            "{list}"
        );
        assert_eq!(h.run_as(other, "CLIENT LIST ID 1 7").matches("id=").count(), 1);
        h.run_as(other, "SELECT 3");
        h.run_as(other, "CLIENT SETNAME bob");
        for filters in
            ["NAME bob", "DB 3 FLAGS N", "ID 1 2 SKIPME yes", "NOT-ADDR 127.0.0.1:50001 IP 127.0.0.1"]
        {
            let list = h.run(&format!("CLIENT LIST {filters}"));
            assert!(list.contains("\nid=2 ") && !list.contains("\nid=1 "), "{filters}: {list}");
        }
        assert_eq!(h.run("CLIENT LIST ID 1 x"), "-ERR Invalid client ID\r\n");
        assert_eq!(h.run("CLIENT LIST TYPE pubsub"), "$0\r\n\r\n");
        assert_eq!(h.run("CLIENT LIST TYPE x"), "-ERR Unknown client type 'x'\r\n");
    }

    #[test]
    fn help_tells_of_every_subcommand() {
        let help = Harness::new().run("CLIENT HELP");
        for sub in table::CLIENT.subcommands {
            let word = format!("\r\n+{}", sub.name.to_uppercase());
            let ends = |rest: &str| rest.starts_with([' ', '\r']);
            assert!(help.split(&word).skip(1).any(ends), "{word} is missing: {help}");
        }
    }

    #[test]
    fn kill_spares_itself_unless_told_otherwise() {
        let mut h = Harness::new();
        let other = h.connect();
        assert_eq!(h.run("CLIENT KILL TYPE normal"), ":1\r\n");
        assert!(matches!(
            h.engine.take_outputs()[..],
            [Output::Close { client, after_reply: false }] if client == other
        ));
        assert_eq!(h.run("CLIENT KILL ID 77"), ":0\r\n");
        assert_eq!(h.run("CLIENT KILL 1.1.1.1:1"), "-ERR No such client\r\n");
        assert_eq!(h.run("CLIENT KILL TYPE normal SKIPME no"), ":1\r\n");
        assert!(h.session().close_asap);
    }

    #[test]
    fn a_pause_is_never_shortened() {
        let mut h = Harness::new();
        assert_eq!(h.run("CLIENT PAUSE 1000 WRITE"), "+OK\r\n");
        assert_eq!(h.run("CLIENT PAUSE 10 WRITE"), "+OK\r\n");
        let pause = h.engine.clients.pauses.get(Reason::Command).unwrap();
        assert_eq!((pause.until_ms - h.now_ms, pause.all), (1000, false));
        assert_eq!(h.run("CLIENT UNPAUSE"), "+OK\r\n");
        assert!(!h.engine.clients.pauses.any());
        assert!(matches!(h.engine.take_outputs()[..], [Output::Unpaused]));
    }

    #[test]
    fn unblock_ends_a_wait_and_nothing_else() {
        let mut h = Harness::new();
        let other = h.connect();
        assert_eq!(h.run("CLIENT UNBLOCK 2"), ":0\r\n");
        assert_eq!(h.run_as(other, "WAIT 1 0"), "");
        h.engine.take_holes();
        assert_eq!(h.run("CLIENT UNBLOCK 2 ERROR"), ":1\r\n");
        let outputs = h.engine.take_outputs();
        let how = EndOfWait::Order(Unblock::Error);
        assert!(matches!(&outputs[..], [Output::Unblock { client: 2, how: h }] if *h == how), "{outputs:?}");
        assert_eq!(
            h.run("CLIENT UNBLOCK 2 NOW"),
            "-ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR\r\n"
        );
    }

    #[test]
    fn a_hole_in_skipped_replies_is_filled_with_nothing() {
        let mut h = Harness::new();
        for line in ["CLIENT REPLY OFF", "MULTI", "PING", "ACL GENPASS"] {
            assert_eq!(h.run(line), "");
        }
        let mut reply = Reply::new(Protocol::Resp2);
        reply.ok();
        let mut batch = h.engine.begin(h.client, h.now_ms).expect("the client is connected");
        batch.execute(&[b"EXEC"], &mut reply);
        assert!(batch.silent);
        drop(batch);
        assert_eq!(reply.buf, b"+OK\r\n");
        assert_eq!(h.engine.take_holes()[0].at, reply.buf.len());
    }

    #[test]
    fn skipped_replies_leave_nothing() {
        let mut h = Harness::new();
        assert_eq!(h.run("CLIENT REPLY SKIP"), "");
        assert_eq!(h.run("PING"), "");
        assert_eq!(h.run("PING"), "+PONG\r\n");
        assert_eq!(h.run("CLIENT REPLY OFF"), "");
        assert_eq!(h.run("CLIENT REPLY SKIP"), "");
        assert_eq!(h.run("PING"), "");
        assert_eq!(h.run("CLIENT REPLY ON"), "+OK\r\n");
        assert_eq!(h.run("PING"), "+PONG\r\n");
    }
}
