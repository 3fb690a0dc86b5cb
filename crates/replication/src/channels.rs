//! The master's side of a full synchronisation on two connections. The snapshot uses the second, so the stream can flow
//! on the first from the snapshot point on, and waits in the replica's memory instead of ours. `second.rs` is the
//! replica's side.
//!
//! A *ticket* tells which two connections belong together. There are two dialects:
//!
//! ```text
//!          Redis 8, and among ourselves                 Valkey 8
//! first    capa rdb-channel-repl, PSYNC                 capa dual-channel, PSYNC
//!            +RDBCHANNELSYNC <ticket>                     +DUALCHANNELSYNC
//! second   rdb-channel 1 main-ch-client-id <ticket>     rdb-channel 1
//!          PSYNC ? -1                                   SYNC
//!            +FULLRESYNC <id> <offset>, snapshot          $ENDOFF:<offset> <id> <db> <ticket>, snapshot
//! first      stream                                     set-rdb-client-id <ticket>, PSYNC <id> <offset + 1>
//!                                                         +CONTINUE, stream
//! ```
//!
//! To the feed the second connection is one more replica, which wants only a snapshot. Tickets are random, so that one
//! from another run or another node matches no replica.

use rand::RngExt;
use redoubt_wire::log::Level;
use redoubt_wire::resp::number::parse_integer;

use super::backlog::Reader;
use super::feed::{CloseReason, Feed, FeedOutput, Replica, ReplicaId, State, SyncRequest, Upstream};
use super::lineage::ReplId;
use super::options::ReplicaOptions;

/// Keeps the stream after a snapshot point until a Valkey replica's first connection asks for it.
#[derive(Debug)]
pub(super) struct Reserved {
    ticket: i64,
    reader: Reader,
    since_ms: u64,
}

impl Feed {
    fn has_two_channels_for(&self, options: &ReplicaOptions) -> bool {
        self.config.two_channels && self.config.diskless_sync && options.capabilities.eof && !options.rdb_only
    }

    /// Whether this PSYNC is answered with `+DUALCHANNELSYNC` instead of going to [`Feed::handle_sync`]. Only a master
    /// does so: the dialect relies on a SELECT after the snapshot point, and a replica cannot put one into the stream.
    pub fn offers_dual_channel(&mut self, request: &SyncRequest<'_>) -> bool {
        let Some((replid, offset)) = request.psync else { return false };
        let offers = request.options.speaks_dual_channel
            && !request.options.speaks_rdb_channel
            && self.has_two_channels_for(request.options)
            && self.upstream == Upstream::None
            && !self.is_guarded()
            && self.refuse_sync(request).is_ok()
            && parse_integer(offset).is_some_and(|offset| {
                self.lineage.can_continue(replid, offset, self.backlog.as_deref()).is_err()
                    // `try_partial` is called only to log why a partial sync is refused.
                    && self.try_partial(request.peer_ip, replid, offset).is_none()
            });
        self.stats.partial_err += u64::from(offers && !replid.starts_with(b"?"));
        if offers {
            self.record_full_sync(request);
        }
        offers
    }

    /// Tells a replica that needs a full sync to open a second connection, if it supports that. Returns whether it was
    /// told.
    pub(super) fn invite_second(&mut self, id: ReplicaId) -> bool {
        let can = |r: &Replica| {
            !r.pre_psync && r.options.speaks_rdb_channel && self.has_two_channels_for(&r.options)
        };
        if !self.replicas.get(&id).is_some_and(can) {
            return false;
        }
        let ticket = self.new_ticket(id);
        self.set_state(id, State::WaitSecond);
        let bytes = format!("+RDBCHANNELSYNC {ticket}\r\n").into_bytes();
        self.outputs.push_back(FeedOutput::Send { replica: id, bytes });
        true
    }

    /// Checks the reasons to refuse a sync that apply only to a replica's second connection.
    pub(super) fn refuse_second(&self, options: &ReplicaOptions) -> Result<(), String> {
        let mut holders = self.replicas.values().filter(|replica| replica.options.ticket == options.ticket);
        match (options.ticket, holders.next(), holders.next()) {
            _ if !options.is_second() => Ok(()),
            (Some(_), Some(Replica { state: State::WaitSecond, .. }), None) => Ok(()),
            (Some(ticket), ..) => Err(format!("ERR Unrecognized RDB client id: {ticket}")),
            (None, ..) if self.upstream == Upstream::None => Ok(()),
            (None, ..) => Err("ERR A replica gives no snapshot on a dual channel".into()),
        }
    }

    /// Starts or reserves the stream that goes with the snapshot just begun for the second connection `id`; `reader`
    /// has what follows the snapshot point.
    pub(super) fn stream_beside(&mut self, now_ms: u64, id: ReplicaId, replid: ReplId, reader: Reader) {
        let Some((first, replica)) =
            self.partner(id).and_then(|first| Some((first, self.replicas.get_mut(&first)?)))
        else {
            let ticket = self.new_ticket(id);
            let bytes = format!("$ENDOFF:{} {replid} 0 {ticket}\r\n", reader.offset()).into_bytes();
            self.outputs.push_back(FeedOutput::Send { replica: id, bytes });
            return self.reserved.push(Reserved { ticket, reader, since_ms: now_ms });
        };
        replica.state = State::Beside;
        replica.probe = Some(reader.probe());
        self.outputs.push_back(FeedOutput::StartStream { replica: first, reader });
    }

    /// Handles the partial sync of replica `id`. If it has a ticket that pairs two connections, it is a Valkey replica
    /// that has yet to load its snapshot.
    pub(super) fn redeem_ticket(&mut self, id: ReplicaId) {
        let Some(ticket) = self.replicas.get(&id).and_then(|replica| replica.options.ticket) else { return };
        self.reserved.retain(|reserved| reserved.ticket != ticket);
        self.set_state(id, State::Beside);
    }

    /// Drops reserved streams that exceed the timeout or the output limit of a connected replica.
    pub(super) fn expire_reserved(&mut self, now_ms: u64, end: u64) {
        let config = &self.config;
        self.reserved.retain(|Reserved { reader, since_ms, .. }| {
            now_ms <= since_ms + config.timeout_ms
                && !config.output_limit.exceeded(
                    now_ms,
                    reader.probe().lag(end),
                    config.backlog_size,
                    &mut None,
                )
        });
    }

    /// Marks replica `id` as online if it was receiving the stream alongside a snapshot, which it now has in full.
    pub(super) fn snapshot_is_through(&mut self, now_ms: u64, id: ReplicaId) {
        let Some(replica @ Replica { state: State::Beside, .. }) = self.replicas.get_mut(&id) else { return };
        replica.state = State::Online;
        let text = format!("Synchronization with replica {} succeeded", replica.name());
        self.log(Level::Notice, text);
        self.refresh_good_replicas(now_ms);
    }

    /// Handles the loss of one of a replica's two connections, `gone`. A snapshot is useless without the first. The
    /// first outlives the second, which a replica may close before we know that all is sent; if not all was, the
    /// replica closes the first as well.
    pub(super) fn part_from(&mut self, now_ms: u64, gone: &Replica) {
        match self.partner_of(gone) {
            Some(first) if gone.options.is_second() => self.handle_newline(now_ms, first),
            Some(second) => self.drop_replica(now_ms, second, CloseReason::SnapshotFailed),
            None => {}
        }
    }

    /// The other connection of a replica that syncs over two.
    pub(super) fn partner(&self, id: ReplicaId) -> Option<ReplicaId> {
        self.partner_of(self.replicas.get(&id)?)
    }

    pub(super) fn partner_of(&self, Replica { options, .. }: &Replica) -> Option<ReplicaId> {
        let ticket = options.ticket?;
        let fits =
            |other: &ReplicaOptions| other.ticket == Some(ticket) && other.is_second() != options.is_second();
        self.replicas.iter().find(|(_, other)| fits(&other.options)).map(|(id, _)| *id)
    }

    /// The replicas, each once, however many connections it has.
    pub(super) fn distinct_replicas(&self) -> impl Iterator<Item = &Replica> {
        self.replicas
            .values()
            .filter(|replica| !replica.options.is_archiver)
            .filter(|replica| !replica.options.is_second() || self.partner_of(replica).is_none())
    }

    fn new_ticket(&mut self, id: ReplicaId) -> i64 {
        let ticket = self.rng.random_range(1..i64::MAX);
        self.replicas.entry(id).and_modify(|replica| replica.options.ticket = Some(ticket));
        ticket
    }

    fn set_state(&mut self, id: ReplicaId, state: State) {
        self.replicas.entry(id).and_modify(|replica| replica.state = state);
    }
}
