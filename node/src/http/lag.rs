//! `/replica?lag=`: by how many bytes this replica is behind its master.
//!
//! A replica cannot know that by itself: what it lacks waits in the master's buffers, or on the way. So it asks the master for
//! its offset with ROLE, which Redis and Valkey answer too. It uses a second connection with the replication link's login, and
//! keeps that open, so that no number of checks uses up this host's ports.

use std::net::ToSocketAddrs;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redoubt_engine::Role;
use redoubt_net::blocking::Connection;
use redoubt_net::tls::Certificates;
use redoubt_net::values::Limits;
use redoubt_wire::resp::value::Value;

use crate::clock;
use crate::shared::Shared;

/// The timeout of each step with the master. It is below that of a check, so that the answer can name the master.
const TIMEOUT: Duration = Duration::from_millis(700);
/// The longest reply to ROLE, which lists all replicas.
const MOST_REPLY_BYTES: usize = 1 << 20;

/// The connection on which a replica asks for its master's offset. The first check that needs it opens it.
#[derive(Default)]
pub(super) struct MasterLink(Mutex<Option<Open>>);

struct Open {
    master: Master,
    connection: Connection,
    /// The AUTH command that the master has accepted; empty for none.
    login: Vec<Vec<u8>>,
}

#[derive(Clone, PartialEq, Eq)]
struct Master {
    host: String,
    port: u16,
    uses_tls: bool,
}

impl MasterLink {
    /// Fails if the replica is more than `most_bytes` behind, or if that cannot be known. `None` if the engine stays busy.
    pub(super) fn check_lag(
        &self,
        shared: &Shared,
        most_bytes: u64,
        deadline: Instant,
    ) -> Option<Result<(), String>> {
        let core = shared.lock_until(deadline)?;
        let config = &core.engine.settings.config;
        let Role::Replica { host, port, .. } = &core.engine.role else {
            return Some(super::in_words(core.engine.check_replica(clock::unix_ms())));
        };
        let master = Master { host: host.clone(), port: *port, uses_tls: config.tls_replication };
        let login: Vec<Vec<u8>> = config.masterauth.as_ref().map_or_else(Vec::new, |password| {
            let user = config.masteruser.as_ref().map(|user| user.as_bytes().to_vec());
            [Some(b"AUTH".to_vec()), user, Some(password.0.clone())].into_iter().flatten().collect()
        });
        drop(core);
        let theirs = match self.0.try_lock_until(deadline) {
            Some(mut open) => offset_of(&mut open, &master, &login, &shared.certificates),
            None => Err("it does not answer in time".into()),
        };
        // This node's offset is read second, so that the time of the question does not count as lag.
        let core = shared.lock_until(deadline)?;
        let ours = core.engine.replication_info().upstream.map_or(0, |upstream| upstream.applied_offset);
        let Master { host, port, .. } = master;
        Some(super::in_words(core.engine.check_replica(clock::unix_ms())).and_then(|()| {
            match theirs.map(|theirs| theirs.saturating_sub(ours)) {
                Ok(lag) if lag <= most_bytes => Ok(()),
                Ok(lag) => Err(format!("This replica is {lag} bytes behind its master.")),
                Err(why) => {
                    Err(format!("The lag is unknown, since the master {host}:{port} cannot be asked: {why}"))
                }
            }
        }))
    }
}

/// Asks `master` for its offset, over the connection in `kept` if that still works.
fn offset_of(
    kept: &mut Option<Open>,
    master: &Master,
    login: &[Vec<u8>],
    certificates: &Certificates,
) -> Result<u64, String> {
    let old = kept.take().filter(|open| open.master == *master);
    // The master may have closed an idle connection.
    let (open, reply) = match old.and_then(|open| open.ask_role(login).ok()) {
        Some(asked) => asked,
        None => Open::connect(master, certificates)
            .and_then(|open| open.ask_role(login))
            .map_err(|error| error.to_string())?,
    };
    *kept = Some(open);
    if let Some(error) = reply.error_text() {
        let hint = if error.starts_with(b"NOPERM") { ". Give this replica's user +role there." } else { "" };
        return Err(format!("{}{hint}", String::from_utf8_lossy(error)));
    }
    // A master that is itself a replica names its offset last.
    let offset = match reply.as_slice() {
        Some([_, offset, _] | [_, _, _, _, offset]) => {
            offset.as_integer().and_then(|offset| u64::try_from(offset).ok())
        }
        _ => None,
    };
    offset.ok_or_else(|| "its reply to ROLE has no offset".into())
}

impl Open {
    fn connect(master: &Master, certificates: &Certificates) -> std::io::Result<Open> {
        let addresses = (master.host.as_str(), master.port).to_socket_addrs()?;
        let limits = Limits { value_bytes: MOST_REPLY_BYTES, ..Limits::default() };
        let connection =
            Connection::open(addresses, TIMEOUT, limits, master.uses_tls.then_some(certificates))?;
        Ok(Open { master: master.clone(), connection, login: Vec::new() })
    }

    /// The reply to ROLE, or the error that refuses `login`. A connection that fails is dropped.
    fn ask_role(mut self, login: &[Vec<u8>]) -> std::io::Result<(Open, Value)> {
        if !login.is_empty() && self.login != login {
            self.connection.send(login)?;
            let reply = self.connection.receive()?;
            if reply.error_text().is_some() {
                return Ok((self, reply));
            }
            self.login = login.to_vec();
        }
        self.connection.send(&["ROLE"])?;
        let reply = self.connection.receive()?;
        Ok((self, reply))
    }
}
