//! CLIENT: what is known of the connections, and what may be done to them.

use std::sync::Arc;

use redoubt_wire::commands::client_help::client_help;
use redoubt_wire::resp::reply::Reply;
use redoubt_wire::session::kill::{Candidate, ClientType, KillFilter};
use redoubt_wire::session::line::ClientLine;
use redoubt_wire::session::options::{
    BAD_NAME, LibraryField, PauseRequest, UnblockRequest, is_printable, on_or_off,
};
use redoubt_wire::session::tracking::{PrefixChange, Tracking};

use super::args::{self, is};
use super::help::container;
use super::{Cx, Row, table};
use crate::Engine;
use crate::error::{CommandError, Handled, SYNTAX};
use crate::pause::{Pause, Reason};
use crate::request::{EndOfWait, Output, Unblock};
use crate::session::{Class, ClientId, ReplyMode, Session};

/// The rows of this family.
pub const ROWS: &[Row] = &[
    (&table::CLIENT, container),
    (&table::CLIENT_CACHING, caching),
    (&table::CLIENT_GETNAME, getname),
    (&table::CLIENT_GETREDIR, getredir),
    (&table::CLIENT_HELP, help),
    (&table::CLIENT_ID, id),
    (&table::CLIENT_INFO, info),
    (&table::CLIENT_KILL, kill),
    (&table::CLIENT_LIST, list),
    (&table::CLIENT_NO_EVICT, no_evict),
    (&table::CLIENT_NO_TOUCH, no_touch),
    (&table::CLIENT_PAUSE, pause),
    (&table::CLIENT_REPLY, reply_mode),
    (&table::CLIENT_SETINFO, setinfo),
    (&table::CLIENT_SETNAME, setname),
    (&table::CLIENT_TRACKING, tracking),
    (&table::CLIENT_TRACKINGINFO, trackinginfo),
    (&table::CLIENT_UNBLOCK, unblock),
    (&table::CLIENT_UNPAUSE, unpause),
];

/// CLIENT HELP.
fn help(_: &mut Cx<'_>, _: &[&[u8]], reply: &mut Reply) -> Handled {
    client_help(&table::CLIENT, reply);
    Ok(())
}

/// What a session is, as TYPE filters know it.
fn type_of(session: &Session) -> ClientType {
    match session.class {
        Class::Master => ClientType::Master,
        Class::Replica => ClientType::Replica,
        Class::Normal if session.in_pubsub() => ClientType::Pubsub,
        Class::Normal => ClientType::Normal,
    }
}

/// A connection's name as SETNAME takes it: no blanks, no special characters.
fn valid_name(name: &[u8]) -> Result<Arc<[u8]>, CommandError> {
    if is_printable(name) { Ok(Arc::from(name)) } else { Err(CommandError::new(BAD_NAME)) }
}

/// CLIENT ID.
fn id(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    reply.integer(cx.session.id as i64);
    Ok(())
}

/// CLIENT GETNAME.
fn getname(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    let name = &cx.session.name;
    reply.bulk_or_null((!name.is_empty()).then_some(name));
    Ok(())
}

/// CLIENT SETNAME name.
fn setname(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    cx.session.name = valid_name(args[2])?;
    reply.ok();
    Ok(())
}

/// CLIENT SETINFO LIB-NAME|LIB-VER value.
fn setinfo(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let field = LibraryField::parse(args[2], args[3]).map_err(CommandError::new)?;
    let library = cx.session.library.get_or_insert_default();
    match field {
        LibraryField::Name => library.name = args[3].to_vec(),
        LibraryField::Version => library.version = args[3].to_vec(),
    }
    reply.ok();
    Ok(())
}

/// CLIENT INFO.
fn info(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    let mut text = String::new();
    describe(cx.session, cx.engine.now_ms, &mut text);
    reply.verbatim("txt", text.as_bytes());
    Ok(())
}

/// CLIENT LIST [TYPE type] [ID client-id …].
fn list(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let mut text = String::new();
    let now_ms = cx.engine.now_ms;
    match args[2..] {
        [] => cx.sessions().into_iter().for_each(|s| describe(s, now_ms, &mut text)),
        [option, wanted] if is(option, "type") => {
            let wanted = ClientType::parse(wanted).map_err(CommandError::new)?;
            let sessions = cx.sessions().into_iter().filter(|s| type_of(s) == wanted);
            sessions.for_each(|s| describe(s, now_ms, &mut text));
        }
        [option, ref ids @ ..] if is(option, "id") && !ids.is_empty() => {
            for id in ids {
                let id = args::int(id).map_err(|_| CommandError::new("ERR Invalid client ID"))?;
                if let Some(session) = cx.session_by_id(id as ClientId) {
                    describe(session, now_ms, &mut text);
                }
            }
        }
        _ => return Err(SYNTAX),
    }
    reply.verbatim("txt", text.as_bytes());
    Ok(())
}

/// One line of CLIENT LIST, as log lines name a client.
pub fn line(session: &Session, now_ms: i64) -> String {
    let s = session;
    let seconds = |since_ms: i64| (now_ms - since_ms).max(0) as u64 / 1000;
    let queued_bytes = s.tx.memory();
    let user = if s.class == Class::Master { "(superuser)".into() } else { s.user().shown_name() };
    let (library, tracking) = (s.library.as_deref(), s.tracking.as_deref());
    ClientLine {
        id: s.id,
        addr: &s.addr,
        laddr: &s.laddr,
        fd: s.fd,
        name: &s.name,
        age_s: seconds(s.created_ms),
        idle_s: seconds(s.active_ms),
        flags: &[
            (s.monitor, 'O'),
            (s.class == Class::Replica, 'S'),
            (s.class == Class::Master, 'M'),
            (s.in_pubsub(), 'P'),
            (s.blocked, 'b'),
            (s.tx.open, 'x'),
            (s.tx.dirty, 'd'),
            (tracking.is_some(), 't'),
            (tracking.is_some_and(Tracking::redirection_is_broken), 'R'),
            (tracking.is_some_and(Tracking::broadcasts), 'B'),
            (s.close_asap, 'c'),
            (s.addr.starts_with('/'), 'U'),
            (s.reads_replicas, 'r'),
            (s.no_evict, 'e'),
            (s.no_touch, 'T'),
        ],
        db: s.db,
        channels: s.channels.len(),
        patterns: s.patterns.len(),
        shard_channels: s.shard_channels.len(),
        queued: s.tx.open.then_some(s.tx.queue.len()),
        queued_bytes,
        input: s.buffers.input,
        input_free: s.buffers.input_free,
        replies: s.buffers.output,
        pushes: s.buffers.unsent,
        total: s.memory(),
        command: s.last_command.map(|command| command.full_name.as_str()),
        user: &user,
        redirection: tracking.map_or(-1, Tracking::redirection),
        protocol: s.protocol,
        lib_name: library.map_or(&[], |library| &library.name),
        lib_version: library.map_or(&[], |library| &library.version),
    }
    .to_string()
}

/// Appends a client's line of CLIENT LIST.
fn describe(session: &Session, now_ms: i64, text: &mut String) {
    text.push_str(&line(session, now_ms));
    text.push('\n');
}

/// A session as filters see it.
fn candidate(session: &Session) -> Candidate<'_> {
    Candidate {
        id: session.id,
        kind: type_of(session),
        addr: &session.addr,
        laddr: &session.laddr,
        user: (session.class != Class::Master).then(|| &**session.user().name()),
    }
}

/// CLIENT KILL addr, and CLIENT KILL filter value …
fn kill(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let users = cx.engine.acl.users();
    let filter =
        KillFilter::parse(&args[2..], |user| users.get(user).is_some()).map_err(CommandError::new)?;
    let own = cx.session.id;
    // A Sentinel closes all clients of a master that hands over. The one that asked for it is still to hear of a failure.
    let hands_over = cx.engine.hands_over;
    let has_asked = |session: &Session| {
        hands_over && session.blocked && session.last_command.is_some_and(|last| last.spec.name == "shutdown")
    };
    let sessions = filter.id().map_or_else(|| cx.sessions(), |id| cx.session_by_id(id).into_iter().collect());
    let sessions = sessions.into_iter().filter(|session| !has_asked(session));
    let victims: Vec<ClientId> =
        sessions.filter(|session| filter.fits(&candidate(session), own)).map(|session| session.id).collect();
    for &victim in &victims {
        if victim == own {
            cx.session.close_asap = true;
        } else {
            cx.engine.kill(victim);
        }
    }
    filter.answer(victims.len(), reply);
    Ok(())
}

/// CLIENT NO-EVICT ON|OFF.
fn no_evict(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    cx.session.no_evict = on_or_off(args[2]).map_err(CommandError::new)?;
    reply.ok();
    Ok(())
}

/// CLIENT NO-TOUCH ON|OFF.
fn no_touch(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    cx.session.no_touch = on_or_off(args[2]).map_err(CommandError::new)?;
    reply.ok();
    Ok(())
}

/// CLIENT REPLY ON|OFF|SKIP: only ON is answered itself.
fn reply_mode(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let mode = &mut cx.session.reply_mode;
    match args[2].to_ascii_lowercase().as_slice() {
        b"on" => {
            *mode = ReplyMode::On;
            reply.ok();
        }
        b"off" => *mode = ReplyMode::Off,
        b"skip" if *mode == ReplyMode::Off => {}
        b"skip" => *mode = ReplyMode::SkipNext,
        _ => return Err(SYNTAX),
    }
    Ok(())
}

/// CLIENT PAUSE timeout [WRITE|ALL]: a later pause never shortens or weakens one in force.
fn pause(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let request = PauseRequest::parse(&args[2..], cx.now_ms()).map_err(CommandError::new)?;
    let PauseRequest { until_ms, all } = request;
    cx.engine.pause(Reason::Command, Pause { until_ms, all });
    reply.ok();
    Ok(())
}

/// CLIENT UNPAUSE.
fn unpause(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    cx.engine.unpause(Reason::Command);
    reply.ok();
    Ok(())
}

/// CLIENT UNBLOCK client-id [TIMEOUT|ERROR]: ends a client's wait for replicas or for keys. A pause is not the client's to wait for, and stays.
fn unblock(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let UnblockRequest { id, error } = UnblockRequest::parse(&args[2..]).map_err(CommandError::new)?;
    let (client, how) = (id as ClientId, if error { Unblock::Error } else { Unblock::Timeout });
    let waits_for_keys = cx.engine.end_wait(client, how);
    let waits = cx.engine.clients.get(client).is_some_and(|session| session.in_wait);
    if waits {
        cx.engine.output(Output::Unblock { client, how: EndOfWait::Order(how) });
    }
    reply.integer(i64::from(waits || waits_for_keys));
    Ok(())
}

/// What the running client has asked for with CLIENT TRACKING.
fn settings(cx: &Cx<'_>) -> Arc<Tracking> {
    cx.engine.tracker.clone().unwrap_or_default()
}

/// CLIENT TRACKING ON|OFF [REDIRECT client-id] [PREFIX prefix …] [BCAST] [OPTIN] [OPTOUT] [NOLOOP].
fn tracking(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let own = cx.session.id;
    let changed = cx.engine.change_tracking(cx.session, |tracking, clients| {
        tracking.change(&args[2..], |id| id == own || clients.get(id).is_some())
    });
    changed.map_err(CommandError::new)?;
    reply.ok();
    Ok(())
}

/// CLIENT CACHING YES|NO.
fn caching(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let changed = cx.engine.change_tracking(cx.session, |tracking, _| {
        tracking.set_caching(args[2]).map(|()| PrefixChange::default())
    });
    changed.map_err(CommandError::new)?;
    reply.ok();
    Ok(())
}

/// CLIENT GETREDIR.
fn getredir(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    reply.integer(settings(cx).redirection());
    Ok(())
}

/// CLIENT TRACKINGINFO.
fn trackinginfo(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    settings(cx).describe(reply);
    Ok(())
}

impl Cx<'_> {
    /// Every session, the running one included, in order of their numbers.
    pub fn sessions(&self) -> Vec<&Session> {
        let mut sessions = self.engine.clients.sorted();
        let place = sessions.partition_point(|s| s.id < self.session.id);
        sessions.insert(place, self.session);
        sessions
    }

    /// A session by its number, be it the running one.
    pub fn session_by_id(&self, id: ClientId) -> Option<&Session> {
        if id == self.session.id { Some(self.session) } else { self.engine.clients.get(id) }
    }
}

impl Engine {
    /// Closes another client's connection; its session is gone at once.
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
            list.contains(" cmd=client|list user=default redir=-1 resp=2 lib-name= lib-ver=\nid=2 "),
            "{list}"
        );
        assert_eq!(h.run_as(other, "CLIENT LIST ID 1 7").matches("id=").count(), 1);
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
        let pause = h.engine.pauses.get(Reason::Command).unwrap();
        assert_eq!((pause.until_ms - h.now_ms, pause.all), (1000, false));
        assert_eq!(h.run("CLIENT UNPAUSE"), "+OK\r\n");
        assert!(!h.engine.pauses.any());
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
