//! Gives a node's part in the in-sync set what its start has concluded, and what its notes say.

use redoubt_insync::start::{Origin, Start};
use redoubt_persist::aof::writer::At;
use redoubt_replication::recorder::Recorder;
use redoubt_wire::notice;

use super::file::{Memory, MemoryFile};
use crate::shared::Core;

/// The outcome of a node's start.
#[derive(Debug)]
pub struct Recalled {
    pub start: Start,
    /// The contents that `dump.rdb.insync` has now.
    pub memory: Memory,
    /// The place in the replication history at which the loaded files end, if they tell one.
    pub end: Option<At>,
}

/// Restores the in-sync state after the node has loaded its files.
pub(super) fn recall_insync(core: &mut Core, Recalled { start, memory, end }: Recalled) {
    let (recorder, origin) =
        Recorder::recall(&mut core.engine.replication, start, memory.terms, memory.past.as_ref(), end);
    core.insync.recorder = recorder;
    let (config, feed) = (&core.engine.settings.config, &core.engine.replication.feed);
    let copy = feed.insync.copy();
    match origin {
        Origin::Copy(_) | Origin::RebootedCopy(_) => {
            notice!("The disk has all that copy {copy} has acknowledged: this node goes on as that copy")
        }
        Origin::FileOf(former) => notice!(
            "The append-only file of copy {former} may lack its last writes: this node goes on as copy {copy}"
        ),
        Origin::New => {}
    }
    if feed.insync.is_waiting() {
        let keepers = if core.engine.cluster.is_some() { "the voters of its shard" } else { "the Sentinels" };
        notice!(
            "This master refuses commands about keys until {keepers} tell it its in-sync set. It knows of one from its directives, or from the file {}.insync.",
            config.dbfilename
        );
    }
    core.insync.file = Some(MemoryFile::new(config, memory));
}
