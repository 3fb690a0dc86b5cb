//! The context's methods for the commands about the node itself: INFO, MEMORY, CONFIG, DEBUG, persistence, scripts and functions.

use super::Cx;
use crate::clients::Census;
use crate::commands::spec::Flags;
use crate::config::Config;
use crate::error::{CommandError, Handled};
use crate::facts::{Facts, Persistence, ShutdownPhase};
use crate::key_index::KeyFigures;
use crate::latency_monitor::LatencyMonitor;
use crate::load::Loading;
use crate::parts::DebugSwitches;
use crate::request::Output;
use crate::scripts::Scripts;
use crate::scripts::cache::Sha;
use crate::scripts::functions::{LoadError, Policy};
use crate::scripts::loaded::Added;
use crate::scripts::run::Code;
use crate::slowlog::{CommandLogs, Measure};
use crate::stats::Stats;
use redoubt_replication::info::ReplicationInfo;
use redoubt_wire::acl::Denials;
use redoubt_wire::resp::reply::Reply;

impl Cx<'_> {
    /// The counters of INFO.
    pub(crate) fn stats(&self) -> &Stats {
        &self.engine.figures.stats
    }

    /// The facts about the process and its files, which the driver keeps up to date.
    pub(crate) fn facts(&self) -> &Facts {
        &self.engine.figures.facts
    }

    /// The commands that were slow or large.
    pub(crate) fn command_logs(&self) -> &CommandLogs {
        &self.engine.figures.command_logs
    }

    /// The latest run of HOTKEYS START.
    pub(crate) fn hot_keys(&self) -> Option<&crate::hot_keys::HotKeys> {
        self.engine.figures.hot_keys.as_deref()
    }

    /// The place of the latest run of HOTKEYS START.
    pub(crate) fn hot_keys_mut(&mut self) -> &mut Option<Box<crate::hot_keys::HotKeys>> {
        &mut self.engine.figures.hot_keys
    }

    /// The ordinary client that had the most unread replies a few seconds ago.
    pub(crate) fn slowest_reader(&self) -> Option<&crate::session::Session> {
        self.engine.clients.sessions.slowest_reader()
    }

    /// The samples of work that took long.
    pub(crate) fn latency(&self) -> &LatencyMonitor {
        &self.engine.figures.latency
    }

    /// The samples of work that took long, to be reset.
    pub(crate) fn latency_mut(&mut self) -> &mut LatencyMonitor {
        &mut self.engine.figures.latency
    }

    /// The node's failovers, restarts, stalls and full synchronisations.
    pub(crate) fn history(&self) -> &redoubt_history::Journal {
        &self.engine.figures.history
    }

    /// INFO's totals over all clients, including the running one.
    pub(crate) fn census(&self) -> Census {
        self.engine.clients.sessions.census(self.session)
    }

    /// The counts of ACL denials.
    pub(crate) fn denials(&self) -> &Denials {
        self.engine.clients.acl.denials()
    }

    /// Whether a dataset is being loaded.
    pub(crate) fn loading(&self) -> Loading {
        self.engine.dataset.loading
    }

    /// Whether the last save has failed.
    pub(crate) fn save_failed(&self) -> bool {
        self.engine.dataset.save_failed
    }

    /// The number of keys to which a writable replica has given an expiry itself.
    pub(crate) fn own_expiring_keys(&self) -> usize {
        self.engine.dataset.own_expiring.len()
    }

    /// The server's mode (standalone or cluster), as INFO and HELLO name it.
    pub(crate) fn mode(&self) -> &'static str {
        self.engine.mode()
    }

    /// The LRU clock as of this batch, in seconds.
    pub(crate) fn lru_clock(&self) -> u32 {
        self.engine.running.lru_clock()
    }

    /// INFO's figures on clients that wait for keys or cache them.
    pub(crate) fn key_figures(&self) -> KeyFigures {
        self.engine.clients.key_figures()
    }

    /// The data of INFO's replication section.
    pub(crate) fn replication_info(&self) -> ReplicationInfo {
        self.engine.replication_info()
    }

    /// The time for which memory has been above `maxmemory` without a break, in ns.
    pub(crate) fn over_limit_for_ns(&self) -> u64 {
        self.engine.over_limit_for_ns()
    }

    /// The pass of `activedefrag` that is under way.
    pub(crate) fn defrag(&self) -> crate::defrag::RunningDefrag {
        self.engine.dataset.defrag
    }

    /// Bytes in use that do not count against `maxmemory`.
    pub(crate) fn not_counted_for_evict(&self) -> usize {
        self.engine.not_counted_for_evict()
    }

    /// Queues a request to the driver.
    pub(crate) fn output(&mut self, output: Output) {
        self.engine.output(output);
    }

    /// Installs `config`, and returns the previous configuration.
    pub(crate) fn adopt_config(&mut self, config: Config) -> Config {
        self.engine.adopt(config, Some(self.session))
    }

    /// The fields of INFO about `config-read-only`, if that is on.
    pub(crate) fn declared_info(&self) -> Option<String> {
        self.engine.declared_info()
    }

    /// The id in the node's state file, if it has one.
    pub(crate) fn member_id(&self) -> Option<&str> {
        Some(&self.engine.settings.ledger.as_ref()?.home.as_ref()?.id)
    }

    /// Sets all statistics to zero.
    pub(crate) fn reset_stats(&mut self) {
        self.engine.figures.stats.reset();
        self.engine.figures.stats.reset_at_ms = self.now_ms() as u64;
        self.engine.replication.feed.reset_stats();
        if let Some(member) = &mut self.engine.cluster {
            member.stats = Default::default();
        }
        self.engine.dataset.keyspace.freeing().reset();
    }

    /// Empties one of the command logs.
    pub(crate) fn reset_command_log(&mut self, measure: Measure) {
        self.engine.figures.command_logs.reset(measure);
    }

    /// The switches of DEBUG, mutably.
    pub(crate) fn debug_switches(&mut self) -> &mut DebugSwitches {
        &mut self.engine.settings.debug
    }

    /// The state of saves and rewrites, for a command that asks for one.
    pub(crate) fn persistence_mut(&mut self) -> &mut Persistence {
        &mut self.engine.figures.facts.persistence
    }

    /// Records a shutdown request, unless a shutdown is already under way.
    pub(crate) fn note_shutdown_request(&mut self) {
        self.engine.figures.facts.process.shutdown.get_or_insert(ShutdownPhase::Requested);
    }

    /// The scripts and functions.
    pub(crate) fn scripts(&self) -> &Scripts {
        &self.engine.scripts
    }

    /// The scripts and functions, mutably.
    pub(crate) fn scripts_mut(&mut self) -> &mut Scripts {
        &mut self.engine.scripts
    }

    /// The script with this text, which is compiled if it is new. With `pin` it stays until SCRIPT FLUSH.
    pub(crate) fn script_of(&mut self, body: &[u8], pin: bool) -> Result<(Sha, Code), CommandError> {
        self.engine.script_of(body, pin)
    }

    /// The script with this SHA-1, or the error NOSCRIPT.
    pub(crate) fn script_by_sha(&mut self, sha: &[u8]) -> Result<(Sha, Code), CommandError> {
        self.engine.script_by_sha(sha)
    }

    /// Fails unless this is a master that takes writes. Only its clients change the scripts of the dataset.
    pub(crate) fn may_change_scripts(&self) -> Result<(), CommandError> {
        if self.engine.is_master() { self.engine.may_write() } else { Err(crate::error::READ_ONLY) }
    }

    /// Adds a script to the dataset.
    pub(crate) fn keep_script(&mut self, text: &[u8]) -> Added {
        self.engine.keep_script(text)
    }

    /// Adds all function libraries or none, and returns the name of the last one.
    pub(crate) fn add_libraries(&mut self, sources: &[&[u8]], policy: Policy) -> Result<String, LoadError> {
        self.engine.add_libraries(sources, policy)
    }

    /// Runs `code` for a call of EVAL or FCALL with the given number of keys.
    pub(crate) fn run_script(
        &mut self,
        name: &[u8],
        code: Code,
        args: &[&[u8]],
        keys: usize,
        reply: &mut Reply,
    ) -> Handled {
        self.engine.run_script(
            self.session,
            self.command.has(Flags::READONLY),
            (name, code),
            args,
            keys,
            reply,
        )
    }

    /// Hands `what` to another thread to be freed. `objects` is the number of objects that it counts as.
    pub(crate) fn free_later(&mut self, objects: usize, what: impl Send + 'static) {
        self.engine.dataset.keyspace.free_later(objects, what);
    }
}
