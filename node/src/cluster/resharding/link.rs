//! A job's connection to the other node. Data are sent ahead of their answers; a request waits for all answers.
//!
//! During a wait the job is still checked: a cancellation or a failover ends the wait.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use redoubt_cluster::id::NodeId;
use redoubt_cluster::migration::{Answer, Name, Progress, Request, Verb};
use redoubt_wire::secret::Secret;

use super::{decide, migration_turn};
use crate::cluster::peer::Peer;
use crate::shared::Shared;

/// The maximum number of unanswered pieces of data.
const WINDOW: usize = 32;
/// The interval at which a job is checked while the other node is silent.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The result of a send: its value, or the answer or failure that stopped it.
pub(super) type Sent<T = ()> = Result<T, Answer>;

pub(super) struct Link {
    pub to: NodeId,
    shared: Arc<Shared>,
    name: Name,
    address: String,
    peer: Peer,
    unanswered: usize,
    bytes_sent: u64,
    /// The timeouts for a silent peer: `timeout` during the copy, and `urgent_timeout` when clients wait.
    timeout: Duration,
    urgent_timeout: Duration,
}

impl Link {
    /// Connects, and logs in with `login`, or else as a replica would.
    pub fn open(shared: &Arc<Shared>, name: Name, to: NodeId, login: Option<&[Secret]>) -> Sent<Link> {
        let core = shared.lock();
        let config = &core.engine.settings.config;
        let login: Vec<Vec<u8>> = match (login, &config.masterauth) {
            (Some(words), _) => words.iter().map(|word| word.0.clone()).collect(),
            (None, Some(password)) => config
                .masteruser
                .iter()
                .map(|user| user.clone().into_bytes())
                .chain([password.0.clone()])
                .collect(),
            (None, None) => Vec::new(),
        };
        let timeout = Duration::from_secs(config.repl_timeout_secs.into());
        let urgent_timeout = Duration::from_millis(config.cluster_node_timeout_ms.max(1000)).min(timeout);
        let node = core.engine.cluster.as_ref().and_then(|member| member.map.endpoint(to)).cloned();
        let tls = shared.tls_if(config.tls_cluster);
        drop(core);
        let node = node.ok_or_else(|| Answer::Refused(format!("Node {to} has left the cluster")))?;
        let port = if tls.is_some() { node.tls_port } else { node.tcp_port };
        let address = format!("{}:{port}", node.ip);
        let failed = |error| Answer::Refused(format!("Unable to connect to {address}: {error}"));
        let mut peer = Peer::connect(&node.ip, port, urgent_timeout, tls.as_ref()).map_err(failed)?;
        if let refusal @ Err(_) = peer.log_in(&login).map_err(failed)? {
            return Err(Answer::parse(refusal, &address));
        }
        peer.set_timeout(LOOK_EVERY).map_err(failed)?;
        Ok(Link {
            to,
            shared: shared.clone(),
            name,
            address,
            peer,
            unanswered: 0,
            bytes_sent: 0,
            timeout,
            urgent_timeout,
        })
    }

    /// Sends a piece of the migration's data to the target.
    pub fn send(&mut self, progress: &Progress, bytes: &[u8]) -> Sent {
        let eta_ms = progress.eta_ms.map_or(-1, |ms| ms as i64).to_string();
        let (done, total) = (progress.keys_done.to_string(), progress.keys_total.to_string());
        self.peer.push(&[
            b"CLUSTER",
            b"HANDOVER",
            b"DATA",
            self.name.as_bytes(),
            done.as_bytes(),
            total.as_bytes(),
            eta_ms.as_bytes(),
            bytes,
        ]);
        self.unanswered += 1;
        self.bytes_sent += bytes.len() as u64;
        self.patiently(Peer::flush)?;
        self.read_until(WINDOW)
    }

    /// Waits until the other node has stored all data.
    pub fn drain(&mut self) -> Sent {
        self.read_until(0)
    }

    /// Sends a request, and waits for its answer.
    pub fn ask(&mut self, request: &Request) -> Sent<Answer> {
        if !matches!(request.verb, Verb::Begin | Verb::Save | Verb::Sync) {
            self.timeout = self.urgent_timeout;
        }
        let words = Request { bytes_sent: self.bytes_sent, ..request.clone() }.words();
        let words = ["CLUSTER", "HANDOVER"].into_iter().chain(words.iter().map(String::as_str));
        self.peer.push(&words.map(str::as_bytes).collect::<Vec<_>>());
        self.patiently(Peer::flush)?;
        self.drain()?;
        self.read()
    }

    fn read_until(&mut self, unanswered: usize) -> Sent {
        while self.unanswered > unanswered {
            match self.read()? {
                Answer::Ok => self.unanswered -= 1,
                other => return Err(other),
            }
        }
        Ok(())
    }

    fn read(&mut self) -> Sent<Answer> {
        Ok(Answer::parse(self.patiently(Peer::reply)?, &self.address))
    }

    fn patiently<T>(&mut self, attempt: impl Fn(&mut Peer) -> io::Result<T>) -> Sent<T> {
        let since = Instant::now();
        loop {
            match attempt(&mut self.peer) {
                Err(error)
                    if error.kind() == ErrorKind::TimedOut
                        && since.elapsed() < self.timeout
                        && self.is_wanted() => {}
                result => {
                    return result.map_err(|error| {
                        Answer::Refused(format!("Connection lost to {}: {error}", self.address))
                    });
                }
            }
        }
    }

    fn is_wanted(&self) -> bool {
        migration_turn(&self.shared, |engine| {
            decide(engine, |all, host| {
                all.handle_timeout(host, self.name);
                all.job(self.name).is_some_and(|job| job.outcome.is_none() && job.peer == self.to)
            })
        })
    }
}
