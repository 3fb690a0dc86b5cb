//! The one reader of what a node's last run has left beside its data. It changes no file.

use std::path::PathBuf;

use redoubt_engine::config::Config;
use redoubt_insync::start::{self, Data, Directives, Evidence, File, MayHaveSet, Plan};
use redoubt_wire::damaged;

use crate::persistence::aof::Mark;
use crate::persistence::load::Dataset;
use crate::persistence::restore::Restore;
use crate::replication::insync::Memory;
use crate::replication::{lineage_file, replica_file};

/// A node's files as its start finds them, and the plan for them.
#[derive(Debug)]
pub(super) struct Found {
    pub evidence: Evidence,
    pub plan: Plan,
    pub dataset: Dataset,
    pub restore: Option<Restore>,
    /// `dump.rdb.insync`, and its fault if it is damaged.
    pub memory: Memory,
    pub memory_fault: Option<String>,
    /// `dump.rdb.replica`, and its path.
    pub replica: (damaged::Found<replica_file::Record>, PathBuf),
    /// The node can load its append-only file, but not go on writing it.
    pub is_read_only: bool,
}

impl Found {
    /// Reads the files of a node that knows its role. `restores` says that the command line declares a restore.
    ///
    /// # Errors
    /// A file cannot be read, or the node must not start with these files.
    pub fn read(config: &Config, mark: &Mark, restores: bool) -> Result<Found, String> {
        let usual = Dataset::find(config).map_err(|error| error.to_string())?;
        let restore = Restore::find(config, usual, restores)?;
        let dataset = restore.as_ref().map_or(usual, |restore| restore.dataset);
        let (file, memory, memory_fault) = match Memory::read(config)
            .map_err(|why| unreadable(config, &why))?
        {
            damaged::Found::Absent => (File::Absent, Memory::default(), None),
            damaged::Found::Sound(memory) => (File::Sound(memory.evidence(dataset, config)), memory, None),
            damaged::Found::Damaged(fault) => (File::Damaged, Memory::default(), Some(fault)),
        };
        let evidence = Evidence {
            directives: Directives {
                asks_for_set: config.insync().is_on(),
                is_automatic: config.insync().is_automatic,
                cuts_torn_end: config.aof_load_truncated,
                keeps_nothing: !config.appendonly && config.save.is_empty() && config.rdb_del_sync_files,
            },
            data: match dataset {
                Dataset::None => Data::None,
                Dataset::Snapshot | Dataset::SnapshotForAppendOnly => Data::Snapshot,
                Dataset::AppendOnly => Data::AppendOnly,
            },
            is_restore: restore.is_some(),
            is_master: config.replicaof.is_none(),
            has_lineage: config.guards_rejoin(true) && lineage_file::exists(config)?,
            memory: file,
            mark: mark.proof(),
            has_rebooted: mark.has_rebooted(config),
            ..Evidence::default()
        };
        let refusal = |MayHaveSet| unreadable(config, memory_fault.as_deref().unwrap_or_default());
        let plan = start::judge(&evidence).map_err(refusal)?;
        Ok(Found {
            is_read_only: false,
            evidence,
            plan,
            dataset,
            restore,
            memory,
            memory_fault,
            replica: replica_file::read(config),
        })
    }

    /// Whether the node has no data files.
    pub fn is_empty(&self) -> bool {
        self.dataset == Dataset::None
    }
}

fn unreadable(config: &Config, why: &str) -> String {
    format!(
        "Can't read {}: {why}. It says whether this node belongs to an in-sync set. Restore it; or remove it and set target-sync-replicas, and the node starts as a new copy.",
        Memory::path(config).display()
    )
}
