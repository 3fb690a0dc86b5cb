//! The gate that redirects clients to the node that serves their keys.
//!
//! It finds a command's keys by its key specs; `cluster/route.rs` has the rules. Nearly every command has one key, of a slot that is
//! served here and does not move: that costs the key's slot and one bit of the map.

use redoubt_cluster::route::{Refused, Request, WhenDown};
use redoubt_cluster::slot_map::SlotMap;
use redoubt_wire::slots::key_slot;
use smallvec::SmallVec;

use crate::Engine;
use crate::commands::keys::{BeginSearch, FindKeys, KeySpec};
use crate::commands::spec::Flags;
use crate::commands::{Command, args};
use crate::error::{CommandError, Handled};
use crate::session::Session;
use crate::transaction::Queued;

type Keys<'a> = SmallVec<&'a [u8], 8>;

impl Engine {
    /// Refuses a command that another node must serve. `flags` are the command flags that apply to this call.
    #[inline(always)]
    pub(crate) fn route(
        &mut self,
        session: &Session,
        command: &Command,
        args: &[&[u8]],
        flags: Flags,
    ) -> Handled {
        let Some(member) = &mut self.cluster else { return Ok(()) };
        match command.spec.key_specs {
            [KeySpec { begin: BeginSearch::Index(1), find: FindKeys::Range { last: 0, .. }, .. }] => {
                let slot = self.dataset.keyspace.slot(args[1]);
                if member.map.is_settled_here(slot) {
                    member.slot = Some(slot);
                    return Ok(());
                }
            }
            [] if command.spec.name != "exec" => return Ok(()),
            _ => {}
        }
        self.route_by_all_keys(session, command, args, flags)
    }

    #[inline(never)]
    fn route_by_all_keys(
        &mut self,
        session: &Session,
        command: &Command,
        args: &[&[u8]],
        flags: Flags,
    ) -> Handled {
        let slot = self.slot_of_call(session, command, args, flags);
        let slot =
            slot.map_err(|refused| CommandError::new(refused.text(self.settings.audience(session))))?;
        if let Some(member) = &mut self.cluster {
            member.slot = slot;
        }
        Ok(())
    }

    /// Refuses a script's command whose keys this node does not serve. With `one_slot` they have to lie in the slot of
    /// the script's other keys.
    pub(crate) fn route_in_script(
        &mut self,
        session: &Session,
        command: &Command,
        args: &[&[u8]],
        one_slot: bool,
    ) -> Handled {
        let attempted = |what| CommandError::new(format!("ERR Script attempted to {what}"));
        let slot =
            self.slot_of_call(session, command, args, command.spec.flags).map_err(
                |refused| match refused {
                    Refused::Down => attempted("access a key while the cluster is down"),
                    Refused::DownForWrites => {
                        attempted("execute a write command while the cluster is down and readonly")
                    }
                    _ => attempted("access a non local key in a cluster node"),
                },
            )?;
        if let (Some(member), Some(slot), true) = (&mut self.cluster, slot, one_slot)
            && *member.slot.get_or_insert(slot) != slot
        {
            return Err(attempted("access keys that do not hash to the same slot"));
        }
        Ok(())
    }

    /// Swaps the slot recorded for the running command, for a script that lets other clients run.
    pub(crate) fn replace_routed_slot(&mut self, slot: Option<u16>) -> Option<u16> {
        std::mem::replace(&mut self.cluster.as_mut()?.slot, slot)
    }

    /// The slot of a call's keys, if it has keys and may run here. EXEC has the keys of its whole queue.
    fn slot_of_call(
        &self,
        session: &Session,
        command: &Command,
        args: &[&[u8]],
        flags: Flags,
    ) -> Result<Option<u16>, Refused<'_>> {
        let Some(member) = &self.cluster else { return Ok(None) };
        let mut keys = Keys::new();
        gather_keys(command, args, &mut keys);
        // Each database that the transaction selects, with the index of its first key.
        let mut selections = Vec::new();
        if command.spec.name == "exec" {
            for queued in &session.tx.queue {
                selections.extend(self.selected_by(queued).map(|db| (keys.len(), db)));
                gather_keys(queued.command, &queued.args(), &mut keys);
            }
        }
        let request = Request {
            writes: flags.has(Flags::WRITE),
            sharded_pubsub: command.has(Flags::PUBSUB),
            migrates: command.spec.name == "migrate",
            // A blocked client that is being served was already admitted, so it needs no new ASKING.
            asking: session.asking || flags.has(Flags::ASKING) || self.running.is_serving,
            reads_replicas: session.reads_replicas,
        };
        let when_down = WhenDown {
            reads: self.settings.config.cluster_allow_reads_when_down,
            sharded_pubsub: self.settings.config.cluster_allow_pubsubshard_when_down,
        };
        let db_of = |at: usize| match command.spec.name {
            "exec" => {
                selections[..selections.partition_point(|(first, _)| *first <= at)].last().map(|(_, db)| *db)
            }
            _ if session.tx.open && self.dataset.keyspace.databases() > 1 => {
                session.tx.queue.iter().rev().find_map(|queued| self.selected_by(queued))
            }
            _ => None,
        };
        // While a slot migrates key by key, its source answers CLUSTERSCAN, although the cursor is not a key that it
        // holds.
        let holds = |at, key: &[u8]| {
            command.spec.name == "clusterscan"
                || self.live_kind(db_of(at).unwrap_or(session.db), key).is_some()
        };
        member.map.route(keys.iter().copied(), request, when_down, holds)
    }

    /// The database that a queued command selects, if it is a SELECT that will succeed.
    fn selected_by(&self, queued: &Queued) -> Option<usize> {
        let index = (queued.command.spec.name == "select").then(|| args::int(queued.args()[1]))?.ok()?;
        usize::try_from(index).ok().filter(|db| *db < self.dataset.keyspace.databases())
    }

    /// Refuses to reach into another database while the slot of `key`, or else of the running command, moves key by
    /// key. The command was routed by the keys of its own database, and those of the other may be on the other node.
    pub(crate) fn not_while_slot_moves(&self, key: Option<&[u8]>) -> Handled {
        let Some(member) = &self.cluster else { return Ok(()) };
        let moves =
            |slot| member.map.migrating_to(slot).is_some() || member.map.importing_from(slot).is_some();
        match key.map(key_slot).or(member.slot).is_some_and(moves) {
            true => Err(CommandError::new(Refused::TryAgain.text(Default::default()))),
            false => Ok(()),
        }
    }

    /// Ends the routing of a client's command, which began at tick `began_ns` and has a reply of `reply_bytes`.
    #[inline]
    pub(crate) fn end_routed(
        &mut self,
        session: &mut Session,
        args: &[&[u8]],
        reply_bytes: usize,
        began_ns: u64,
    ) {
        let Some(member) = &mut self.cluster else { return };
        // ASKING applies to the next command, or to a whole transaction.
        if session.asking && !session.tx.open {
            session.asking = session.last_command.is_some_and(|command| command.spec.name == "asking");
        }
        if let Some(slot) = member.slot.take()
            && self.settings.config.cluster_slot_stats_enabled
        {
            member.stats.count(slot, args, reply_bytes, self.running.last_tick.saturating_sub(began_ns));
        }
    }

    /// Unblocks the clients that wait for keys which nobody will write on this node any more.
    pub(super) fn redirect_waiting(&mut self, map: &SlotMap) {
        let endpoints = self.settings.config.cluster_preferred_endpoint_type;
        self.refuse_waits(|session, command, key| {
            let slot = key_slot(key);
            let reads_here = session.reads_replicas && !command.has(Flags::WRITE) && map.is_of_my_shard(slot);
            let refused = match map.owner(slot) {
                _ if !map.ok => Refused::Down,
                _ if reads_here || map.is_mine(slot) || map.importing_from(slot).is_some() => return None,
                Some(owner) => Refused::Moved(slot, owner),
                None => Refused::NotServed,
            };
            Some(CommandError::new(
                refused.text(redoubt_cluster::Audience { tls: session.is_tls, endpoints }),
            ))
        });
    }
}

/// Appends the keys of a call, or its shard channels.
fn gather_keys<'a>(command: &Command, args: &[&'a [u8]], keys: &mut Keys<'a>) {
    match command.spec.name {
        // CLUSTERSCAN is routed by its cursor, except for the initial cursor `0`, which names no slot.
        "clusterscan" if args[1] != b"0" => keys.push(args[1]),
        "spublish" => keys.push(args[1]),
        "ssubscribe" | "sunsubscribe" => keys.extend_from_slice_copy(&args[1..]),
        _ => keys.extend(command.spec.keys_of(args).into_iter().flatten().map(|key| args[key.position])),
    }
}
