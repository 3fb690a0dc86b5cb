//! The subcommands of CLUSTER with which operators change the cluster's state.
//!
//! The error texts are Redis's. The caller passes along whatever a command needs to know about the data.

use std::net::IpAddr;

use redoubt_insync::Ending;
use redoubt_wire::slot_set::SlotSet;

use super::id::NodeId;
use super::message::Text;
use super::mistakes::Mistake;
use super::nodes_conf::BUS_PORT_OFFSET;
use super::slots::Table;
use super::{Cluster, Level, Now};

/// A CLUSTER subcommand with which an operator changes the cluster's state.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// CLUSTER MEET: make this node and another one know each other.
    Meet {
        /// The other node's IP address.
        ip: Text,
        /// The other node's client port.
        port: u16,
        /// The other node's bus port; by default, its client port plus 10000.
        bus_port: Option<u16>,
    },
    /// CLUSTER FORGET.
    Forget(NodeId),
    /// CLUSTER ADDSLOTS and ADDSLOTSRANGE.
    AddSlots(SlotSet),
    /// CLUSTER DELSLOTS and DELSLOTSRANGE.
    DelSlots(SlotSet),
    /// CLUSTER FLUSHSLOTS.
    FlushSlots {
        /// Whether this node has keys.
        holds_keys: bool,
    },
    /// CLUSTER SETSLOT.
    SetSlot {
        /// The slot to change.
        slot: u16,
        /// The slot's new state.
        change: SlotChange,
    },
    /// CLUSTER REPLICATE.
    Replicate {
        /// The master to follow.
        master: NodeId,
        /// Whether this node has keys.
        holds_keys: bool,
    },
    /// CLUSTER FAILOVER.
    Failover(Takeover),
    /// CLUSTER RESIGN, or with `false` CLUSTER RESIGN ABORT: whether this node's seats move to other nodes.
    Resign(bool),
    /// CLUSTER BUMPEPOCH.
    BumpEpoch,
    /// CLUSTER SET-CONFIG-EPOCH.
    SetConfigEpoch(u64),
    /// CLUSTER RESET.
    Reset {
        /// HARD: also take a new id, and reset the epochs to 0.
        hard: bool,
        /// Whether this node has keys.
        holds_keys: bool,
    },
    /// CLUSTER SAVECONFIG.
    SaveConfig,
}

/// The change that CLUSTER SETSLOT makes to a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotChange {
    /// MIGRATING: the slot's keys move from here to the given node.
    Migrating(NodeId),
    /// IMPORTING: the slot's keys move here from the given node.
    Importing(NodeId),
    /// STABLE: the slot is no longer migrating or importing.
    Stable,
    /// NODE: the slot belongs to the given node.
    Node {
        /// The slot's new owner.
        owner: NodeId,
        /// Whether this node has keys of the slot.
        holds_keys: bool,
    },
}

/// The mode of CLUSTER FAILOVER: whose consent a replica needs to take over from its master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takeover {
    /// The default: needs the consent of the master, so that no write is lost, and of the other masters.
    Agreed,
    /// FORCE: needs only the votes of the other masters.
    Forced,
    /// TAKEOVER: needs no consent.
    Alone,
    /// ACCEPT-LOSS: needs the seats of an in-sync set, but the node need not be a member. A master may be told so too.
    AcceptLoss,
}

/// The result of a successful command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Done {
    /// The command succeeded, and has nothing more to report.
    Ok,
    /// BUMPEPOCH: the epoch of this node, and whether it is a new one.
    Epoch {
        /// This node's configuration epoch.
        epoch: u64,
        /// Whether BUMPEPOCH changed the epoch.
        bumped: bool,
    },
}

impl Cluster {
    /// Executes an operator's command, or returns why it cannot. Its changes are on disk when the write that
    /// [`Cluster::unsaved`] names is confirmed.
    pub fn command(&mut self, now: Now, command: Command) -> Result<Done, String> {
        self.look_at_clock(now);
        let done = self.carry_out(command);
        self.finish();
        done
    }

    fn carry_out(&mut self, command: Command) -> Result<Done, String> {
        self.check_against_records(&command)?;
        match command {
            Command::Meet { ip, port, bus_port } => self.meet_by_hand(&ip, port, bus_port)?,
            Command::Forget(id) => self.forget_by_hand(&id)?,
            Command::AddSlots(slots) => self.add_slots(&slots)?,
            Command::DelSlots(slots) => {
                if let Some(slot) = slots.iter().find(|slot| self.table.owner(*slot).is_none()) {
                    return Err(format!("Slot {slot} is already unassigned"));
                }
                self.assign(&slots, None);
            }
            Command::FlushSlots { holds_keys: true } => {
                return Err("DB must be empty to perform CLUSTER FLUSHSLOTS.".into());
            }
            Command::FlushSlots { holds_keys: false } => {
                let mine = self.members[self.me].slots.clone();
                self.assign(&mine, None);
            }
            Command::SetSlot { slot, change } => self.set_slot(slot, change)?,
            Command::Replicate { master, holds_keys } => self.replicate(&master, holds_keys)?,
            Command::Failover(Takeover::AcceptLoss) => self.accept_loss()?,
            Command::Failover(Takeover::Alone) if self.planted.is(Mistake::TakesOverAlone) => {
                self.accept_loss()?
            }
            Command::Resign(resigns) => self.resign(resigns),
            Command::Failover(takeover) => self.fail_over(takeover)?,
            Command::BumpEpoch => {
                let bumped = self.bump_epoch();
                return Ok(Done::Epoch { epoch: self.members[self.me].config_epoch, bumped });
            }
            Command::SetConfigEpoch(epoch) => self.set_config_epoch(epoch)?,
            Command::Reset { hard, holds_keys } => {
                if self.members[self.me].is_master() && holds_keys {
                    return Err("CLUSTER RESET can't be called with master nodes containing keys".into());
                }
                self.reset(hard);
            }
            Command::SaveConfig => self.disk.dirty = true,
        }
        Ok(Done::Ok)
    }

    fn meet_by_hand(&mut self, ip: &str, port: u16, bus_port: Option<u16>) -> Result<(), String> {
        let bus_port =
            bus_port.or_else(|| port.checked_add(BUS_PORT_OFFSET)).filter(|bus_port| *bus_port != 0);
        let address = ip.parse::<IpAddr>().ok().zip(bus_port).filter(|_| port != 0);
        let Some((address, bus_port)) = address else {
            return Err(format!("Invalid node address specified: {ip}:{port}"));
        };
        let (tcp_port, tls_port) = self.ports_told(port, 0);
        self.meet(address.to_string().into(), [tcp_port, tls_port, bus_port], true);
        Ok(())
    }

    fn forget_by_hand(&mut self, id: &NodeId) -> Result<(), String> {
        match self.members.find(id) {
            // Other nodes may already have told us to forget this node.
            None if self.forgotten.contains_key(id) => Ok(()),
            None => Err(format!("Unknown node {id}")),
            Some(key) if key == self.me => Err("I tried hard but I can't forget myself...".into()),
            Some(key) if self.members[self.me].master() == Some(key) => Err("Can't forget my master!".into()),
            Some(key) => {
                self.forget(key);
                Ok(())
            }
        }
    }

    fn add_slots(&mut self, slots: &SlotSet) -> Result<(), String> {
        if let Some(slot) = slots.iter().find(|slot| self.table.owner(*slot).is_some()) {
            return Err(format!("Slot {slot} is already busy"));
        }
        if self.members[self.me].is_replica() {
            return Err("Slots can only be assigned to masters.".into());
        }
        self.table.importing.retain(|slot, _| !slots.contains(*slot));
        self.assign(slots, Some(self.me));
        Ok(())
    }

    fn set_slot(&mut self, slot: u16, change: SlotChange) -> Result<(), String> {
        if self.members[self.me].is_replica() {
            return Err("Please use SETSLOT only with masters.".into());
        }
        let marks =
            |table: &Table| (table.migrating.get(&slot).copied(), table.importing.get(&slot).copied());
        let before = marks(&self.table);
        let owner = self.table.owner(slot);
        let unknown = |id: &NodeId| format!("I don't know about node {id}");
        let find = |id: &NodeId, unknown: String| match self.members.find(id) {
            None => Err(unknown),
            Some(key) if self.members[key].is_replica() => Err("Target node is not a master".into()),
            Some(key) => Ok(key),
        };
        match change {
            SlotChange::Migrating(_) if owner != Some(self.me) => {
                return Err(format!("I'm not the owner of hash slot {slot}"));
            }
            SlotChange::Importing(_) if owner == Some(self.me) => {
                return Err(format!("I'm already the owner of hash slot {slot}"));
            }
            SlotChange::Migrating(to) => {
                let to = find(&to, unknown(&to))?;
                self.table.migrating.insert(slot, to);
            }
            SlotChange::Importing(from) => {
                let from = find(&from, unknown(&from))?;
                self.table.importing.insert(slot, from);
            }
            SlotChange::Stable => {
                self.table.migrating.remove(&slot);
                self.table.importing.remove(&slot);
            }
            SlotChange::Node { owner: id, holds_keys } => {
                let to = find(&id, format!("Unknown node {id}"))?;
                if owner == Some(self.me) && to != self.me && holds_keys {
                    return Err(format!(
                        "Can't assign hashslot {slot} to a different node while I still hold keys for this hash slot."
                    ));
                }
                if !holds_keys {
                    self.table.migrating.remove(&slot);
                }
                if (owner == Some(self.me)) != (to == self.me) {
                    self.note_open_slot();
                }
                self.assign(&SlotSet::from_iter([slot]), Some(to));
                if to == self.me {
                    if self.table.importing.remove(&slot).is_some() && self.bump_epoch() {
                        // The new epoch makes our claim newer than that of the node that had the slot.
                        self.log(Level::Notice, format!("configEpoch updated after importing slot {slot}"));
                    }
                } else if owner == Some(self.me)
                    && self.members[self.me].slot_count == 0
                    && self.config.allow_replica_migration
                {
                    let name = self.name(to);
                    let text =
                        format!("Configuration change detected. Reconfiguring myself as a replica of {name}");
                    self.log(Level::Notice, text);
                    self.follow(to);
                }
            }
        }
        if marks(&self.table) != before {
            self.note_open_slot();
            self.tell_shard();
        }
        self.changed();
        Ok(())
    }

    fn replicate(&mut self, master: &NodeId, holds_keys: bool) -> Result<(), String> {
        let me = &self.members[self.me];
        let Some(key) = self.members.find(master) else { return Err(format!("Unknown node {master}")) };
        if key == self.me {
            return Err("Can't replicate myself".into());
        }
        if self.members[key].is_replica() {
            return Err("I can only replicate a master, not a replica.".into());
        }
        if me.is_master() && (me.slot_count > 0 || holds_keys) {
            return Err("To set a master the node must be empty and without assigned slots.".into());
        }
        self.follow(key);
        Ok(())
    }

    fn fail_over(&mut self, takeover: Takeover) -> Result<(), String> {
        let me = &self.members[self.me];
        if me.is_master() {
            return Err("You should send CLUSTER FAILOVER to a replica".into());
        }
        let Some(master) = me.master() else {
            return Err("I'm a replica but my master is unknown to me".into());
        };
        let node = &self.members[master];
        let is_master_gone = node.has_failed() || node.reachable().is_none();
        if takeover == Takeover::Agreed && is_master_gone {
            return Err("Master is down or failed, please use CLUSTER FAILOVER FORCE".into());
        }
        if takeover == Takeover::Agreed && me.standing.may_differ {
            return Err("This replica's data may differ from its master's: it was writable, evicted keys, or failed a command \
                of its master. Fail over to another replica, let this one copy its master anew, or accept the difference with \
                CLUSTER FAILOVER FORCE"
                .into());
        }
        let is_spare = self.has_automatic_set() && !self.insync.marks.is_member;
        if takeover == Takeover::Alone {
            self.end_automatic_set(Ending::Takeover);
            self.log(Level::Notice, "Taking over the master (user request).".into());
            self.bump_epoch();
            self.take_over(false);
        } else if is_spare && !is_master_gone {
            // Only the master can let a spare join its set.
            self.begin_take_over(false);
        } else {
            if is_spare {
                self.end_automatic_set(Ending::Failover);
            }
            self.begin_take_over(takeover == Takeover::Forced);
        }
        Ok(())
    }

    fn set_config_epoch(&mut self, epoch: u64) -> Result<(), String> {
        if self.members.len() > 1 {
            return Err(
                "The user can assign a config epoch only when the node does not know any other node.".into(),
            );
        }
        let me = &mut self.members[self.me];
        if me.config_epoch != 0 {
            return Err("Node config epoch is already non-zero".into());
        }
        me.config_epoch = epoch;
        self.current_epoch = self.current_epoch.max(epoch);
        self.log(Level::Notice, format!("configEpoch set to {epoch} via CLUSTER SET-CONFIG-EPOCH"));
        self.changed();
        Ok(())
    }
}
