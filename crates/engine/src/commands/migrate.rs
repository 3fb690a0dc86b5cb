//! MIGRATE: keys go to another server as RESTORE commands, and are deleted here when it has confirmed them.
//!
//! The handler freezes the values and holds writes to their keys back (`holds.rs`). A [`Courier`] sends them outside of the
//! engine's lock, so that other clients are served meanwhile. In a transaction the next command must see the
//! outcome: there the engine waits for the courier, as Redis does for every MIGRATE.

use std::collections::BTreeSet;
use std::sync::Arc;

use redoubt_keyspace::database::Layout;
use redoubt_keyspace::object::Object;
use redoubt_persist::rdb::EncodeOptions;
use redoubt_wire::resp::reply::Reply;

use super::args::{self, is};
use super::dump::encode_options;
use super::{Cx, Row, table};
use crate::Engine;
use crate::config::KeyspaceEvents;
use crate::error::{CommandError, Handled, READ_ONLY, SYNTAX};
use crate::request::Task;
use crate::session::ClientId;

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[(&table::MIGRATE, migrate)];

/// The timeout that MIGRATE uses when the given one is not positive.
const DEFAULT_TIMEOUT_MS: u64 = 1000;

/// The error for a target that cannot be reached.
pub const UNREACHABLE: &str = "IOERR error or timeout connecting to the client";

/// Sends the keys of MIGRATE to another server. The driver supplies the implementation.
pub trait Courier: std::fmt::Debug + Send + Sync {
    /// Sends the keys and waits for the answers.
    fn carry(&self, parcel: &Parcel) -> Receipt;
    /// The number of connections that are cached for later calls.
    fn cached(&self) -> usize;
    /// Closes the connections that were not used for a while.
    fn close_idle(&self);
}

/// The target server of a MIGRATE, and how to log in there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    /// The target's host name or address.
    pub host: String,
    /// The target's port.
    pub port: u16,
    /// The connection uses TLS, as `tls-cluster` says.
    pub tls: bool,
    /// The arguments of AUTH; none if there is no need to log in.
    pub login: Vec<Vec<u8>>,
}

/// The keys of one MIGRATE, as they were when it was called.
#[derive(Debug)]
pub struct Parcel {
    /// The server that the keys are sent to.
    pub to: Destination,
    /// The database on the target.
    pub to_db: i64,
    /// The timeout for a silent target, in ms.
    pub timeout_ms: u64,
    /// The command that is sent for each key: RESTORE, or in a cluster RESTORE-ASKING.
    pub verb: &'static [u8],
    /// REPLACE: keys that already exist on the target are overwritten.
    pub replace: bool,
    /// The keys to send, with their values and expiries. Large values are shared with the keyspace.
    pub objects: Vec<Object>,
    /// The options for serializing the values.
    pub encode: EncodeOptions,
    /// The Unix time from which times to live are counted, in ms.
    pub now_ms: i64,
    db: usize,
    copy: bool,
}

/// The outcome of sending a MIGRATE's keys to the target.
#[derive(Debug, Default)]
pub struct Receipt {
    /// The indexes in [`Parcel::objects`] of the keys that the target has confirmed.
    pub confirmed: Vec<usize>,
    /// The first error, as it is reported to the client.
    pub error: Option<String>,
}

/// MIGRATE host port key|"" db timeout [COPY] [REPLACE] [AUTH password | AUTH2 user password] [KEYS key …].
fn migrate(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let (mut copy, mut replace, mut login, mut keys) = (false, false, &args[..0], &args[3..4]);
    let mut rest = &args[6..];
    while let [word, behind @ ..] = rest {
        rest = behind;
        if is(word, "copy") {
            copy = true;
        } else if is(word, "replace") {
            replace = true;
        } else if is(word, "auth") || is(word, "auth2") {
            (login, rest) = rest.split_at_checked(if is(word, "auth") { 1 } else { 2 }).ok_or(SYNTAX)?;
        } else if !is(word, "keys") {
            return Err(SYNTAX);
        } else if args[3].is_empty() {
            keys = std::mem::take(&mut rest);
        } else {
            return Err(CommandError::new(
                "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string",
            ));
        }
    }
    let (timeout_ms, to_db) = (args::int(args[5])?, args::int(args[4])?);
    let mut seen = BTreeSet::new();
    let distinct = keys.iter().filter(|key| seen.insert(**key));
    let objects: Vec<Object> = distinct.filter_map(|key| Some(cx.read(key)?.duplicate(key))).collect();
    if objects.is_empty() {
        reply.simple("NOKEY");
        return Ok(());
    }
    let port = args::int(args[2]).ok().and_then(|port| u16::try_from(port).ok());
    let (port, courier) = port.zip(cx.courier().cloned()).ok_or_else(|| CommandError::new(UNREACHABLE))?;
    let host = String::from_utf8_lossy(args[1]).into_owned();
    let parcel = Parcel {
        to: Destination {
            host,
            port,
            tls: cx.config().tls_cluster,
            login: login.iter().map(|word| word.to_vec()).collect(),
        },
        to_db,
        timeout_ms: if timeout_ms > 0 { timeout_ms as u64 } else { DEFAULT_TIMEOUT_MS },
        verb: match cx.keyspace().table(0).layout() {
            Layout::BySlot => b"RESTORE-ASKING",
            Layout::Together => b"RESTORE",
        },
        replace,
        objects,
        encode: encode_options(cx.config()),
        now_ms: cx.now_ms(),
        db: cx.db(),
        copy,
    };
    if cx.in_exec {
        cx.take_receipt(&parcel, courier.carry(&parcel))?;
        reply.ok();
    } else {
        cx.hold_keys(parcel.objects.iter().map(Object::key));
        cx.pend(Task::Migrate(courier, Arc::new(parcel)), reply);
    }
    Ok(())
}

impl Engine {
    /// Ends the MIGRATE of `client`, and writes its reply. To be called between batches, while writes are not paused.
    pub fn end_migrate(&mut self, client: ClientId, parcel: &Parcel, receipt: Receipt, reply: &mut Reply) {
        // After a failover, only the new master may delete the keys.
        let may_write = self.is_master() || !self.settings.config.replica_read_only;
        match if may_write { self.take_receipt(parcel, receipt) } else { Err(READ_ONLY) } {
            Ok(()) => reply.ok(),
            Err(error) => {
                self.figures.stats.count_error(error.code());
                reply.error(&error.0);
            }
        }
        match self.clients.sessions.take(client) {
            Some(mut session) => {
                self.end_unit(&mut session);
                self.clients.tell_watchers(&mut session);
                self.clients.sessions.put(session);
            }
            None => drop(self.effects.end_unit()),
        }
        self.release_keys(client);
    }

    /// Deletes the keys that the target of a MIGRATE has confirmed.
    pub(super) fn take_receipt(&mut self, parcel: &Parcel, receipt: Receipt) -> Handled {
        let mut effect: Vec<&[u8]> = vec![b"DEL"];
        for key in receipt.confirmed.iter().map(|at| parcel.objects[*at].key()) {
            if !parcel.copy && self.delete(parcel.db, key) {
                self.commit(parcel.db, key, KeyspaceEvents::GENERIC, "del");
                effect.push(key);
            }
        }
        if effect.len() > 1 {
            self.effect(parcel.db, &effect);
        }
        receipt.error.map_or(Ok(()), |text| Err(CommandError::new(text)))
    }
}

#[cfg(test)]
mod tests {
    use redoubt_wire::resp::reply::Protocol;

    use super::*;
    use crate::execute::Executed;
    use crate::testing::Harness;

    /// A mock target that accepts all keys except `busy`.
    #[derive(Debug)]
    struct Target;

    impl Courier for Target {
        fn carry(&self, parcel: &Parcel) -> Receipt {
            let all = 0..parcel.objects.len();
            let (confirmed, busy) = all.partition::<Vec<_>, _>(|at| parcel.objects[*at].key() != b"busy");
            Receipt { confirmed, error: busy.first().map(|_| "ERR busy".into()) }
        }
        fn cached(&self) -> usize {
            0
        }
        fn close_idle(&self) {}
    }

    fn harness() -> Harness {
        let mut h = Harness::new();
        h.engine.driver.courier = Some(Arc::new(Target));
        h.run("MSET k 1 busy 2");
        h
    }

    fn begin(h: &mut Harness, line: &str) -> Arc<Parcel> {
        assert_eq!(h.run(line), "");
        let Task::Migrate(_, parcel) = h.engine.take_holes().remove(0).task else { panic!("no parcel") };
        parcel
    }

    fn end(h: &mut Harness, parcel: &Parcel) -> String {
        let mut reply = Reply::new(Protocol::Resp2);
        h.engine.end_migrate(h.client, parcel, Target.carry(parcel), &mut reply);
        String::from_utf8(reply.buf).unwrap()
    }

    fn is_held(h: &mut Harness, client: ClientId, line: &str) -> bool {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let mut batch = h.engine.begin(client, h.now_ms).unwrap();
        batch.execute(&args, &mut Reply::new(Protocol::Resp2)) == Executed::Paused
    }

    #[test]
    fn writes_to_a_key_in_flight_wait_and_all_else_is_served() {
        let mut h = harness();
        let (other, parcel) = (h.connect(), begin(&mut h, "MIGRATE target 1 k 0 0"));
        for line in ["INCR k", "RENAME busy k", "FLUSHALL", "SWAPDB 0 1", "MIGRATE target 1 k 0 0"] {
            assert!(is_held(&mut h, other, line), "{line}");
        }
        for line in ["GET k", "INCR busy", "PING", "MULTI", "INCR k"] {
            assert!(!is_held(&mut h, other, line), "{line}");
        }
        assert!(is_held(&mut h, other, "EXEC") && h.engine.clients.holds.keeps(other));
        assert_eq!(end(&mut h, &parcel), "+OK\r\n");
        assert!(!h.engine.clients.holds.keeps(other));
        assert_eq!(h.run_as(other, "EXEC"), "*1\r\n:1\r\n");
    }

    #[test]
    fn keys_in_flight_stay_held_when_their_client_is_killed() {
        let mut h = harness();
        let (other, parcel) = (h.connect(), begin(&mut h, "MIGRATE target 1 k 0 0"));
        h.engine.disconnect(h.client);
        assert!(is_held(&mut h, other, "INCR k"));
        end(&mut h, &parcel);
        assert_eq!(h.run_as(other, "INCR k"), ":1\r\n");
    }

    #[test]
    fn a_blocked_client_pushes_nothing_onto_a_list_in_flight() {
        let mut h = harness();
        let (mover, pusher) = (h.connect(), h.connect());
        h.run("RPUSH to old");
        h.run_as(mover, "BLMOVE from to LEFT LEFT 0");
        let parcel = begin(&mut h, "MIGRATE target 1 to 0 0");
        h.run_as(pusher, "RPUSH from new");
        assert_eq!(h.answers(), []);
        end(&mut h, &parcel);
        assert_eq!(h.answers(), [(mover, "$3\r\nnew\r\n".into())]);
        assert_eq!(h.run("LRANGE to 0 -1"), "*1\r\n$3\r\nnew\r\n");
    }

    #[test]
    fn only_confirmed_keys_are_deleted_and_replicas_hear_of_that() {
        let mut h = harness();
        let parcel = begin(&mut h, r#"MIGRATE target 1 "" 0 0 KEYS busy k none k"#);
        h.engine.effects.set_wanted(true);
        assert_eq!(end(&mut h, &parcel), "-ERR busy\r\n");
        assert!(h.engine.effects.bytes().ends_with(b"*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n"));
        assert_eq!(h.run("KEYS *"), "*1\r\n$4\r\nbusy\r\n");
    }

    #[test]
    fn in_a_transaction_the_next_command_sees_the_key_gone() {
        let mut h = harness();
        for line in ["MULTI", "MIGRATE target 1 k 0 0 COPY", "INCR k", "MIGRATE target 1 k 0 0", "INCR k"] {
            h.run(line);
        }
        assert_eq!(h.run("EXEC"), "*4\r\n+OK\r\n:2\r\n+OK\r\n:1\r\n");
    }

    #[test]
    fn a_node_that_became_a_replica_meanwhile_deletes_nothing() {
        let mut h = harness();
        let (other, parcel) = (h.connect(), begin(&mut h, "MIGRATE target 1 k 0 0"));
        h.run_as(other, "REPLICAOF master 1");
        assert!(end(&mut h, &parcel).starts_with("-READONLY"));
        assert_eq!(h.run("EXISTS k"), ":1\r\n");
    }
}
