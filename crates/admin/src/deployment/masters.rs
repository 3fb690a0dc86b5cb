//! The masters of a deployment with their slots, and the reader of CLUSTER SLOTS.

use redoubt_wire::resp::value::Value;
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::SLOT_COUNT;

use super::Mode;
use crate::link::{Address, items, text};
use crate::{Result, error};

/// The servers that hold a deployment's data, as one member saw them at one moment.
#[derive(Clone, Debug)]
pub struct Masters {
    /// The deployment's mode.
    pub mode: Mode,
    /// The masters that own slots, ordered by their first slot. Outside of a cluster there is one.
    pub all: Vec<Master>,
    /// For each slot, the index of its owner in `all`.
    owners: Vec<Option<u16>>,
}

/// A server that holds a part of a deployment's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Master {
    /// The address at which clients reach the master.
    pub address: Address,
    /// The node's id in a cluster; otherwise empty.
    pub id: String,
    /// Outside of a cluster, all slots.
    pub slots: SlotSet,
    /// The replicas in a cluster; otherwise empty.
    pub replicas: Vec<Address>,
}

impl Masters {
    /// The index in [`Masters::all`] of the slot's owner; `None` if the cluster has none.
    pub fn owner_of(&self, slot: u16) -> Option<usize> {
        self.owners[usize::from(slot)].map(usize::from)
    }

    /// One server with all slots.
    pub fn one(mode: Mode, address: &Address) -> Masters {
        let (address, slots) = (address.clone(), SlotSet::full());
        let all = vec![Master { address, id: String::new(), slots, replicas: Vec::new() }];
        Masters { mode, all, owners: vec![Some(0); SLOT_COUNT.into()] }
    }

    /// Reads the reply of CLUSTER SLOTS that the node at `asked` gave.
    pub(super) fn of_cluster(reply: &Value, asked: &Address) -> Result<Masters> {
        let node = |entry: &Value| {
            let entry = entry.as_slice()?;
            // A node that does not know its address, or hides it, means the one at which it was asked.
            let host = Some(text(entry.first()?)).filter(|host| !host.is_empty() && host != "?");
            let port = entry.get(1)?.as_integer()?.try_into().ok()?;
            let address = Address { host: host.unwrap_or_else(|| asked.host.clone()), port };
            Some((address, entry.get(2).map(text).unwrap_or_default()))
        };
        let slot = |value: &Value| u16::try_from(value.as_integer()?).ok().filter(|it| *it < SLOT_COUNT);
        let mut all: Vec<Master> = Vec::new();
        for range in items(reply) {
            let read = || match range.as_slice()? {
                [first, last, master, replicas @ ..] => {
                    Some((slot(first)?..=slot(last)?, node(master)?, replicas))
                }
                _ => None,
            };
            let (slots, (address, id), replicas) = read()
                .ok_or_else(|| format!("Node {asked} replied to CLUSTER SLOTS with no list of slots."))?;
            let slots: SlotSet = slots.collect();
            match all.iter_mut().find(|master| master.address == address) {
                Some(master) => master.slots.extend(&slots),
                None => {
                    let replicas = replicas.iter().filter_map(|entry| Some(node(entry)?.0)).collect();
                    all.push(Master { address, id, slots, replicas });
                }
            }
        }
        if all.is_empty() {
            return Err(error!(
                "Node {asked} is in a cluster without slots. See `redoubtctl cluster create`."
            ));
        }
        all.sort_by_key(|master| master.slots.iter().next());
        let mut owners = vec![None; SLOT_COUNT.into()];
        for (master, at) in all.iter().zip(0..SLOT_COUNT) {
            master.slots.iter().for_each(|slot| owners[usize::from(slot)] = Some(at));
        }
        Ok(Masters { mode: Mode::Cluster, all, owners })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::terminal::joined;

    fn range(first: i64, last: i64, nodes: &[(&str, i64)]) -> Value {
        let node = |(host, port): &(&str, i64)| {
            Value::Array(vec![Value::Bulk(host.as_bytes().into()), Value::Integer(*port)])
        };
        Value::Array([first, last].map(Value::Integer).into_iter().chain(nodes.iter().map(node)).collect())
    }

    #[test]
    fn ranges_are_grouped_by_master_and_a_missing_host_is_the_one_asked() {
        let asked: Address = "db1:7000".parse().unwrap();
        let ranges =
            [range(10, 19, &[("b", 2), ("c", 3)]), range(0, 9, &[("", 1)]), range(30, 39, &[("?", 1)])];
        let masters = Masters::of_cluster(&Value::Array(ranges.into()), &asked).unwrap();
        assert_eq!(joined(masters.all.iter().map(|it| &it.address), " "), "db1:1 b:2");
        assert_eq!([0, 19, 20, 39].map(|slot| masters.owner_of(slot)), [Some(0), Some(1), None, Some(0)]);
        for ranges in [vec![], vec![range(0, 16384, &[("a", 1)])], vec![range(0, 1, &[])]] {
            assert!(Masters::of_cluster(&Value::Array(ranges), &asked).is_err());
        }
    }
}
