//! What INFO tells that the engine does not know by itself: the process, its memory, its files,
//! its links to other nodes.
//!
//! The driver keeps these values up to date: at its timer where the age of a value does not
//! matter, and at the event where it does. Figures of memory and processor time are read at
//! the moment they are asked for, by functions that the driver puts in.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};

use parking_lot::Mutex;
/// The version of Redis whose behaviour this node has, as clients look it up.
pub use redoubt_wire::REDIS_VERSION;
/// This program's own version.
pub const REDOUBT_VERSION: &str = env!("CARGO_PKG_VERSION");

/// All of it.
#[derive(Clone, Debug)]
pub struct Facts {
    /// The process.
    pub process: Process,
    /// Reads the memory figures of now.
    pub memory: fn() -> Memory,
    /// Reads the processor time of now.
    pub cpu: fn() -> Cpu,
    /// Traffic of late.
    pub rates: Rates,
    /// Snapshots and loading.
    pub persistence: Persistence,
}

impl Default for Facts {
    fn default() -> Self {
        Facts {
            process: Process::default(),
            memory: Memory::default,
            cpu: Cpu::default,
            rates: Rates::default(),
            persistence: Persistence::default(),
        }
    }
}

/// The process, as it was started.
#[derive(Clone, Debug, Default)]
pub struct Process {
    /// Its id.
    pub pid: u32,
    /// 40 random hexadecimal digits: tells one run of a node from the next.
    pub run_id: String,
    /// Kernel name, release and machine.
    pub os: String,
    /// Unix time of the start, in ms.
    pub started_ms: i64,
    /// Path of the program.
    pub executable: String,
    /// Path of the configuration file; empty for none.
    pub config_file: String,
    /// Addresses listened on, each as INFO shows it after `listenerN:`.
    pub listeners: Vec<String>,
    /// Who supervises it, as INFO shows it.
    pub supervisor: &'static str,
    /// A shutdown that was asked for and is not over.
    pub shutdown: Option<ShutdownPhase>,
    /// The last shutdown failed, since the dataset could not be saved; nor has it been since.
    pub cannot_exit: bool,
}

/// How far a shutdown has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownPhase {
    /// It was asked for.
    Requested,
    /// It waits for replicas, until this Unix time in ms.
    WaitsUntil(i64),
    /// It saves, and ends then.
    Saves,
}

/// Memory, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// Allocated by the program.
    pub used: usize,
    /// The most that `used` has been.
    pub peak: usize,
    /// `used` when the node was started and still empty.
    pub startup: usize,
    /// In physical memory.
    pub rss: usize,
    /// The allocator's count of what it has handed out.
    pub allocated: usize,
    /// In pages of which a part is handed out.
    pub active: usize,
    /// In physical memory by the allocator's count.
    pub resident: usize,
    /// The machine's memory.
    pub system: usize,
}

/// Processor time, in µs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cpu {
    /// In the kernel.
    pub system_us: u64,
    /// In the program.
    pub user_us: u64,
    /// Of ended children, in the kernel.
    pub children_system_us: u64,
    /// Of ended children, in the program.
    pub children_user_us: u64,
    /// Of the thread that asks, in the kernel.
    pub thread_system_us: u64,
    /// Of the thread that asks, in the program.
    pub thread_user_us: u64,
}

/// Traffic over the last seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rates {
    /// Commands a second.
    pub ops: u64,
    /// KiB a second from clients.
    pub input_kib: f64,
    /// KiB a second to clients.
    pub output_kib: f64,
    /// KiB a second from the master.
    pub repl_input_kib: f64,
    /// KiB a second to replicas.
    pub repl_output_kib: f64,
    /// Batches and rounds of the timer a second.
    pub cycles: u64,
    /// Their mean time.
    pub cycle_us: u64,
}

/// Snapshots, the append-only file, and loading.
#[derive(Clone, Debug, Default)]
pub struct Persistence {
    /// Unix time of the last successful save (or the start), in ms.
    pub last_save_ms: i64,
    /// Who has the one cut of the dataset that there can be at a time.
    pub running_snapshot: Option<RunningSnapshot>,
    /// How long the last background save took, in s.
    pub last_bgsave_secs: Option<u64>,
    /// Successful saves since the start.
    pub saves: u64,
    /// Keys that the last load read.
    pub keys_loaded: u64,
    /// Keys that it left out as their time was over.
    pub keys_expired: u64,
    /// A load under way.
    pub loading: Option<LoadProgress>,
    /// The append-only file.
    pub file: AppendOnly,
    /// Data that were replaced. Their writer keeps this up to date without the engine's lock.
    pub aside: Arc<Mutex<AsideFigures>>,
}

/// What became of data that the node has given up.
#[derive(Debug, Default)]
pub struct AsideFigures {
    /// They are being written.
    pub in_progress: bool,
    /// The last ones could not be written.
    pub failed: bool,
    /// The one generation that is kept.
    pub file: Option<AsideFile>,
}

/// A snapshot of data that were set aside.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AsideFile {
    /// Where it is.
    pub path: PathBuf,
    /// Unix time at which it was written, in s.
    pub time_s: i64,
    /// Its size.
    pub bytes: u64,
}

/// What a cut of the dataset is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The RDB file.
    Save,
    /// Replicas.
    Replicas,
    /// A new base of the append-only file.
    Rewrite,
}

/// A cut of the dataset, from the moment on at which somebody has claimed it until all of it is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunningSnapshot {
    /// What it is for.
    pub purpose: Purpose,
    /// Unix time at which it was claimed, in ms.
    pub since_ms: i64,
    /// Keys written.
    pub keys_done: u64,
    /// Keys that there were when it was claimed.
    pub keys_total: u64,
}

/// How the append-only file stands to the dataset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FileMode {
    /// It is not written.
    #[default]
    Off,
    /// It will be in force when its first base is complete.
    Starting,
    /// It holds all that the dataset went through.
    On,
}

/// The append-only file.
#[derive(Clone, Debug, Default)]
pub struct AppendOnly {
    /// How it stands to the dataset.
    pub mode: FileMode,
    /// The dataset has changed by other means than commands, so the file needs a new base before it can go on.
    pub stale: bool,
    /// A rewrite waits for the cut.
    pub rewrite_waits: bool,
    /// A rewrite has claimed the cut and is to be begun.
    pub rewrite_claimed: bool,
    /// Rewrites that were begun since the start.
    pub rewrites: u64,
    /// Rewrites that failed since one succeeded.
    pub rewrite_failures: u32,
    /// The last rewrite failed.
    pub rewrite_failed: bool,
    /// How long the last rewrite took, in s.
    pub last_rewrite_secs: Option<u64>,
    /// What changes while the engine does something else.
    pub figures: Arc<FileFigures>,
}

/// Figures of the append-only file that its writers keep up to date without the engine's lock.
#[derive(Debug, Default)]
pub struct FileFigures {
    /// Bytes of all its parts.
    pub size: AtomicU64,
    /// What `size` was after the last rewrite.
    pub base_size: AtomicU64,
    /// Bytes of the stream that are not written yet.
    pub pending: AtomicU64,
    /// How often a write did not wait any longer for the disk to be through with the one before.
    pub delayed: AtomicU64,
    /// The file is being synced.
    pub syncing: AtomicBool,
    /// The position in the stream up to which the file is on disk.
    pub synced: AtomicU64,
    /// The replication offset there; 0 if it is not known.
    pub synced_offset: AtomicU64,
    /// DEBUG AOF-FLUSH-SLEEP: each write waits so long first, in µs.
    pub flush_sleep_us: AtomicU64,
    /// The error that keeps it from being written or synced, by the system's number; 0 for none.
    pub error: AtomicI32,
}

impl Persistence {
    /// Claims the cut for a rewrite of the append-only file, which the driver begins after this batch. Returns whether nobody
    /// else has it.
    pub fn claim_rewrite(&mut self, now_ms: i64, keys: u64) -> bool {
        if self.running_snapshot.is_some() {
            return false;
        }
        self.running_snapshot = Some(RunningSnapshot {
            purpose: Purpose::Rewrite,
            since_ms: now_ms,
            keys_done: 0,
            keys_total: keys,
        });
        self.file.rewrite_claimed = true;
        self.file.rewrite_waits = false;
        true
    }

    /// Whether the cut is for `purpose`.
    pub fn cuts_for(&self, purpose: Purpose) -> bool {
        self.running_snapshot.is_some_and(|running_snapshot| running_snapshot.purpose == purpose)
    }
}

impl AppendOnly {
    /// Why commands that change data are refused: what is written now might not outlive the process.
    #[inline]
    pub fn refusal(&self) -> Option<String> {
        #[cold]
        fn text(error: i32) -> String {
            let why = std::io::Error::from_raw_os_error(error).to_string();
            let why = why.split(" (os error").next().unwrap_or_default();
            format!("MISCONF Errors writing to the AOF file: {why}")
        }
        if self.mode == FileMode::Off {
            return None;
        }
        Some(self.figures.error.load(Ordering::Relaxed)).filter(|error| *error != 0).map(text)
    }
}

/// A load under way.
#[derive(Clone, Copy, Debug, Default)]
pub struct LoadProgress {
    /// Unix time of its start, in ms.
    pub since_ms: i64,
    /// Bytes to read.
    pub total_bytes: u64,
    /// Bytes read.
    pub loaded_bytes: u64,
    /// `used_memory` of the node that wrote the file, as the file says; 0 if it does not.
    pub rdb_used_mem: u64,
}
