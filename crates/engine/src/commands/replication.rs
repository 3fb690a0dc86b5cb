//! Commands of replication: those that set the role, and those that master and replica exchange.
//!
//! They change the replication state machine in the engine at once; the driver takes the resulting I/O requests
//! (connections, snapshots, lines to replicas) from it after the batch.
//!
//! With `REPLCONF NOTE`, `redoubtctl` tells a node of a backup or a switchover. INFO shows those notes as
//! `backup_last_time`, `backup_max_age`, `set_raised` and `vip_moved`.

use redoubt_replication::failover::FailoverRequest;
use redoubt_replication::feed::SyncRequest;
use redoubt_replication::info;
use redoubt_replication::info::FailoverState;
use redoubt_replication::insync::{receipt_in, values};
use redoubt_replication::options::Replconf;
use redoubt_wire::log::Level;
use redoubt_wire::resp::reply::Reply;

use super::args::{self, is};
use super::{Cx, Row, client, persistence, table};
use crate::Role;
use crate::error::{CommandError, Handled, LOADING, SYNTAX};
use crate::insync::HANDOVER_MS;
use crate::load::Loading;
use crate::request::{Output, Task};
use crate::session::Class;
use crate::wait::{Done, Wait};

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[
    (&table::BGREWRITEAOF, persistence::bgrewriteaof),
    (&table::FAILOVER, failover),
    (&table::PSYNC, psync),
    (&table::REPLCONF, replconf),
    (&table::REPLICAOF, replicaof),
    (&table::ROLE, role),
    (&table::SLAVEOF, replicaof),
    (&table::SYNC, sync),
    (&table::WAIT, wait),
    (&table::WAITAOF, waitaof),
];

const NO_FAILOVER: &str = "ERR FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command instead.";

/// The error of WAITAOF with `numlocal` on a node without an append-only file.
pub const NO_FILE: &str = "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.";

/// REPLICAOF host port, REPLICAOF NO ONE, REPLICAOF INSYNC order. All take effect at once, even within EXEC.
fn replicaof(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    cx.not_in_cluster("ERR REPLICAOF not allowed in cluster mode.")?;
    if cx.replication().failover_state() != FailoverState::NoFailover {
        return Err(CommandError::new("ERR REPLICAOF not allowed while failing over."));
    }
    let client = client::line(cx.session, cx.now_ms());
    if is(args[1], "insync") && args::int(args[2]).is_err() {
        return cx.obey_insync(args[2], &client).map(|()| reply.ok());
    }
    if is(args[1], "no") && is(args[2], "one") {
        cx.leave_set_to_take_over(!cx.session.is_sentinel())?;
        if cx.promote() {
            let text = format!("MASTER MODE enabled (user request from '{client}')");
            cx.replication_mut().feed.log(Level::Notice, text);
            cx.output(Output::RoleChanged);
        } else {
            cx.replication_mut().feed.confirm(&format!("user request from '{client}'"));
        }
        reply.ok();
        return Ok(());
    }
    if cx.session.class == Class::Replica {
        return Err(CommandError::new("ERR Command is not valid when client is a replica."));
    }
    let port = args::int(args[2]).ok().and_then(|port| u16::try_from(port).ok());
    let port = port.ok_or_else(|| CommandError::new("ERR Invalid master port"))?;
    let host = String::from_utf8_lossy(args[1]).into_owned();
    let same = matches!(cx.replication_role(), Role::Replica { host: h, port: p, .. }
        if h.eq_ignore_ascii_case(&host) && *p == port);
    if same {
        let (now_ms, is_sentinel) = (cx.monotonic_ms(), cx.session.is_sentinel());
        if cx.replication_mut().follow_again(now_ms, &client, is_sentinel) {
            reply.ok();
            return Ok(());
        }
        let text = "REPLICAOF would result into synchronization with the master we are already connected with. No operation performed.";
        cx.replication_mut().feed.log(Level::Notice, text.into());
        reply.simple("OK Already connected to specified master");
        return Ok(());
    }
    let text = format!("REPLICAOF {host}:{port} enabled (user request from '{client}')");
    cx.follow(host, port);
    let is_sentinel = cx.session.is_sentinel();
    if is_sentinel {
        cx.replication_mut().note_replaced();
    }
    cx.replication_mut().feed.insync.redirect(!is_sentinel);
    cx.replication_mut().feed.log(Level::Notice, text);
    cx.output(Output::RoleChanged);
    reply.ok();
    Ok(())
}

/// FAILOVER [TO host port [FORCE]] [TIMEOUT milliseconds], FAILOVER ABORT.
fn failover(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    cx.not_in_cluster(NO_FAILOVER)?;
    if args.len() == 2 && is(args[1], "abort") {
        if cx.replication().feed.insync.status().hands_over {
            cx.ask_for_successor(None);
        } else if !cx.abort_failover() {
            return Err(CommandError::new("ERR No failover in progress."));
        }
        reply.ok();
        return Ok(());
    }
    let mut request = FailoverRequest::default();
    let mut target: Option<(String, i64)> = None;
    let mut options = &args[1..];
    loop {
        options = match options {
            [] => break,
            [word, timeout, rest @ ..] if is(word, "timeout") && request.timeout_ms == 0 => {
                let timeout = args::int(timeout)?;
                if timeout <= 0 {
                    return Err(CommandError::new("ERR FAILOVER timeout must be greater than 0"));
                }
                request.timeout_ms = timeout as u64;
                rest
            }
            [word, host, port, rest @ ..] if is(word, "to") && target.is_none() => {
                target = Some((String::from_utf8_lossy(host).into_owned(), args::int(port)?));
                rest
            }
            [word, rest @ ..] if is(word, "force") && !request.force => {
                request.force = true;
                rest
            }
            _ => return Err(SYNTAX),
        };
    }
    // An invalid port becomes 0, which matches no replica.
    request.target = target.map(|(host, port)| (host, u16::try_from(port).unwrap_or(0)));
    if cx.replication().feed.insync.guards_keys() {
        ask_sentinels(cx, &request)?;
    } else {
        cx.start_failover(request).map_err(CommandError::new)?;
    }
    reply.ok();
    Ok(())
}

/// FAILOVER on a master with an in-sync set. FORCE changes nothing, since a replica has to join the set first.
fn ask_sentinels(cx: &mut Cx<'_>, request: &FailoverRequest) -> Handled {
    let successor =
        request.target.as_ref().map(|(host, port)| cx.replication().feed.joinable_at(host, *port));
    let is_barred =
        (successor == Some(None)).then_some("the node after TO is no replica that may join the set");
    if let Some(why) = cx.lacks_successor().or(is_barred) {
        return Err(CommandError::new(format!(
            "ERR With an in-sync set FAILOVER asks the Sentinels, but {why}."
        )));
    }
    cx.ask_for_successor(Some(if request.timeout_ms > 0 { request.timeout_ms } else { HANDOVER_MS }));
    if let Some(address) = successor.flatten() {
        cx.replication_mut().feed.insync.name_successor(address);
    }
    Ok(())
}

/// ROLE.
fn role(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    match cx.replication().role(cx.monotonic_ms()) {
        info::Role::Master { replicas, .. } => {
            reply.array(3);
            reply.bulk(b"master");
            // Report the effects' offset: within a batch it is ahead of the stream's.
            reply.integer(cx.effects_offset() as i64);
            reply.array(replicas.len());
            for (ip, port, acknowledged) in replicas {
                reply.array(3);
                reply.bulk(ip.as_bytes());
                reply.bulk_integer(port);
                reply.bulk_integer(acknowledged as i64);
            }
        }
        info::Role::Replica { host, port, state, offset } => {
            reply.array(5);
            reply.bulk(b"slave");
            reply.bulk(host.as_bytes());
            reply.integer(i64::from(port));
            reply.bulk(state.as_str().as_bytes());
            reply.integer(offset);
        }
    }
    Ok(())
}

/// REPLCONF option value …. A replica's acknowledgements are not answered.
fn replconf(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    // The notes of `redoubtctl` come by this command, since a user who takes backups has the right to it.
    if let [_, option, text] = args
        && is(option, "note")
    {
        let note = redoubt_history::Event::parse_note(text);
        let note =
            note.ok_or_else(|| CommandError::new("ERR REPLCONF NOTE takes only the notes of redoubtctl"))?;
        cx.history().add_at(cx.now_ms() as u64, note);
        reply.ok();
        return Ok(());
    }
    // A node with a new address asks this at its former one, to learn whether it is a copy.
    if let [_, option] = args
        && is(option, "member-id")
        && let Some(id) = cx.member_id()
    {
        reply.bulk(id.as_bytes());
        return Ok(());
    }
    if let [_, option, text] = args
        && is(option, "archived")
    {
        let report = redoubt_replication::stamps::Report::parse(text);
        let report = report
            .ok_or_else(|| CommandError::new("ERR REPLCONF ARCHIVED takes only an archiver's report"))?;
        let now_ms = cx.now_ms() as u64;
        if let Some(archiving) = &mut cx.replication_mut().feed.archiving {
            (archiving.heard_ms, archiving.report) = (now_ms, report);
        }
        reply.ok();
        return Ok(());
    }
    let options = &args[1..];
    let values = |name| values(options, name);
    if let Some(theirs) = values("watchers").find_map(|count| count.parse().ok()) {
        return cx.check_watchers(theirs).map(|()| reply.ok());
    }
    if let Some(digest) = values("users").next() {
        return cx.check_users(digest).map(|()| reply.ok());
    }
    if cx.session.class == Class::Master {
        cx.take_records(args);
        cx.compare_key_counts(args);
        if values("getack").any(|word| word == "FSYNC") {
            cx.replication_mut().report_fsyncs();
            cx.hurry_fsync();
        }
        cx.replication_mut().hear_beat(options);
    }
    match cx.session.replica_options.replconf(options) {
        Replconf::Ok => match cx.replication().terms_for(options) {
            Some(terms) => reply.simple(&format!("OK {terms}")),
            None => reply.ok(),
        },
        Replconf::Introduce if cx.loading() == Loading::Exclusive => return Err(LOADING),
        Replconf::Introduce => {
            let node = cx.member().ok().map(|member| member.visit(|cluster, _| cluster.id().to_string()));
            let (replication, session) = cx.replication_and_session();
            replication.feed.note_caller(&session.replica_options, ip_of(&session.addr));
            let introduction = cx.replication().feed.introduction(cx.monotonic_ms(), node);
            reply.simple(&format!("OK {introduction}"));
        }
        Replconf::Ahead(for_ms) => {
            let now_ms = cx.monotonic_ms();
            let (replication, session) = cx.replication_and_session();
            replication.feed.handle_ahead(now_ms, &session.replica_options, ip_of(&session.addr), for_ms);
            reply.ok();
        }
        Replconf::Error(text) => return Err(CommandError::new(text)),
        // GETACK needs no action: the reader of the master's stream has already handled it.
        Replconf::Silent | Replconf::GetAck => {}
        Replconf::Ack { offset, fsynced } => {
            let now_ms = cx.monotonic_ms();
            let Some(replica) = cx.session.replica else { return Ok(()) };
            let shares_host = ip_of(&cx.session.addr) == ip_of(&cx.session.laddr);
            cx.replication_mut().feed.handle_receipt(replica, receipt_in(options), shares_host);
            cx.replication_mut().feed.handle_difference(replica, values("differs").any(|value| value == "1"));
            if cx.replication_mut().feed.handle_ack(now_ms, replica, offset, fsynced) {
                cx.output(Output::Acknowledged);
            }
        }
    }
    Ok(())
}

/// A client's address without its port.
fn ip_of(addr: &str) -> &str {
    addr.rsplit_once(':').map_or(addr, |(ip, _)| ip)
}

/// PSYNC replid offset [FAILOVER].
fn psync(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    if cx.session.class == Class::Replica {
        return Ok(());
    }
    if args.len() > 3 && is(args[3], "failover") {
        cx.not_in_cluster(NO_FAILOVER)?;
        cx.leave_set_to_take_over(false)?;
        // PSYNC FAILOVER promotes this node, so first check for anything that would prevent the synchronization.
        args::int(args[2])?;
        if !reply.buf.is_empty() {
            return Err(CommandError::new("ERR SYNC and PSYNC are invalid with pending output"));
        }
        let now_ms = cx.monotonic_ms();
        cx.replication_mut().take_over(now_ms, args[1]).map_err(CommandError::new)?;
        cx.promoted();
        let client = client::line(cx.session, cx.now_ms());
        let text = format!("MASTER MODE enabled (failover request from '{client}')");
        cx.replication_mut().feed.log(Level::Notice, text);
        cx.output(Output::RoleChanged);
    }
    attach(cx, Some((args[1], args[2])), reply)
}

/// SYNC.
fn sync(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    attach(cx, None, reply)
}

/// Turns the connection into a replica's; all its further output comes from the replication feed.
fn attach(cx: &mut Cx<'_>, mut psync: Option<(&[u8], &[u8])>, reply: &mut Reply) -> Handled {
    let options = &cx.session.replica_options;
    if options.snapshot_filter().for_valkey && !options.is_tool() {
        // Valkey would discard some of the earlier units, so from before them it gets a snapshot. PSYNC names the first
        // byte that the replica lacks.
        let lowest = cx.admit_valkey() as i64;
        if psync.is_some_and(|(_, next)| args::int(next).is_ok_and(|next| next <= lowest)) {
            psync = Some((b"?", b"-1"));
        }
    }
    let now_ms = cx.monotonic_ms();
    let (replication, session) = cx.replication_and_session();
    if session.class == Class::Replica {
        return Ok(());
    }
    let peer_ip = ip_of(&session.addr);
    let request = SyncRequest {
        psync,
        options: &session.replica_options,
        peer_ip: peer_ip.trim_start_matches('[').trim_end_matches(']'),
        pending_output: !reply.buf.is_empty(),
    };
    if replication.feed.offers_dual_channel(&request) {
        reply.simple("DUALCHANNELSYNC");
        return Ok(());
    }
    let replica = replication.feed.handle_sync(now_ms, &request).map_err(CommandError::new)?;
    session.class = Class::Replica;
    session.replica = Some(replica);
    let client = session.id;
    cx.output(Output::AttachReplica { client, replica });
    Ok(())
}

/// Parses a timeout in ms; 0 is no limit.
fn timeout_ms(arg: &[u8], now_ms: i64) -> Result<u64, CommandError> {
    let timeout =
        args::int(arg).map_err(|_| CommandError::new("ERR timeout is not an integer or out of range"))?;
    if timeout < 0 {
        return Err(CommandError::new("ERR timeout is negative"));
    }
    if timeout.checked_add(now_ms).is_none() {
        return Err(CommandError::new("ERR timeout is out of range"));
    }
    Ok(timeout as u64)
}

/// WAIT numreplicas timeout: replies with the number of replicas that have the client's last write.
fn wait(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    if !cx.is_master() {
        return Err(CommandError::new(
            "ERR WAIT cannot be used with replica instances. Please also note that since Redis 4.0 if a replica is configured to be writable (which is not the default) writes to replicas are just local and are not propagated.",
        ));
    }
    let replicas = args::int(args[1])?;
    let timeout_ms = timeout_ms(args[2], cx.now_ms())?;
    let offset = cx.session.write_offset;
    let replicas = replicas.max(0) as usize;
    wait_for(cx, Wait { offset, done: Done::Applied, local: false, replicas, timeout_ms }, reply);
    Ok(())
}

/// Replies at once if the wait's condition is already met, or if the command cannot block.
fn wait_for(cx: &mut Cx<'_>, wait: Wait, reply: &mut Reply) {
    let have = cx.progress_of(&wait);
    if wait.is_met(have) || cx.in_exec {
        return wait.answer(have, reply);
    }
    if wait.local && !have.local {
        cx.hurry_fsync();
    }
    if wait.done == Done::OnDisk && have.replicas < wait.replicas {
        cx.replication_mut().feed.request_fsyncs();
    } else {
        cx.replication_mut().feed.request_acks();
    }
    cx.pend(Task::Wait(wait), reply);
}

/// WAITAOF numlocal numreplicas timeout: whether this node, and how many replicas, have the client's last write in an
/// append-only file on disk.
fn waitaof(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let range = |arg: &[u8], max: i64| {
        let n = args::int(arg)?;
        let bad = format!("ERR value is out of range, value must between 0 and {max}");
        if (0..=max).contains(&n) { Ok(n) } else { Err(CommandError::new(bad)) }
    };
    let local = range(args[1], 1)?;
    let replicas = args::int(args[2])?;
    if replicas < 0 {
        return Err(CommandError::new("ERR value is out of range, must be positive"));
    }
    let timeout_ms = timeout_ms(args[3], cx.now_ms())?;
    if !cx.is_master() {
        return Err(CommandError::new(
            "ERR WAITAOF cannot be used with replica instances. Please also note that writes to replicas are just local and are not propagated.",
        ));
    }
    if local > 0 && !cx.config().appendonly {
        return Err(CommandError::new(NO_FILE));
    }
    let (offset, local) = (cx.session.write_offset, local > 0);
    wait_for(cx, Wait { offset, done: Done::OnDisk, local, replicas: replicas as usize, timeout_ms }, reply);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Harness;

    #[test]
    fn replicaof_changes_the_role_once() {
        let mut h = Harness::new();
        assert_eq!(h.run("REPLICAOF NO ONE"), "+OK\r\n");
        assert!(!h.engine.has_outputs());
        assert_eq!(h.run("REPLICAOF localhost x"), "-ERR Invalid master port\r\n");
        assert_eq!(h.run("REPLICAOF localhost 7000"), "+OK\r\n");
        assert!(matches!(h.engine.take_outputs()[..], [Output::RoleChanged]));
        assert_eq!(h.run("SLAVEOF LocalHost 7000"), "+OK Already connected to specified master\r\n");
        assert_eq!(
            h.run("ROLE"),
            "*5\r\n$5\r\nslave\r\n$9\r\nlocalhost\r\n:7000\r\n$10\r\nconnecting\r\n:-1\r\n"
        );
        assert!(
            h.run("INFO replication").contains("role:slave\r\nmaster_host:localhost\r\nmaster_port:7000\r\n")
        );
        assert!(h.run("SET k v").starts_with("-READONLY "));
        assert!(h.run("PSYNC ? -1").starts_with("-NOMASTERLINK "));
        assert!(h.run("WAIT 0 0").starts_with("-ERR WAIT cannot be used with replica"));
        assert_eq!(h.run("REPLICAOF no one"), "+OK\r\n");
        assert_eq!(h.run("ROLE"), "*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n");
    }

    #[test]
    fn one_transaction_may_change_the_role_there_and_back() {
        let mut h = Harness::new();
        for line in ["MULTI", "SET k 1", "REPLICAOF localhost 7000", "SET k 2", "REPLICAOF NO ONE", "SET k 3"]
        {
            h.run(line);
        }
        assert_eq!(h.run("EXEC"), "*5\r\n+OK\r\n+OK\r\n+OK\r\n+OK\r\n+OK\r\n");
        h.engine.settle_stream();
        assert_eq!(h.run("GET k"), "$1\r\n3\r\n");
        assert!(h.run("INFO replication").contains("master_repl_offset:2\r\n"));
    }

    #[test]
    fn failover_says_what_stands_against_it() {
        let mut h = Harness::new();
        for (line, error) in [
            ("FAILOVER ABORT", "ERR No failover in progress."),
            ("FAILOVER", "ERR FAILOVER requires connected replicas."),
            ("FAILOVER TIMEOUT 0", "ERR FAILOVER timeout must be greater than 0"),
            ("FAILOVER TIMEOUT x", "ERR value is not an integer or out of range"),
            ("FAILOVER TO host x", "ERR value is not an integer or out of range"),
            ("FAILOVER TO host", "ERR syntax error"),
            ("FAILOVER FORCE FORCE", "ERR syntax error"),
            ("FAILOVER NOW", "ERR syntax error"),
        ] {
            assert_eq!(h.run(line), format!("-{error}\r\n"), "{line}");
        }
        let replica = h.connect();
        h.run_as(replica, "REPLCONF listening-port 7001");
        h.run_as(replica, "PSYNC ? -1");
        let online = "ERR FAILOVER target replica is not online.";
        let unknown = "ERR FAILOVER target HOST and PORT is not a replica.";
        let force = "ERR FAILOVER with force option requires both a timeout and target HOST and IP.";
        for (line, error) in [
            ("FAILOVER TO 127.0.0.1 7001", online),
            ("FAILOVER TO 127.0.0.1 7002", unknown),
            ("FAILOVER TO 127.0.0.1 70000", unknown),
            ("FAILOVER FORCE TIMEOUT 100", force),
            ("FAILOVER TO 127.0.0.1 7001 FORCE", force),
        ] {
            assert_eq!(h.run(line), format!("-{error}\r\n"), "{line}");
        }
        h.run("REPLICAOF 10.0.0.1 6379");
        assert_eq!(h.run("FAILOVER"), "-ERR FAILOVER is not valid when server is a replica.\r\n");
    }

    #[test]
    fn a_failover_holds_writes_back_and_refuses_replicaof_until_it_is_aborted() {
        let mut h = Harness::new();
        let replica = h.connect();
        h.run_as(replica, "PSYNC ? -1");
        assert_eq!(h.run("FAILOVER TIMEOUT 60000"), "+OK\r\n");
        assert!(h.run("INFO replication").contains("master_failover_state:waiting-for-sync\r\n"));
        assert_eq!(h.run("FAILOVER"), "-ERR FAILOVER already in progress.\r\n");
        assert_eq!(h.run("REPLICAOF NO ONE"), "-ERR REPLICAOF not allowed while failing over.\r\n");
        let other = h.connect();
        assert_eq!(h.run_as(other, "PSYNC ? -1"), "-NOMASTERLINK Can't SYNC while failing over\r\n");
        assert!(h.engine.writes_paused());
        assert_eq!(h.run("FAILOVER ABORT"), "+OK\r\n");
        assert!(!h.engine.writes_paused());
        assert!(h.run("INFO replication").contains("master_failover_state:no-failover\r\n"));
    }

    #[test]
    fn wait_answers_at_once_what_it_can() {
        let mut h = Harness::new();
        assert_eq!(h.run("WAIT 0 0"), ":0\r\n");
        assert_eq!(h.run("WAIT 1 -1"), "-ERR timeout is negative\r\n");
        h.run("SET k v");
        assert_eq!(h.run("WAIT 1 100"), "");
        let holes = h.engine.take_holes();
        let wait = Wait { offset: 1, done: Done::Applied, local: false, replicas: 1, timeout_ms: 100 };
        assert!(matches!(holes[0].task, Task::Wait(asked) if asked == wait));
        h.run("MULTI");
        h.run("WAIT 1 100");
        assert_eq!(h.run("EXEC"), "*1\r\n:0\r\n");
    }

    #[test]
    fn waitaof_counts_what_replicas_have_on_disk() {
        let mut h = Harness::new();
        let replica = h.connect();
        h.run_as(replica, "PSYNC ? -1");
        h.engine.settle_stream();
        h.run("SET k v");
        h.engine.settle_stream();
        h.engine.replication.feed.snapshot_started(0).expect("asked for when the replica came");
        h.engine.replication.feed.snapshot_finished(0, true);
        h.engine
            .replication
            .feed
            .payload_sent(0, h.engine.clients.sessions.get(replica).unwrap().replica.unwrap());
        let offset = h.engine.effects.offset();
        h.run_as(replica, &format!("REPLCONF ACK {offset} FACK {}", offset - 1));
        assert_eq!(h.run("WAIT 1 100"), ":1\r\n");
        assert_eq!(h.run("WAITAOF 0 1 100"), "", "it has applied the write, and its file lacks it");
        let wait = Wait { offset, done: Done::OnDisk, local: false, replicas: 1, timeout_ms: 100 };
        assert!(matches!(h.engine.take_holes()[0].task, Task::Wait(asked) if asked == wait));
        h.run_as(replica, &format!("REPLCONF ACK {offset} FACK {offset}"));
        assert_eq!(h.run("WAITAOF 0 1 100"), "*2\r\n:0\r\n:1\r\n");
        assert!(h.run("WAITAOF 1 1 100").starts_with("-ERR WAITAOF cannot be used when numlocal is set"));
    }
}
