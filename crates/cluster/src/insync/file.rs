//! `nodes.conf.insync`: the records that a node keeps, and its promises. A promise leaves only when it is in this file.
//!
//! ```text
//! node <id of this node>
//! shard <shard id> <seat> <promised> <told> [<shard's record>]
//! #= outlasted <shard id> <epoch>
//! #= given-up <shard id>
//! #= automatic shard <shard id> <seat> <promised> <told> <shard's record>
//! ```
//!
//! The lines that begin with `#=` are notes, which earlier releases skip and drop. So 0.5 starts without its automatic sets.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;

use redoubt_insync::Settings;
use redoubt_insync::record::{Address, parse_epoch};

use super::Duty;
use super::keeper::Kept;
use super::note::{ShardRecord, Verb};
use crate::disk::RETRY_MS;
use crate::id::NodeId;
use crate::mistakes::Mistake;
use crate::{Cluster, Level, Ms, Now, Output};

const HEADING: &str =
    "# The in-sync records that this node keeps. Do not copy this file, and do not restore it from a backup.";

/// The beginning of the line of a shard with an automatic set.
const AUTOMATIC: &str = "#= automatic ";

/// The contents of `nodes.conf.insync`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Records {
    node: NodeId,
    pub(crate) kept: BTreeMap<NodeId, Kept>,
}

/// The state of the file: what is being written, and which answers wait for that.
#[derive(Debug, Default)]
pub(super) struct Disk {
    pub dirty: bool,
    /// The answers that wait for the next write, and those that wait for the write in progress.
    grants: Vec<Grant>,
    writing: Option<Vec<Grant>>,
    retry_at: Ms,
}

/// A request that is granted, but not answered yet.
#[derive(Clone, Copy, Debug)]
struct Grant {
    to: NodeId,
    shard: NodeId,
    /// The seat that has granted the request. A record that was dropped meanwhile has taken the promise with it.
    seat: u64,
    step: u64,
}

impl Records {
    /// Parses the file's text.
    ///
    /// # Errors
    /// Says which line is damaged.
    pub fn parse(text: &str) -> Result<Records, String> {
        let (mut node, mut kept) = (None, BTreeMap::new());
        for (index, line) in text.lines().enumerate() {
            let line = line.strip_prefix(AUTOMATIC).unwrap_or(line);
            if let Some(note) = line.strip_prefix("#= ") {
                take_note(&mut kept, note);
            }
            let words: Vec<&str> =
                line.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
            let taken = match words[..] {
                [] => Some(()),
                ["node", id] if node.is_none() => NodeId::from_word(id).map(|id| node = Some(id)),
                ["shard", shard, ref rest @ ..] => NodeId::from_word(shard)
                    .zip(parse_kept(rest))
                    .and_then(|(shard, entry)| kept.insert(shard, entry).is_none().then_some(())),
                _ => None,
            };
            taken.ok_or_else(|| format!("line {} is damaged", index + 1))?;
        }
        Ok(Records { node: node.ok_or("the line 'node' is missing")?, kept })
    }

    /// The file's text with other ids for all nodes, for a copy of the cluster.
    pub fn text_with_ids(mut self, rename: impl Fn(NodeId) -> NodeId) -> String {
        for record in self.kept.values_mut().filter_map(|kept| kept.record.as_mut()) {
            let set = &mut Arc::make_mut(record).set;
            for holder in set.replicas.iter_mut().chain([&mut set.master]) {
                holder.addr = holder.addr.map(&rename);
            }
            set.rename_voters(|word| NodeId::from_word(word).map_or(word.into(), |id| rename(id).word()));
        }
        text_of(rename(self.node), &self.kept)
    }
}

fn text_of(node: NodeId, kept: &BTreeMap<NodeId, Kept>) -> String {
    let mut text = format!("{HEADING}\nnode {node}\n");
    for (shard, Kept { seat, promised, told, record, outlasted, is_given_up, .. }) in kept {
        text.extend(record.iter().filter(|record| record.settings.is_automatic).map(|_| AUTOMATIC));
        let _ = write!(text, "shard {shard} {seat:016x} {promised} {told}");
        record.iter().for_each(|record| _ = write!(text, " {record}"));
        text.push('\n');
        if *outlasted > 0 {
            let _ = writeln!(text, "#= outlasted {shard} {outlasted}");
        }
        if *is_given_up {
            let _ = writeln!(text, "#= given-up {shard}");
        }
    }
    text
}

/// Applies a note to the entry of its shard. Notes of other kinds are skipped.
fn take_note(kept: &mut BTreeMap<NodeId, Kept>, note: &str) {
    let words: Vec<&str> = note.split_whitespace().collect();
    let Some(entry) = words.get(1).and_then(|shard| kept.get_mut(&NodeId::from_word(shard)?)) else { return };
    match words[..] {
        ["outlasted", _, epoch] => entry.outlasted = parse_epoch(epoch).unwrap_or(0),
        ["given-up", _] => entry.is_given_up = true,
        _ => {}
    }
}

fn parse_kept(words: &[&str]) -> Option<Kept> {
    let [seat, promised, told, record @ ..] = words else { return None };
    let record =
        if record.is_empty() { None } else { Some(Arc::new(ShardRecord::parse(&record.join(" "))?)) };
    let kept =
        Kept::stored(u64::from_str_radix(seat, 16).ok()?, parse_epoch(promised)?, parse_epoch(told)?, record);
    (kept.epoch() <= kept.promised).then_some(kept)
}

impl Cluster {
    /// Loads the records from the node's file, right after [`Cluster::new`]. Those of another node are ignored.
    pub fn load_records(&mut self, now: Now, records: Records) {
        self.look_at_clock(now);
        if records.node == self.id() {
            (self.insync.kept, self.insync.dirty) = (records.kept, true);
        }
        // The engine's own file may be lost, and a master must not serve as if it had no set.
        if let Some(record) = self.record() {
            // A record that turns the set off has not ended it while it is in force.
            let settings = Settings { target: record.settings.target.max(1), ..record.settings };
            self.assign_duty(Duty::Learn { epoch: record.epoch, settings });
        }
        self.finish();
    }

    /// Grants the request of `to`, which may be this node, once the next write of the file has ended.
    pub(super) fn grant(&mut self, to: NodeId, shard: NodeId, step: u64) {
        let grant = Grant { to, shard, seat: self.keep(shard).seat, step };
        if self.planted.is(Mistake::GrantBeforeDisk) {
            return self.send_grant(grant);
        }
        let disk = &mut self.insync.disk;
        // Only a leader's last request needs an answer, which bounds the list while the disk fails.
        disk.grants.retain(|older| (older.to, older.shard) != (to, shard));
        disk.grants.push(grant);
        disk.dirty = true;
    }

    pub(super) fn write_records_if_due(&mut self) {
        let disk = &self.insync.disk;
        if !disk.dirty || disk.writing.is_some() {
            return;
        }
        if self.now.ms < disk.retry_at {
            return self.tend_records_at(disk.retry_at);
        }
        let text = text_of(self.id(), &self.insync.kept);
        let disk = &mut self.insync.disk;
        (disk.dirty, disk.writing) = (false, Some(std::mem::take(&mut disk.grants)));
        self.out.push_back(Output::PersistRecords { text });
    }

    pub(crate) fn records_persisted(&mut self, result: Result<(), String>) {
        let Some(grants) = self.insync.disk.writing.take() else { return };
        self.insync.dirty = true;
        match result {
            Ok(()) => grants.into_iter().for_each(|grant| self.send_grant(grant)),
            Err(error) => {
                let text =
                    format!("Could not save the in-sync records, so this node's votes do not count: {error}");
                self.log(Level::Warning, text);
                (self.insync.disk.dirty, self.insync.disk.retry_at) = (true, self.now.ms + RETRY_MS);
            }
        }
    }

    fn send_grant(&mut self, Grant { to, shard, seat, step }: Grant) {
        match self.members.find(&to) {
            _ if self.insync.kept.get(&shard).is_none_or(|kept| kept.seat != seat) => {}
            Some(key) if key == self.me => self.insync.own.leader.count_answer(step, to, Some(seat)),
            Some(key) => self.send_note(key, shard, Verb::Yes, step),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_notes_are_read() {
        let stored = include_str!("../../../../node/tests/stored/copies/nodes.conf.insync");
        let given_up = "#= given-up ed0f28e2f42ae70e0d9b0d9ac878925de2667291\n";
        let (_, kept) = Records::parse(&format!("{stored}{given_up}")).unwrap().kept.pop_first().unwrap();
        assert_eq!((kept.outlasted, kept.is_given_up), (1, true));
    }

    #[test]
    fn the_stored_records_of_automatic_sets_are_notes() {
        let stored = include_str!("../../../../node/tests/stored/automatic/nodes.conf.insync");
        let Records { node, kept } = Records::parse(stored).unwrap();
        assert!(!kept.is_empty() && kept.values().all(|kept| kept.in_force().unwrap().settings.is_automatic));
        assert!(stored.contains(&text_of(node, &kept)) && !stored.contains("\nshard "));
    }
}
