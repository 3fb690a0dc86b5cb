//! Counters for INFO: what happened since the start or the last CONFIG RESETSTAT.

use std::collections::BTreeMap;

mod latency;

pub use latency::Latency;

/// The statistics of one command.
#[derive(Clone, Debug, Default)]
pub struct CommandStats {
    /// Completed calls, failed ones included.
    pub calls: u64,
    /// The total time spent in the command, in ns.
    pub ns: u64,
    /// Calls that were refused before they ran.
    pub rejected: u64,
    /// Calls that ran and answered with an error.
    pub failed: u64,
    /// The distribution of the command's execution times.
    pub latency: Latency,
}

/// INFO's event loop figures. A cycle is one batch of a client's commands, or one round of the timer.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cycles {
    /// The number of cycles.
    pub count: u64,
    /// The total time of all cycles, in ns.
    pub ns: u64,
    /// The total time of the timer's rounds, in ns.
    pub timer_ns: u64,
    /// The time of the longest cycle, in ns.
    pub longest_ns: u64,
    /// The largest number of commands in one cycle.
    pub most_commands: u64,
}

impl Cycles {
    /// Counts an event loop cycle.
    pub fn record(&mut self, ns: u64, commands: u64) {
        self.count += 1;
        self.ns += ns;
        self.longest_ns = self.longest_ns.max(ns);
        self.most_commands = self.most_commands.max(commands);
    }

    /// Counts a round of the timer.
    pub fn record_timer(&mut self, ns: u64) {
        self.record(ns, 0);
        self.timer_ns += ns;
    }
}

/// All counters of INFO.
#[derive(Clone, Debug, Default)]
pub struct Stats {
    /// The Unix time in ms of the last CONFIG RESETSTAT, or 0. INFO no longer tells of damage before it.
    pub(crate) reset_at_ms: u64,
    /// The number of commands executed.
    pub commands: u64,
    /// The event loop figures: batches and rounds of the timer.
    pub cycles: Cycles,
    /// The number of connections accepted.
    pub connections_received: u64,
    /// Connections refused (maxclients, protected mode).
    pub connections_rejected: u64,
    /// The number of reads that found their key.
    pub keyspace_hits: u64,
    /// The number of reads that did not find their key.
    pub keyspace_misses: u64,
    /// Keys deleted because they had expired.
    pub expired_keys: u64,
    /// Hash fields deleted because they had expired.
    pub expired_fields: u64,
    /// Keys evicted for `maxmemory`.
    pub evicted_keys: u64,
    /// The work of `activedefrag`.
    pub defrag: crate::defrag::DefragStats,
    /// Clients closed for `maxmemory-clients`.
    pub evicted_clients: u64,
    /// Scripts of EVAL that were dropped from the cache, since it had too many.
    pub evicted_scripts: u64,
    /// Clients closed for `client-query-buffer-limit`.
    pub closed_for_input: u64,
    /// Clients closed for `client-output-buffer-limit`.
    pub closed_for_output: u64,
    /// The times that a reply buffer was found to have grown when it was sent.
    pub reply_buffer_expands: u64,
    /// The times that a reply buffer was freed or cut down for its size.
    pub reply_buffer_shrinks: u64,
    /// The time during which memory was above `maxmemory`, in ns, without the current period.
    pub over_limit_ns: u64,
    /// The tick at which the current period above `maxmemory` began.
    pub over_limit_since_ns: Option<u64>,
    /// The number of clients' RESTORE payloads that were validated.
    pub payloads_checked: u64,
    /// The time of the active expiry cycle, in ns.
    pub expire_cycle_ns: u64,
    /// Active expiry cycles that ended by their time limit.
    pub expire_cycles_capped: u64,
    /// The active cycle's estimate of expired keys that still take memory, in percent.
    pub expired_stale_percent: f64,
    /// Changes since the last save.
    pub dirty: u64,
    /// Bytes read from clients.
    pub net_input_bytes: u64,
    /// Bytes written to clients.
    pub net_output_bytes: u64,
    /// The number of reads from clients' sockets that returned data.
    pub reads_processed: u64,
    /// The number of writes to clients' sockets.
    pub writes_processed: u64,
    /// Bytes received from the master.
    pub net_repl_input_bytes: u64,
    /// Bytes sent to replicas.
    pub net_repl_output_bytes: u64,
    /// The number of error replies.
    pub error_replies: u64,
    /// The number of error replies for each error code.
    pub errors: BTreeMap<String, u64>,
    /// The figures of each command, by its row's index.
    pub by_command: Vec<CommandStats>,
}

impl Stats {
    /// Zeroed counters, for a table of `commands` rows.
    pub fn new(commands: usize) -> Self {
        Stats { by_command: vec![CommandStats::default(); commands], ..Default::default() }
    }

    /// CONFIG RESETSTAT: zeroes everything but the count of unsaved changes.
    pub fn reset(&mut self) {
        *self = Stats { dirty: self.dirty, ..Stats::new(self.by_command.len()) };
    }

    /// Counts an error reply with this error code.
    pub fn count_error(&mut self, code: &str) {
        /// The maximum number of distinct error codes that are counted; more would be an attack or a bug.
        const CODES: usize = 128;
        self.error_replies += 1;
        if let Some(n) = self.errors.get_mut(code) {
            *n += 1;
        } else if self.errors.len() < CODES {
            self.errors.insert(code.to_string(), 1);
        }
    }
}
