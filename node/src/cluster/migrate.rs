//! The driver's side of MIGRATE: sends keys to another server, over connections that are kept for the next call.
//!
//! A connection is used again only with the same login, so that nobody gets the rights of an earlier caller.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redoubt_engine::commands::migrate::{Courier, Destination, Parcel, Receipt, UNREACHABLE};
use redoubt_engine::session::ClientId;
use redoubt_net::tls::Certificates;
use redoubt_persist::rdb::{
    EncodeOptions, PayloadError, VALKEY_VERSION, dump_payload, dump_without_producers,
};
use redoubt_wire::resp::reply::Reply;

use super::peer::Peer;
use crate::clock;
use crate::shared::{Shared, pause_over};
use crate::worker::blocking;

/// The number of MIGRATE connections that are cached, and for how long, as in Redis.
const KEPT: usize = 64;
const KEPT_FOR: Duration = Duration::from_secs(10);

/// The connections of MIGRATE.
#[derive(Debug)]
pub struct Connections {
    /// The idle cached connections, the oldest first.
    idle: Mutex<Vec<Connection>>,
    certificates: Certificates,
}

#[derive(Debug)]
struct Connection {
    to: Destination,
    peer: Peer,
    db: i64,
    used: Instant,
}

/// Carries out the MIGRATE of `client`.
pub(crate) async fn migrate(
    shared: &Shared,
    client: ClientId,
    courier: Arc<dyn Courier>,
    parcel: Arc<Parcel>,
    reply: &mut Reply,
) {
    let sent = parcel.clone();
    let receipt = blocking(move || courier.carry(&sent)).await;
    loop {
        {
            let mut core = shared.lock();
            core.engine.running.now_ms = clock::unix_ms();
            // Delete the keys only outside of a pause: a failover relies on the stream not advancing.
            if core.engine.clients.pauses.holds(core.engine.running.now_ms).is_none() {
                core.engine.end_migrate(client, &parcel, receipt, reply);
                // Free the sent objects through the engine: the parcel may hold the last reference to a large
                // value.
                for object in Arc::into_inner(parcel).into_iter().flat_map(|parcel| parcel.objects) {
                    core.engine.free_object(object);
                }
                let _ = shared.deliver(&mut core);
                break;
            }
        }
        pause_over(shared, client).await;
    }
    shared.flush_replicas();
}

impl Courier for Connections {
    fn carry(&self, parcel: &Parcel) -> Receipt {
        let timeout = Duration::from_millis(parcel.timeout_ms);
        let mut kept = self.take(&parcel.to);
        loop {
            let was_kept = kept.is_some();
            let mut connection = match kept.take().map_or_else(|| self.open(&parcel.to, timeout), Ok) {
                Ok(connection) => connection,
                Err(error) => {
                    let cause = if parcel.to.tls { format!(" (with TLS: {error})") } else { String::new() };
                    return Receipt { confirmed: Vec::new(), error: Some(format!("{UNREACHABLE}{cause}")) };
                }
            };
            let mut receipt = Receipt::default();
            let Err((doing, error)) = connection.send(parcel, timeout, &mut receipt) else {
                self.keep(connection);
                return receipt;
            };
            // The other side may have closed a cached connection long ago, so retry once with a new one.
            let answered = !receipt.confirmed.is_empty() || receipt.error.is_some();
            if !was_kept || answered || error.kind() == ErrorKind::TimedOut {
                receipt.error.get_or_insert(format!("IOERR error or timeout {doing} to target instance"));
                return receipt;
            }
        }
    }

    fn cached(&self) -> usize {
        self.idle.lock().len()
    }

    fn close_idle(&self) {
        self.idle.lock().retain(|connection| connection.used.elapsed() < KEPT_FOR);
    }
}

impl Connections {
    /// Creates an empty connection cache. Connections with TLS will use `certificates`.
    pub fn new(certificates: Certificates) -> Connections {
        Connections { idle: Mutex::default(), certificates }
    }

    fn open(&self, to: &Destination, timeout: Duration) -> io::Result<Connection> {
        let peer = Peer::connect(&to.host, to.port, timeout, to.tls.then_some(&self.certificates))?;
        Ok(Connection { to: to.clone(), peer, db: 0, used: Instant::now() })
    }

    fn take(&self, to: &Destination) -> Option<Connection> {
        let mut all = self.idle.lock();
        let at = all.iter().rposition(|connection| connection.to == *to)?;
        Some(all.remove(at))
    }

    fn keep(&self, connection: Connection) {
        let mut all = self.idle.lock();
        if all.len() == KEPT {
            all.remove(0);
        }
        all.push(Connection { used: Instant::now(), ..connection });
    }
}

impl Connection {
    /// Notes the target's answers in `receipt`. An error says what was being done when the connection failed.
    fn send(
        &mut self,
        parcel: &Parcel,
        timeout: Duration,
        receipt: &mut Receipt,
    ) -> Result<(), (&'static str, io::Error)> {
        let (reading, writing) = (|error| ("reading", error), |error| ("writing", error));
        let refusal = |text| format!("ERR Target instance replied with error: {text}");
        self.peer.set_timeout(timeout).map_err(writing)?;
        // Send no key before AUTH and SELECT have succeeded: it would arrive in the wrong database.
        let mut ready = self.peer.log_in(&parcel.to.login).map_err(reading)?;
        if ready.is_ok() && self.db != parcel.to_db {
            ready = self.peer.call(&[b"SELECT", parcel.to_db.to_string().as_bytes()]).map_err(reading)?;
        }
        if let Err(text) = ready {
            receipt.error = Some(refusal(text));
            return Ok(());
        }
        self.db = parcel.to_db;
        let mut unsent: Vec<usize> = (0..parcel.objects.len()).collect();
        // A key whose payload is refused for its version is sent again: without idempotent producers, which Valkey and
        // older Redis lack, and at last in the version in which Valkey takes expiring fields.
        let own = parcel.encode.version;
        for (attempt, version) in [own, own, VALKEY_VERSION].into_iter().enumerate() {
            let (dump, is_last) =
                (if attempt == 0 { dump_payload } else { dump_without_producers }, attempt == 2);
            let encode = EncodeOptions { version, ..parcel.encode.clone() };
            for object in unsent.iter().map(|at| &parcel.objects[*at]) {
                let ttl_ms = object.expiry_ms().map_or(0, |at| (at - parcel.now_ms).max(1)).to_string();
                let payload = dump(object.value(), &encode);
                let args = [parcel.verb, object.key(), ttl_ms.as_bytes(), &payload, b"REPLACE"];
                self.peer.queue(&args[..4 + usize::from(parcel.replace)]).map_err(writing)?;
            }
            self.peer.flush().map_err(writing)?;
            for at in std::mem::take(&mut unsent) {
                match self.peer.reply().map_err(reading)? {
                    Ok(_) => receipt.confirmed.push(at),
                    Err(text) if !is_last && text.ends_with(&PayloadError::Footer.to_string()) => {
                        unsent.push(at)
                    }
                    Err(text) => _ = receipt.error.get_or_insert(refusal(text)),
                }
            }
        }
        Ok(())
    }
}
