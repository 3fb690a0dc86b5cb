//! The masters of either side at one moment, each with the slots that it calls its own and that are not on the move.

use redoubt_admin::deployment::Mode;
use redoubt_admin::link::{Info, Link, is_error, part, text};
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::SLOT_COUNT;

use super::Outcome;
use super::rules::{Catalog, Listed};
use crate::sides::Side;

/// One master, with a connection to it.
pub struct Shard {
    pub link: Link,
    pub mode: Mode,
    pub slots: SlotSet,
    pub info: Info,
}

/// Connects to all masters. A slot that two of them claim counts for neither.
pub fn look(side: &Side) -> Outcome<Vec<Shard>> {
    let (masters, mut shards) = (side.masters()?, Vec::new());
    let (mut claimed, mut disputed) = (SlotSet::default(), SlotSet::default());
    for master in &masters.all {
        let link = side.connect(&master.address)?;
        let mut shard =
            Shard { info: link.info("INFO")?, link, mode: masters.mode, slots: SlotSet::default() };
        shard.demand_service(&shard.info)?;
        shard.slots = shard.own_slots()?;
        disputed.extend(&claimed.common(&shard.slots));
        claimed.extend(&shard.slots);
        shards.push(shard);
    }
    shards.iter_mut().for_each(|shard| shard.slots = shard.slots.without(&disputed));
    Ok(shards)
}

impl Shard {
    /// Fails if this INFO of the server shows that it no longer stands for its shard.
    pub fn demand_service(&self, info: &Info) -> Outcome {
        let obstacle = if info.get("loading") == "1" {
            "is loading its data"
        } else if !info.get("shutdown_in_milliseconds").is_empty() {
            "is shutting down"
        } else if self.mode != Mode::Standalone && info.get("role") != "master" {
            "is no master any more"
        } else {
            return Ok(());
        };
        Err(format!("Node {} {obstacle}.", self.link.address).into())
    }

    /// Asks the master for the slots that it owns now and is not handing over key by key.
    pub fn own_slots(&self) -> Outcome<SlotSet> {
        match self.mode {
            Mode::Cluster => Ok(settled_slots(&text(&self.link.call("CLUSTER NODES")?))),
            _ => Ok(SlotSet::full()),
        }
    }

    /// The databases that held keys, each with its figures of INFO.
    pub fn databases(&self) -> impl Iterator<Item = (u32, &str)> {
        self.info.fields().filter_map(|(name, value)| Some((name.strip_prefix("db")?.parse().ok()?, value)))
    }

    /// The sum of one figure of INFO over all databases.
    pub fn sum(&self, figure: &str) -> u64 {
        self.databases().filter_map(|(_, figures)| part(figures, figure).parse::<u64>().ok()).sum()
    }

    /// The server's commands; none if it does not list them.
    pub fn catalog(link: &Link) -> Outcome<Catalog> {
        let reply = link.try_call("COMMAND")?;
        let listed = reply.as_slice().unwrap_or_default().iter().filter_map(|command| {
            let [name, _, flags, first, last, step, ..] = command.as_slice()? else { return None };
            let has = |flag| flags.as_slice().unwrap_or_default().iter().any(|it| text(it) == flag);
            // The plain range of a command with movable keys may miss some.
            let first = if has("movablekeys") { 0 } else { first.as_integer()? };
            let keys = [first, last.as_integer()?, step.as_integer()?];
            Some((text(name).to_lowercase(), Listed { is_write: has("write"), keys }))
        });
        Ok(listed.collect())
    }

    /// Runs one step of SCAN in the selected database. Returns the next cursor, or `None` after the last step.
    pub fn scan(link: &Link, cursor: &str) -> Outcome<(Option<String>, Vec<Vec<u8>>)> {
        let reply = link.call_words(&[b"SCAN", cursor.as_bytes(), b"COUNT", b"2000"])?;
        let Some([next, keys]) = reply.as_slice() else {
            return Err(format!("Node {} replied to SCAN with no keys.", link.address).into());
        };
        let keys = redoubt_admin::link::strings(keys).into_iter().map(<[u8]>::to_vec).collect();
        Ok((Some(text(next)).filter(|next| next != "0"), keys))
    }

    /// The code of the server's function libraries. A server before Redis 7.0 has none.
    pub fn libraries(&self) -> Outcome<Vec<Vec<u8>>> {
        let reply = self.link.try_call("FUNCTION LIST WITHCODE")?;
        if is_error(&reply, "unknown command") {
            return Ok(Vec::new());
        }
        let reply = self.link.accept(reply)?;
        let code = reply.as_slice().unwrap_or_default().iter().filter_map(|library| {
            let pair = library.as_slice()?.chunks_exact(2).find(|pair| text(&pair[0]) == "library_code")?;
            Some(pair[1].as_bytes()?.to_vec())
        });
        Ok(code.collect())
    }
}

/// The slots in a node's own line of CLUSTER NODES, without those that it marks as migrating.
fn settled_slots(nodes: &str) -> SlotSet {
    let is_own = |line: &&str| line.split(' ').nth(2).is_some_and(|flags| flags.contains("myself"));
    let (mut owned, mut leaving) = (SlotSet::default(), SlotSet::default());
    let slot = |text: &str| text.parse::<u16>().ok().filter(|slot| *slot < SLOT_COUNT);
    for word in nodes.lines().find(is_own).unwrap_or_default().split(' ').skip(8) {
        let (first, last) = word.split_once('-').unwrap_or((word, word));
        match (first.strip_prefix('['), slot(first).zip(slot(last))) {
            (Some(open), _) if last.starts_with('>') => leaving.extend(&slot(open).into_iter().collect()),
            (_, Some((first, last))) => (first..=last).for_each(|slot| _ = owned.insert(slot)),
            _ => {}
        }
    }
    owned.without(&leaving)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_slot_that_is_handed_over_key_by_key_is_not_settled() {
        let nodes = "a h:1@2 master - 0 0 1 connected 20-30\nb h:3@4 myself,master - 0 0 2 connected 0-9 12 \
                     [3->-a] [25-<-a]\n";
        assert_eq!(super::settled_slots(nodes).ranges(), [(0, 2), (4, 9), (12, 12)]);
    }
}
