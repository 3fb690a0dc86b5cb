//! Tells when one side has received what the other had at a moment, as far as replication shows it.
//!
//! A server that follows the other side says how far it has come. A move that is connected keeps its
//! position among the target's keys. Of any other feed nothing is known, and only time tells.

use std::time::Instant;

use redoubt_admin::link::info::Info;
use redoubt_admin::link::{Address, Link};
use redoubt_admin::{Result, error};

use super::moved;
use super::reader::Pair;
use super::source::Source;

/// The masters' positions at one moment.
pub struct Mark {
    servers: Vec<Server>,
    /// The bytes that were last lacking, and since when.
    lacking: (u64, Instant),
}

struct Server {
    side: usize,
    link: Link,
    history: String,
    offset: u64,
}

impl Mark {
    /// Notes where the masters of both sides are. One that does not say is left out.
    pub fn now(sources: [&Source<'_>; 2]) -> Mark {
        let ask = |side: usize, address: &Address| {
            let link = sources[side].connect(address).ok()?;
            let info = replication(&link)?;
            let (history, offset) = (info.master_replid.clone(), info.master_repl_offset?);
            Some(Server { side, link, history, offset })
        };
        let mut servers = Vec::new();
        for (side, source) in sources.iter().enumerate() {
            servers.extend(source.masters().all.iter().filter_map(|master| ask(side, &master.address)));
        }
        Mark { servers, lacking: (u64::MAX, Instant::now()) }
    }

    /// Whether all that follow have passed the mark.
    ///
    /// # Errors
    /// A follower has come no nearer for the timeout.
    pub fn is_passed(&mut self, pair: &mut Pair<'_>) -> Result<bool> {
        let (mut behind, mut positions) = (Vec::new(), [None, None]);
        for server in &self.servers {
            let Some(info) = replication(&server.link) else { continue };
            let address = &server.link.address;
            if info.is_linked() {
                let followed = self.servers.iter().filter(|it| it.side != server.side);
                let mark = followed.filter(|it| it.history == info.master_replid).map(|it| it.offset).max();
                let applied = info.slave_repl_offset.unwrap_or(u64::MAX);
                behind.push((mark.unwrap_or(0).saturating_sub(applied), address.to_string()));
            }
            // A move follows as a replica without a port.
            if info.replicas.iter().any(|replica| replica.port == 0) {
                let target = 1 - server.side;
                if positions[target].is_none() {
                    let mode = pair.sources()[target].masters().mode;
                    positions[target] = Some(moved::positions(&mut pair.readers[target], mode)?);
                }
                if let Some(applied) = positions[target].as_ref().and_then(|all| all.get(&server.history)) {
                    behind.push((server.offset.saturating_sub(*applied), format!("The move from {address}")));
                }
            }
        }
        let lacking = behind.iter().map(|(bytes, _)| bytes).sum();
        if lacking < self.lacking.0 {
            self.lacking = (lacking, Instant::now());
        }
        match behind.into_iter().max() {
            Some((bytes @ 1.., who)) if self.lacking.1.elapsed() > pair.sources()[0].side.timeout => {
                Err(error!(
                    "{who} stays {bytes} bytes behind (--timeout), so a difference cannot be told from a write that is on \
                 its way. Try again when it has caught up."
                ))
            }
            _ => Ok(lacking == 0),
        }
    }
}

fn replication(link: &Link) -> Option<Info> {
    link.info("INFO replication").ok()
}
