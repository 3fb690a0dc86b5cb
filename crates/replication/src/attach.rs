//! How a replica attaches: SYNC and PSYNC, and the reasons to refuse them.
//!
//! A replica that can continue from its offset gets the stream from there. Any other waits for a snapshot
//! (`schedule.rs`), unless we are a former master that waits to be confirmed: the replica might hold more than we do,
//! and would lose it.

use redoubt_wire::log::Level;
use redoubt_wire::resp::number::parse_integer;

use super::backlog::Reader;
use super::feed::{Feed, FeedOutput, Replica, ReplicaId, State, SyncRequest, Upstream};
use super::lineage::{Mismatch, ReplId};

const GUARDED: &str =
    "NOMASTERLINK Can't SYNC while this former master waits to be confirmed (master-rejoin-guard)";

impl Feed {
    /// Handles SYNC or PSYNC. An accepted replica gets an id at once, and everything else later through `poll_output`.
    /// An error is the full reply text without the leading `-`.
    pub fn handle_sync(&mut self, now_ms: u64, request: &SyncRequest<'_>) -> Result<ReplicaId, String> {
        self.refuse_sync(request)?;
        self.refuse_second(request.options)?;
        self.withdraw_ahead(request.options, request.peer_ip);
        let mut replica = Replica {
            options: request.options.clone(),
            peer_ip: request.peer_ip.to_owned(),
            state: State::WaitStart,
            pre_psync: request.psync.is_none(),
            attached_ms: now_ms,
            ack_offset: 0,
            fsynced_offset: 0,
            ack_ms: now_ms,
            receipt: None,
            shares_host: false,
            may_differ: false,
            address: None,
            early_ack: false,
            probe: None,
            soft_limit_since: None,
            stuck_since: None,
        };
        self.log(Level::Notice, format!("Replica {} asks for synchronization", replica.name()));
        let id = ReplicaId(self.next_id);
        if let Some((replid, offset)) = request.psync {
            let Some(offset) = parse_integer(offset) else {
                let name = replica.name();
                self.log(
                    Level::Warning,
                    format!("Replica {name} asks for synchronization but with a wrong offset"),
                );
                return Err("ERR value is not an integer or out of range".into());
            };
            let is_node = replica.options.wants_introduction && !replica.options.is_observer;
            let recalled =
                if is_node || replica.options.is_archiver { self.try_refill(replid, offset) } else { None };
            let (before_backlog, offset) = match recalled {
                Some((pieces, start)) => {
                    let (name, bytes) = (replica.name(), start + 1 - offset);
                    self.log(
                        Level::Notice,
                        format!("Replica {name} gets {bytes} bytes from before this node's restart"),
                    );
                    (pieces, start + 1)
                }
                None => (Vec::new(), offset),
            };
            let current = self.lineage.replid();
            let replid = if before_backlog.is_empty() { replid } else { current.as_str().as_bytes() };
            if let Some(reader) = self.try_partial(&replica.name(), replid, offset) {
                self.stats.partial_ok += 1;
                self.sessions.note_attachment();
                self.next_id += 1;
                let bytes = match replica.options.capabilities.psync2 {
                    true => format!("+CONTINUE {}\r\n", self.lineage.replid()).into_bytes(),
                    false => b"+CONTINUE\r\n".to_vec(),
                };
                self.lineage.tell();
                self.lift_guard(&format!("replica {} continues with it", replica.name()));
                replica.state = State::Online;
                replica.probe = Some(reader.probe());
                self.join(now_ms, id, replica);
                self.redeem_ticket(id);
                let pieces = std::iter::once(bytes).chain(before_backlog);
                self.outputs.extend(pieces.map(|bytes| FeedOutput::Send { replica: id, bytes }));
                self.outputs.push_back(FeedOutput::StartStream { replica: id, reader });
                self.refresh_good_replicas(now_ms);
                if self.insync.is_on() {
                    self.request_counts();
                }
                return Ok(id);
            }
            if replica.options.is_archiver && !replica.options.rdb_only {
                // An archiver decides by itself when a snapshot is worth its cost.
                return Err("NOBACKLOG The backlog does not have this offset".into());
            }
            self.stats.partial_err += u64::from(!replid.starts_with(b"?"));
        }
        if self.is_guarded() && !request.options.is_tool() {
            // Refuse the sync: the replica may hold more data than we do, which a snapshot of ours would destroy.
            return Err(GUARDED.into());
        }
        self.record_full_sync(request);
        self.next_id += 1;
        self.join(now_ms, id, replica);
        if self.replicas.len() == 1 && self.backlog.is_none() {
            self.lineage.renew(&mut self.rng);
            self.create_backlog();
            let (ours, second) = (self.lineage.replid(), self.lineage.replid2());
            self.log(
                Level::Notice,
                format!("Replication backlog created, my new replication IDs are '{ours}' and '{second}'"),
            );
        }
        if !self.invite_second(id) {
            self.stats.full += 1;
            self.schedule_full_sync(now_ms, id);
        }
        Ok(id)
    }

    /// Adds a replica. The first one restarts the PING period, since no timer runs without replicas.
    fn join(&mut self, now_ms: u64, id: ReplicaId, replica: Replica) {
        if self.replicas.is_empty() {
            self.next_ping = now_ms + self.config.ping_period_ms;
        }
        self.replicas.insert(id, replica);
    }

    pub(super) fn refuse_sync(&self, request: &SyncRequest<'_>) -> Result<(), String> {
        let text = if self.failing_over {
            "NOMASTERLINK Can't SYNC while failing over"
        } else if self.upstream == Upstream::Down {
            "NOMASTERLINK Can't SYNC while not connected with my master"
        } else if self.insync.is_waiting() {
            "NOMASTERLINK Can't SYNC while this master waits to be told its in-sync set"
        } else if self.is_guarded() && request.options.is_observer && !request.options.is_tool() {
            // An observer that continues is no proof that no replica holds more.
            GUARDED
        } else if request.pending_output {
            "ERR SYNC and PSYNC are invalid with pending output"
        } else if request.options.filter.is_filtered() && !request.options.capabilities.eof {
            "ERR Filtered replica requires EOF capability"
        } else {
            return Ok(());
        };
        Err(text.into())
    }

    /// The stream from a replica's `offset` to the beginning of the backlog, and the offset there, if the refill has it.
    fn try_refill(&self, id: &[u8], offset: i64) -> Option<(Vec<Vec<u8>>, i64)> {
        if self.lineage.can_continue(id, offset, self.backlog.as_deref()) != Err(Mismatch::NotInBacklog) {
            return None;
        }
        let (pieces, end) = self.recall_from(u64::try_from(offset).ok()?.checked_sub(1)?)?;
        Some((pieces, i64::try_from(end).ok()?))
    }

    pub(super) fn try_partial(&mut self, name: &str, id: &[u8], offset: i64) -> Option<Reader> {
        let decision = self.lineage.can_continue(id, offset, self.backlog.as_deref());
        let wanted = String::from_utf8_lossy(id);
        let (ours, second) = (self.lineage.replid(), self.lineage.replid2());
        match decision {
            Ok(position) => {
                let reader = self.backlog.as_ref()?.reader(position)?;
                let len = self.lineage.offset() - position;
                self.log(Level::Notice, format!(
                    "Partial resynchronization request from {name} accepted. Sending {len} bytes of backlog starting from offset {offset}."
                ));
                return Some(reader);
            }
            Err(Mismatch::UnknownId) if id.starts_with(b"?") => {
                self.log(Level::Notice, format!("Full resync requested by replica {name}"));
            }
            Err(Mismatch::UnknownId) => self.log(Level::Notice, format!(
                "Partial resynchronization not accepted: Replication ID mismatch (Replica asked for '{wanted}', my replication IDs are '{ours}' and '{second}')"
            )),
            Err(Mismatch::BeyondSecond { limit }) => self.log(Level::Notice, format!(
                "Partial resynchronization not accepted: Requested offset for second ID was {offset}, but I can reply up to {limit}"
            )),
            Err(Mismatch::NotInBacklog) => {
                self.log(Level::Notice, format!(
                    "Unable to partial resync with replica {name} for lack of backlog (Replica request was: {offset})."
                ));
                if u64::try_from(offset).is_ok_and(|offset| offset > self.lineage.offset()) {
                    self.log(Level::Warning, format!(
                        "Warning: replica {name} tried to PSYNC with an offset that is greater than the master replication offset."
                    ));
                } else if let Ok(offset @ 1..) = u64::try_from(offset) {
                    let (missed, size) = (self.lineage.offset() + 1 - offset, self.config.backlog_size);
                    if missed > size {
                        self.log(Level::Notice, format!(
                            "Replica {name} has missed {missed} bytes. To let it continue after such a break, raise repl-backlog-size from {size} to more than that."
                        ));
                    }
                }
            }
        }
        None
    }

    /// Attaches a replica to the snapshot that was taken at `position`: sends FULLRESYNC, and gives it a reader that
    /// holds everything after the snapshot point.
    pub(super) fn join_snapshot(
        &mut self,
        now_ms: u64,
        id: ReplicaId,
        replid: ReplId,
        position: u64,
    ) -> bool {
        let Some(replica) = self.replicas.get_mut(&id) else { return false };
        let Some(reader) = self.backlog.as_ref().and_then(|backlog| backlog.reader(position)) else {
            return false;
        };
        // A client that wants no stream must neither hold the backlog nor be dropped for not reading it.
        let mut reader = Some(reader);
        let beside = reader.take_if(|_| replica.options.rdb_only).filter(|_| replica.options.is_second());
        replica.probe = reader.as_ref().map(Reader::probe);
        replica.state = State::WaitEnd(reader);
        self.lineage.tell();
        if !replica.pre_psync {
            let bytes = format!("+FULLRESYNC {replid} {position}\r\n").into_bytes();
            self.outputs.push_back(FeedOutput::Send { replica: id, bytes });
        }
        if let Some(reader) = beside {
            self.stream_beside(now_ms, id, replid, reader);
        }
        true
    }
}
