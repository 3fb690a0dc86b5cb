//! The data for INFO that the engine does not know by itself: the process, its memory, its files, its links to other
//! nodes.
//!
//! The driver keeps these values up to date: at its timer where the age of a value does not
//! matter, and at the event where it does. Figures of memory and processor time are read at
//! the moment they are asked for, by functions that the driver puts in.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};

use parking_lot::Mutex;
/// The version of Redis whose behaviour this node has, as clients look it up.
/// This program's own version.
pub const REDOUBT_VERSION: &str = env!("CARGO_PKG_VERSION");

/// All the data that the driver supplies for INFO.
#[derive(Clone, Debug)]
pub struct Facts {
    /// The facts about the process.
    pub process: Process,
    /// Reads the current memory figures.
    pub memory: fn() -> Memory,
    /// Reads the current processor time.
    pub cpu: fn() -> Cpu,
    /// Recent traffic rates.
    pub rates: Rates,
    /// The state of snapshots, the append-only file and loading.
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

/// The facts about the process, as it was started.
#[derive(Clone, Debug, Default)]
pub struct Process {
    /// The process id.
    pub pid: u32,
    /// The run id: 40 random hexadecimal digits that tell one run of a node from the next.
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
    /// The TLS certificates in use.
    pub tls: Option<std::sync::Arc<dyn TlsFacts>>,
    /// The process's supervisor, as INFO shows it.
    pub supervisor: &'static str,
    /// The phase of the shutdown in progress, if any.
    pub shutdown: Option<ShutdownPhase>,
    /// The last shutdown failed because the dataset could not be saved, and no save has succeeded since.
    pub cannot_exit: bool,
}

/// The driver's certificates, which may change without a command.
pub trait TlsFacts: std::fmt::Debug + Send + Sync {
    /// The INFO fields that describe the certificates.
    fn info(&self) -> Vec<(String, String)>;
}

/// The phase of a shutdown in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownPhase {
    /// The shutdown was requested.
    Requested,
    /// The shutdown waits for replicas, until this Unix time in ms.
    WaitsUntil(i64),
    /// The shutdown is saving the dataset, and will then exit.
    Saves,
}

/// The memory figures of the process, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// Bytes allocated by the program.
    pub used: usize,
    /// The peak of `used`.
    pub peak: usize,
    /// The value of `used` when the node had started and was still empty.
    pub startup: usize,
    /// Bytes in physical memory (RSS).
    pub rss: usize,
    /// Bytes allocated, by the allocator's own count.
    pub allocated: usize,
    /// Bytes in pages that are at least partly allocated.
    pub active: usize,
    /// Bytes in physical memory, by the allocator's count.
    pub resident: usize,
    /// Bytes in unused pages that the allocator has offered back to the system.
    pub muzzy: usize,
    /// The total memory of the machine, in bytes.
    pub system: usize,
}

/// Processor time, in µs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cpu {
    /// The process's time in the kernel.
    pub system_us: u64,
    /// The process's time in user mode.
    pub user_us: u64,
    /// Kernel time of child processes that have ended.
    pub children_system_us: u64,
    /// User time of child processes that have ended.
    pub children_user_us: u64,
    /// Kernel time of the first thread that serves clients.
    pub thread_system_us: u64,
    /// User time of the first thread that serves clients.
    pub thread_user_us: u64,
}

/// The traffic rates over the last seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rates {
    /// Commands executed per second.
    pub ops: u64,
    /// KiB per second received from clients.
    pub input_kib: f64,
    /// KiB per second sent to clients.
    pub output_kib: f64,
    /// KiB per second received from the master.
    pub repl_input_kib: f64,
    /// KiB per second sent to replicas.
    pub repl_output_kib: f64,
    /// Batches and timer rounds per second.
    pub cycles: u64,
    /// The mean duration of a batch or timer round, in µs.
    pub cycle_us: u64,
}

/// The state of snapshots, the append-only file and loading.
#[derive(Clone, Debug, Default)]
pub struct Persistence {
    /// Unix time of the last successful save (or the start), in ms.
    pub last_save_ms: i64,
    /// The snapshot in progress; there can be only one at a time.
    pub running_snapshot: Option<RunningSnapshot>,
    /// The duration of the last background save, in seconds.
    pub last_bgsave_secs: Option<u64>,
    /// Successful saves since the start.
    pub saves: u64,
    /// Keys that the last load read.
    pub keys_loaded: u64,
    /// Keys that the last load skipped because they had expired.
    pub keys_expired: u64,
    /// The progress of a load that is under way.
    pub loading: Option<LoadProgress>,
    /// The state of the append-only file.
    pub file: AppendOnly,
    /// Figures on data that were set aside. Their writer keeps this up to date without the engine's lock.
    pub aside: Arc<Mutex<AsideFigures>>,
}

/// The state of the data that the node has given up and set aside.
#[derive(Debug, Default)]
pub struct AsideFigures {
    /// Data are being written aside right now.
    pub in_progress: bool,
    /// The last data to be set aside could not be written. While they are `in_progress`, they wait for room.
    pub failed: bool,
    /// The set-aside files that exist, the newest last.
    pub files: Vec<AsideFile>,
    /// The number of damaged files and folders that the node keeps.
    pub damaged: redoubt_wire::damaged::Tally,
}

/// A snapshot of data that were set aside.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AsideFile {
    /// The path of the file.
    pub path: PathBuf,
    /// Unix time at which the file was written, in s.
    pub time_s: i64,
    /// The size of the file, in bytes.
    pub bytes: u64,
}

/// The purpose of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The snapshot is saved as the RDB file.
    Save,
    /// The snapshot serves a full sync of replicas.
    Replicas,
    /// The snapshot becomes a new base of the append-only file.
    Rewrite,
}

/// A snapshot, from the moment it is claimed until all of it is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunningSnapshot {
    /// The purpose of the snapshot.
    pub purpose: Purpose,
    /// Unix time at which the snapshot was claimed, in ms.
    pub since_ms: i64,
    /// The number of keys written so far.
    pub keys_done: u64,
    /// The number of keys when the snapshot was claimed.
    pub keys_total: u64,
}

/// The state of the append-only file relative to the dataset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FileMode {
    /// The append-only file is not written.
    #[default]
    Off,
    /// The append-only file becomes valid when its first base is complete.
    Starting,
    /// The append-only file holds every change to the dataset.
    On,
}

/// The state of the append-only file.
#[derive(Clone, Debug, Default)]
pub struct AppendOnly {
    /// The state of the file relative to the dataset.
    pub mode: FileMode,
    /// The dataset has changed by other means than commands, so the file needs a new base before it can continue.
    pub stale: bool,
    /// A rewrite waits for the snapshot point to become free.
    pub rewrite_waits: bool,
    /// A rewrite has claimed the snapshot point, and the driver has yet to begin it.
    pub rewrite_claimed: bool,
    /// A client in WAITAOF, here or on the master, waits for a sync. The driver takes this after the batch.
    pub sync_wanted: bool,
    /// Rewrites that were begun since the start.
    pub rewrites: u64,
    /// The number of rewrites that have failed since the last successful one.
    pub rewrite_failures: u32,
    /// The last rewrite failed.
    pub rewrite_failed: bool,
    /// The duration of the last rewrite, in seconds.
    pub last_rewrite_secs: Option<u64>,
    /// The figures that change without the engine's lock.
    pub figures: Arc<FileFigures>,
}

/// Figures of the append-only file that its writers keep up to date without the engine's lock.
#[derive(Debug, Default)]
pub struct FileFigures {
    /// The total size of the file's parts, in bytes.
    pub size: AtomicU64,
    /// The value of `size` after the last rewrite.
    pub base_size: AtomicU64,
    /// Bytes of the stream that are not written yet.
    pub pending: AtomicU64,
    /// The number of syncs that took two seconds or more while writes went on.
    pub delayed: AtomicU64,
    /// The append-only file is being synced to disk.
    pub syncing: AtomicBool,
    /// The position in the stream up to which the file is on disk.
    pub synced: AtomicU64,
    /// The replication offset at the synced position; 0 if it is not known.
    pub synced_offset: AtomicU64,
    /// The longest write since the latency monitor last looked, in ms.
    pub longest_write_ms: AtomicU64,
    /// The longest sync that replies waited for since the latency monitor last looked, in ms.
    pub longest_sync_ms: AtomicU64,
    /// DEBUG AOF-FLUSH-SLEEP: the delay before each write, in µs.
    pub flush_sleep_us: AtomicU64,
    /// The OS error number that keeps the file from being written or synced; 0 for none.
    pub error: AtomicI32,
}

impl Persistence {
    /// Claims the snapshot point for a rewrite of the append-only file, which the driver begins after this batch.
    /// Returns whether it was free.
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

    /// Whether the snapshot in progress is for `purpose`.
    pub fn cuts_for(&self, purpose: Purpose) -> bool {
        self.running_snapshot.is_some_and(|running_snapshot| running_snapshot.purpose == purpose)
    }
}

impl AppendOnly {
    /// The reason why writes are refused, if there is one: data written now might not outlive the process.
    #[inline]
    pub fn refusal(&self) -> Option<String> {
        #[cold]
        fn text(error: i32) -> String {
            let why = std::io::Error::from_raw_os_error(error).to_string();
            let why = why.split(" (os error").next().unwrap_or_default();
            format!("MISCONF Errors writing to the AOF file: {why}")
        }
        self.error().map(text)
    }

    /// Whether the file takes no changes.
    #[inline]
    pub fn is_failing(&self) -> bool {
        self.error().is_some()
    }

    #[inline]
    fn error(&self) -> Option<i32> {
        let error = self.figures.error.load(Ordering::Relaxed);
        (self.mode != FileMode::Off && error != 0).then_some(error)
    }
}

/// The progress of a load that is under way.
#[derive(Clone, Copy, Debug, Default)]
pub struct LoadProgress {
    /// Unix time at which the load began, in ms.
    pub since_ms: i64,
    /// The total number of bytes to read.
    pub total_bytes: u64,
    /// The number of bytes read so far.
    pub loaded_bytes: u64,
    /// `used_memory` of the node that wrote the file, as the file says; 0 if it does not.
    pub rdb_used_mem: u64,
}
