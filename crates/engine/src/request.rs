//! What the engine asks of the outside.
//!
//! A command that needs what the engine must not do itself (a file, a wait, another node)
//! either sends an [`Output`] on its way, or leaves a [`Hole`]: a place in its ordered reply
//! that the driver fills when the [`Task`] is done. The connection sends nothing beyond an
//! unfilled hole and executes none of its client's further commands, so order is kept, inside
//! EXEC as well.

use std::path::PathBuf;
use std::sync::Arc;

use redoubt_cluster::migration::Request;
use redoubt_replication::feed::ReplicaId;

use super::commands::migrate::{Courier, Parcel};
use super::commands::work::Work;
use super::resharding::import::Piece;
use super::session::ClientId;
use super::wait::Wait;
use crate::snapshot::Replaced;

/// A place in a client's replies to be filled by the driver.
#[derive(Debug)]
pub struct Hole {
    /// Where in the reply buffer the bytes belong.
    pub at: usize,
    /// What they answer.
    pub task: Task,
}

/// Work of the outside that a reply waits for.
#[derive(Debug, Clone)]
pub enum Task {
    /// WAIT: reply when enough replicas have acknowledged, or the time is over.
    Wait(Wait),
    /// KEYS, SCAN, SORT and LCS that take long: turns with the engine, then the answer without it.
    Work(Box<Work>),
    /// MIGRATE: reply when the target has answered for the keys.
    Migrate(Arc<dyn Courier>, Arc<Parcel>),
    /// CLUSTER HANDOVER: answer the other node of a slot migration.
    Handover(Box<Request>),
    /// CLUSTER HANDOVER DATA: store what that node has sent.
    Import(Box<Piece>),
    /// SAVE: reply when the file is in place.
    Save,
    /// FLUSHALL with save points: replace the file before the reply leaves, which stands behind this empty hole.
    SaveFlushed,
    /// BGSAVE: start one (or, with `schedule`, as soon as possible) and reply at once.
    Bgsave {
        /// Do not refuse while another child-like job runs.
        schedule: bool,
    },
    /// A subcommand of CLUSTER has changed something: reply when `nodes.conf` holds it.
    SaveCluster {
        /// The reply, a simple string.
        answer: String,
    },
    /// CONFIG REWRITE.
    ConfigRewrite,
    /// CONFIG SET of directives that the outside has to act on before it is answered; the
    /// engine's configuration has them already. `previous` puts them back if that fails.
    ConfigApply {
        /// Names of the directives that changed.
        changed: Vec<&'static str>,
        /// What was in force before.
        previous: Box<crate::config::Config>,
    },
    /// ACL GENPASS: so many hexadecimal digits that nobody can guess, which a generator with a seed
    /// must not make.
    Genpass {
        /// How many.
        digits: usize,
    },
    /// ACL LOAD.
    AclLoad {
        /// The file, relative to the working directory.
        file: PathBuf,
    },
    /// ACL SAVE.
    AclSave {
        /// The file, relative to the working directory.
        file: PathBuf,
    },
    /// SHUTDOWN: replies only if it fails or is aborted.
    Shutdown(Shutdown),
    /// DEBUG SLEEP: everything stands still for so long, and then the reply is OK.
    Freeze {
        /// In microseconds.
        us: u64,
    },
    /// DEBUG SEGFAULT.
    Crash,
    /// DEBUG LOADAOF: empty, load the append-only file.
    LoadFile,
    /// DEBUG RELOAD and the like: save, empty, load.
    Reload {
        /// Keep the dataset and merge into it.
        no_flush: bool,
        /// Load without saving first.
        no_save: bool,
    },
}

impl Task {
    /// For how long everything stands still meanwhile, in µs.
    pub fn freezes_us(&self) -> u64 {
        if let Task::Freeze { us } = self { *us } else { 0 }
    }

    /// Whether the client counts as blocked meanwhile: it waits for others, not for work done for it.
    pub fn blocks(&self) -> bool {
        matches!(self, Task::Wait(_) | Task::Shutdown(_))
    }
}

/// How SHUTDOWN goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Shutdown {
    /// SAVE or NOSAVE; by default save if there are save points.
    pub save: Option<bool>,
    /// Do not wait for replicas.
    pub now: bool,
    /// Go even if the save fails.
    pub force: bool,
    /// A master has a replica take over first.
    pub failover: bool,
}

/// How CLIENT UNBLOCK ends a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unblock {
    /// As if its time were over.
    Timeout,
    /// With an error.
    Error,
}

/// What ends a client's wait for others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EndOfWait {
    /// CLIENT UNBLOCK ends a WAIT.
    Order(Unblock),
    /// A command that waited for keys has this reply, with its pushes.
    Answer(Vec<u8>),
}

/// A message to the outside that no reply waits for.
#[derive(Debug)]
pub enum Output {
    /// Bytes for a client, outside of its replies.
    Push {
        /// Who gets them.
        client: ClientId,
        /// Encoded in the client's protocol.
        bytes: Vec<u8>,
    },
    /// Close a client's connection, once what it was sent is out if `after_reply`.
    Close {
        /// Whose.
        client: ClientId,
        /// Let pending output out first.
        after_reply: bool,
    },
    /// A client that waits for others need not do so any longer.
    Unblock {
        /// Who waits.
        client: ClientId,
        /// What ends its wait.
        how: EndOfWait,
    },
    /// The role has changed by REPLICAOF: start, redirect or end the link to the master.
    RoleChanged,
    /// SYNC or PSYNC has made the connection a replica's.
    AttachReplica {
        /// Whose connection.
        client: ClientId,
        /// Its place in the feed.
        replica: ReplicaId,
    },
    /// A replica has acknowledged more than before.
    Acknowledged,
    /// A slot migration needs a driver.
    MigrationBegun,
    /// A script that has kept the engine busy is over.
    NoLongerBusy,
    /// A pause has ended before its time.
    Unpaused,
    /// FLUSHALL: what is being saved is not wanted any more, neither by the file nor by replicas.
    FlushedAll,
    /// The node has given up these data, which may be the last copy.
    SetAside(Box<Replaced>),
    /// SHUTDOWN ABORT.
    AbortShutdown,
    /// DEBUG CHANGE-REPL-ID: the history gets a new name, and no second one.
    ChangeReplicationId,
    /// A line for the log, at level warning.
    Log(String),
}
