//! Which copy a node is when it has loaded its files.
//!
//! | what the node finds | its copy id |
//! |---|---|
//! | a claim to these very files (`file.rs`), or a mark that the append-only file reaches | the former one |
//! | an append-only file that was sound, and has all that was synced (`past.rs`) | one that names the former's file |
//! | anything else | a new one |

use redoubt_engine::Engine;
use redoubt_engine::config::Config;
use redoubt_insync::CopyId;
use redoubt_persist::aof::writer::At;
use redoubt_wire::{notice, warning};

use super::file::{Memory, MemoryFile};
use super::past::Past;
use crate::persistence::load::Dataset;
use crate::shared::{Core, Shared};

/// The state that was found in a node's files.
#[derive(Debug)]
pub struct Recalled {
    memory: Memory,
    origin: Origin,
    data_epoch: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// The files have all that this copy has acknowledged.
    Copy(CopyId),
    /// The append-only file is this copy's, and may lack its last writes.
    FileOf(CopyId),
    Unknown,
}

impl Shared {
    /// Finds out what the node has loaded from `dataset`, which is `None` for a restore. `claimed` is the copy that
    /// `memory` claims for these files. To be called before the append-only file is written. Blocks.
    ///
    /// # Errors
    /// A claim that has turned out false may still be on disk.
    pub fn identify_copy(
        &self,
        config: &Config,
        mut memory: Memory,
        claimed: Option<CopyId>,
        dataset: Option<Dataset>,
    ) -> Result<Recalled, String> {
        let loaded = dataset.and_then(|_| loaded_place(&self.lock().engine));
        let file_end = loaded.filter(|_| dataset == Some(Dataset::AppendOnly));
        let short =
            memory.past.as_ref().filter(|past| file_end.is_some_and(|end| past.has_synced_beyond(end)));
        let claimed = claimed.filter(|copy| short.is_none_or(|past| past.copy != *copy));
        if short.is_some() {
            warning!(
                "The append-only file ends before what this node had synced to it, so it was cut short or replaced. The in-sync set does not count on it. If you have not changed it, check the disk."
            );
        }
        if claimed.is_none() {
            memory.end_claim(config)?;
        }
        let marked = self.aof.mark.recall(config, file_end);
        let sound = memory.past.as_ref().filter(|past| file_end.is_some_and(|end| past.vouches_for(end)));
        let origin = match (claimed.or(marked), sound) {
            _ if !memory.terms.settings.is_on() => Origin::Unknown,
            (Some(copy), _) => Origin::Copy(copy),
            (None, Some(past)) => Origin::FileOf(past.copy),
            (None, None) => Origin::Unknown,
        };
        // Versions before 0.3.0 wrote no notes.
        let data_epoch = |end| memory.past.as_ref().map_or(memory.terms.epoch, |past| past.epoch_of(end));
        Ok(Recalled { data_epoch: loaded.map_or(0, data_epoch), memory, origin })
    }
}

/// The place in the replication history at which the loaded files end, if they tell one.
fn loaded_place(engine: &Engine) -> Option<At> {
    let lineage = engine.replication.feed.lineage();
    match engine.replication.link() {
        _ if engine.replication.started_differing() => None,
        Some(link) => link.is_resumable().then(|| (lineage.replid(), lineage.offset())),
        // A master begins a history of its own at each start.
        None => lineage.former(),
    }
}

impl Core {
    /// Restores the in-sync state after the node has loaded its files.
    pub(crate) fn recall_insync(&mut self, Recalled { memory, origin, data_epoch }: Recalled) {
        let (config, feed) = (&self.engine.settings.config, &mut self.engine.replication.feed);
        // A node that has lost `nodes.conf` has left its shard's set. Its data may change without the set's knowledge.
        if memory.terms.shard == feed.insync.terms().shard {
            feed.insync.set_data_epoch(data_epoch);
            let former = match origin {
                Origin::Copy(copy) => {
                    notice!(
                        "The disk has all that copy {copy} has acknowledged: this node goes on as that copy"
                    );
                    feed.insync.replace_copy(copy);
                    Some(copy)
                }
                Origin::FileOf(former) => {
                    let copy = former.after_power_cut(feed.new_copy_id());
                    notice!(
                        "The append-only file of copy {former} may lack its last writes: this node goes on as copy {copy}"
                    );
                    feed.insync.replace_copy(copy);
                    Some(former)
                }
                Origin::Unknown => None,
            };
            let past = memory.past.clone().filter(|past| Some(past.copy) == former);
            self.insync.past = past.map(|past: Past| past.passed_to(feed.insync.copy()));
        }
        if feed.insync.is_waiting() {
            let keepers =
                if self.engine.cluster.is_some() { "the voters of its shard" } else { "the Sentinels" };
            notice!(
                "This master refuses commands about keys until {keepers} tell it its in-sync set. It knows of one from its directives, or from the file {}.insync.",
                config.dbfilename
            );
        }
        self.insync.file = Some(MemoryFile::new(config, memory));
    }
}
