//! INFO: the node's state in sections of `field:value` lines, named and ordered as in Redis 7.2,
//! since dashboards and Sentinel read them by name and people by eye.
//!
//! A field is measured, or it is 0 because the node never does that work: it does not fork or load modules.

use std::collections::BTreeSet;
use std::fmt::{Display, Write};
use std::sync::atomic::{AtomicU64, Ordering};

use redoubt_history::Event;
use redoubt_replication::info::{ReplicationInfo, write_field};
use redoubt_replication::role::ReplicaSettings;
use redoubt_wire::resp::reply::Reply;

use super::{COMMANDS, Cx, Row, table};
use crate::Engine;
use crate::clients::NO_CLIENT;
use crate::error::Handled;
use crate::facts::{FileMode, LoadProgress, Purpose, REDOUBT_VERSION, RunningSnapshot, ShutdownPhase};
use crate::load::Loading;
use crate::session::Session;

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[(&table::INFO, info)];

/// A function that writes the lines of one INFO section.
type Section = fn(&Cx<'_>, &mut Lines);

/// INFO's sections in order: name, title, whether INFO without arguments shows it.
const SECTIONS: &[(&str, &str, bool, Section)] = &[
    ("server", "Server", true, server),
    ("clients", "Clients", true, clients),
    ("memory", "Memory", true, super::memory::info_section),
    ("persistence", "Persistence", true, persistence),
    ("tls", "TLS", true, tls),
    ("stats", "Stats", true, stats),
    ("replication", "Replication", true, |cx, out| {
        cx.replication_info().format(&mut out.text);
        out.text.push_str(&cx.replication().feed.insync.status().to_string());
        out.text.extend(cx.is_blank().then_some("insync_blank:1\r\n"));
        out.text.extend(cx.config().is_cache().then_some("insync_cache:1\r\n"));
        standby(cx, out);
    }),
    ("cpu", "CPU", true, cpu),
    ("hotkeys", "Hotkeys", true, hot_keys),
    ("modules", "Modules", true, |_, _| {}),
    ("commandstats", "Commandstats", false, command_stats),
    ("errorstats", "Errorstats", true, error_stats),
    ("latencystats", "Latencystats", false, latency_stats),
    ("cluster", "Cluster", true, |cx, out| out.field("cluster_enabled", &u8::from(cx.member().is_ok()))),
    ("keyspace", "Keyspace", true, keyspace),
    ("debug", "Debug", false, debug),
];

/// The `field:value` lines of an INFO reply that is being built.
#[derive(Debug, Default)]
pub(super) struct Lines {
    text: String,
}

impl Lines {
    /// Appends a `field:value` line.
    pub(super) fn field(&mut self, name: &str, value: &dyn Display) {
        write_field(&mut self.text, name, value);
    }

    /// Appends several `field:value` lines.
    pub(super) fn fields(&mut self, fields: &[(&str, &dyn Display)]) {
        fields.iter().for_each(|(name, value)| self.field(name, *value));
    }
}

/// INFO [section …].
fn info(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    reply.verbatim("txt", sections(cx, &args[1..]).as_bytes());
    Ok(())
}

/// The text of the sections with these names.
fn sections(cx: &Cx<'_>, names: &[&[u8]]) -> String {
    let mut wanted: BTreeSet<Vec<u8>> = names.iter().map(|name| name.to_ascii_lowercase()).collect();
    if wanted.is_empty() {
        wanted.insert(b"default".to_vec());
    }
    let has = |name: &str| wanted.contains(name.as_bytes());
    let all = has("all") || has("everything");
    let mut out = Lines::default();
    for (name, title, by_default, write) in SECTIONS {
        // The modules section has two names.
        let named = has(name) || (*name == "modules" && has("module_list"));
        if (all && *name != "debug") || named || (*by_default && has("default")) {
            if !out.text.is_empty() {
                out.text.push_str("\r\n");
            }
            let _ = write!(out.text, "# {title}\r\n");
            write(cx, &mut out);
        }
    }
    out.text
}

fn hot_keys(cx: &Cx<'_>, out: &mut Lines) {
    if let Some(run) = cx.hot_keys() {
        out.field("hotkeys-tracking-active", &u8::from(run.is_active(cx.now_ms())));
        out.field("hotkeys-cmd-cpu-time", &(run.own_ns / 1_000_000));
    }
}

fn server(cx: &Cx<'_>, out: &mut Lines) {
    let (config, process) = (cx.config(), &cx.facts().process);
    let uptime = (cx.now_ms() - process.started_ms).max(0) / 1000;
    out.fields(&[
        ("redis_version", &config.reported_redis_version),
        ("redoubt_version", &REDOUBT_VERSION),
        ("redis_git_sha1", &redoubt_wire::build::git_sha1()),
        ("redis_git_dirty", &0),
        ("redis_build_id", &"0"),
        ("redis_mode", &cx.mode()),
        ("os", &process.os),
        ("arch_bits", &usize::BITS),
        ("monotonic_clock", &"POSIX clock_gettime"),
        ("multiplexing_api", &"epoll"),
        ("process_id", &process.pid),
        ("process_supervised", &process.supervisor),
        ("run_id", &process.run_id),
        ("tcp_port", &config.shown_port()),
        ("server_time_usec", &cx.now_us()),
        ("uptime_in_seconds", &uptime),
        ("uptime_in_days", &(uptime / 86_400)),
        ("hz", &config.hz),
        ("configured_hz", &config.hz),
        ("lru_clock", &cx.lru_clock()),
        ("executable", &process.executable),
        ("availability_zone", &config.availability_zone),
        ("config_file", &process.config_file),
        ("io_threads_active", &u8::from(config.io_threads > 1)),
    ]);
    out.text.extend(cx.declared_info());
    if let Some(ShutdownPhase::WaitsUntil(end_ms)) = process.shutdown {
        out.field("shutdown_in_milliseconds", &(end_ms - cx.now_ms()));
    }
    for (i, listener) in process.listeners.iter().enumerate() {
        out.field(&format!("listener{i}"), listener);
    }
}

fn tls(cx: &Cx<'_>, out: &mut Lines) {
    for (name, value) in cx.facts().process.tls.iter().flat_map(|tls| tls.info()) {
        out.field(&name, &value);
    }
    let census = cx.census();
    out.fields(&[("tls_connections", &census.encrypted), ("plain_connections", &census.plain)]);
}

/// The unread replies from which INFO names a client.
const NOTABLE_UNREAD_BYTES: usize = 1 << 20;

fn clients(cx: &Cx<'_>, out: &mut Lines) {
    let (census, keys, pause) = (cx.census(), cx.key_figures(), cx.strictest_pause());
    out.fields(&[
        ("connected_clients", &census.connected),
        ("cluster_connections", &cx.member().map_or(0, |member| member.bus.links().waiting.len())),
        ("maxclients", &cx.config().maxclients),
        ("client_recent_max_input_buffer", &census.peak_input),
        ("client_recent_max_output_buffer", &census.peak_output),
        ("blocked_clients", &census.blocked),
        ("tracking_clients", &keys.trackers),
        ("pubsub_clients", &census.subscribed),
        ("watching_clients", &census.watching),
        ("clients_in_timeout_table", &census.waits_with_deadline),
        ("total_watched_keys", &keys.watched),
        ("total_blocking_keys", &keys.blocking),
        ("total_blocking_keys_on_nokey", &keys.blocking_on_loss),
        ("paused_reason", &pause.map_or("none", |(reason, _)| reason.name())),
        ("paused_actions", &pause.map_or("none", |(_, pause)| if pause.all { "all" } else { "write" })),
        ("paused_timeout_milliseconds", &pause.map_or(0, |(_, pause)| pause.until_ms - cx.now_ms())),
    ]);
    if let Some(client) = cx.slowest_reader().filter(|client| client.buffers.output >= NOTABLE_UNREAD_BYTES) {
        out.fields(&[
            ("slowest_reader_id", &client.id),
            ("slowest_reader_addr", &client.addr),
            ("slowest_reader_unread_bytes", &client.buffers.output),
        ]);
    }
}

fn persistence(cx: &Cx<'_>, out: &mut Lines) {
    let p = &cx.facts().persistence;
    let running_snapshot = p.running_snapshot.unwrap_or(RunningSnapshot {
        purpose: Purpose::Save,
        since_ms: 0,
        keys_done: 0,
        keys_total: 0,
    });
    let (done, total) = (running_snapshot.keys_done, running_snapshot.keys_total);
    let percent = if total == 0 { 0.0 } else { done as f64 / total as f64 * 100.0 };
    let secs = |runs: bool| if runs { (cx.now_ms() - running_snapshot.since_ms).max(0) / 1000 } else { -1 };
    let rewrites = p.cuts_for(Purpose::Rewrite);
    let saves = p.running_snapshot.is_some() && !rewrites;
    let status = |failed: bool| if failed { "err" } else { "ok" };
    let file = &p.file;
    let figure = |figure: &AtomicU64| figure.load(Ordering::Relaxed);
    let enabled = file.mode != FileMode::Off;
    out.fields(&[
        ("loading", &u8::from(cx.loading() == Loading::Exclusive)),
        ("async_loading", &u8::from(cx.loading() == Loading::Async)),
        ("current_cow_peak", &0),
        ("current_cow_size", &0),
        ("current_cow_size_age", &0),
        ("current_fork_perc", &format_args!("{percent:.2}")),
        ("current_save_keys_processed", &done),
        ("current_save_keys_total", &total),
        ("rdb_changes_since_last_save", &cx.stats().dirty),
        ("rdb_bgsave_in_progress", &u8::from(saves)),
        ("rdb_last_save_time", &(p.last_save_ms / 1000)),
        ("rdb_last_bgsave_status", &status(cx.save_failed())),
        ("rdb_last_bgsave_time_sec", &p.last_bgsave_secs.map_or(-1, |s| s as i64)),
        ("rdb_current_bgsave_time_sec", &secs(saves)),
        ("rdb_saves", &p.saves),
        ("rdb_last_cow_size", &0),
        ("rdb_last_load_keys_expired", &p.keys_expired),
        ("rdb_last_load_keys_loaded", &p.keys_loaded),
        ("aof_enabled", &u8::from(enabled)),
        ("aof_rewrite_in_progress", &u8::from(rewrites)),
        ("aof_rewrite_scheduled", &u8::from(file.rewrite_waits)),
        ("aof_last_rewrite_time_sec", &file.last_rewrite_secs.map_or(-1, |s| s as i64)),
        ("aof_current_rewrite_time_sec", &secs(rewrites)),
        ("aof_last_bgrewrite_status", &status(file.rewrite_failed)),
        ("aof_rewrites", &file.rewrites),
        ("aof_rewrites_consecutive_failures", &file.rewrite_failures),
        ("aof_last_write_status", &status(file.figures.error.load(Ordering::Relaxed) != 0)),
        ("aof_last_cow_size", &0),
        ("module_fork_in_progress", &0),
        ("module_fork_last_cow_size", &0),
    ]);
    if enabled {
        out.fields(&[
            ("aof_current_size", &figure(&file.figures.size)),
            ("aof_base_size", &figure(&file.figures.base_size)),
            ("aof_pending_rewrite", &u8::from(file.rewrite_waits)),
            ("aof_buffer_length", &figure(&file.figures.pending)),
            ("aof_pending_bio_fsync", &u8::from(file.figures.syncing.load(Ordering::Relaxed))),
            ("aof_delayed_fsync", &figure(&file.figures.delayed)),
        ]);
    }
    let aside = p.aside.lock();
    let kept = aside.files.last().cloned().unwrap_or_default();
    let damage_ms =
        cx.history().latest(|record| matches!(record.event, Event::Damaged { .. }).then_some(record.time_ms));
    let damage_ms = damage_ms.filter(|time_ms| *time_ms > cx.stats().reset_at_ms);
    out.fields(&[
        ("aside_in_progress", &u8::from(aside.in_progress)),
        ("aside_last_status", &status(aside.failed)),
        ("aside_file", &kept.path.display()),
        ("aside_time", &kept.time_s),
        ("aside_size", &kept.bytes),
        ("aside_files", &aside.files.len()),
        ("damaged_files", &aside.damaged.get()),
        ("damage_last_time", &(damage_ms.unwrap_or(0) / 1000)),
    ]);
    notes(cx, out);
    archive(cx, out);
    if let Some(loading) = &p.loading {
        load_progress(loading, cx.now_ms(), out);
    }
}

/// The archiver's last report. This node computes the ages, so they grow whatever has become of the archiver.
fn archive(cx: &Cx<'_>, out: &mut Lines) {
    let Some(archiving) = &cx.replication().feed.archiving else { return };
    let (report, age_secs) =
        (&archiving.report, |time_ms| (cx.now_ms() as u64).saturating_sub(time_ms) / 1000);
    out.fields(&[
        (
            "archive_lag_seconds",
            &age_secs(if report.reach_ms > 0 { report.reach_ms } else { archiving.since_ms }),
        ),
        ("archive_silent_seconds", &age_secs(archiving.heard_ms)),
        ("archive_reach_time", &(report.reach_ms / 1000)),
        ("archive_gap_time", &(report.gap_ms / 1000)),
        ("archive_failing", &u8::from(!report.trouble.is_empty())),
        ("archive_error", &report.trouble),
    ]);
}

/// The last notes of `redoubtctl`.
fn notes(cx: &Cx<'_>, out: &mut Lines) {
    let backup = cx.history().latest(|record| match record.event {
        Event::Backup { max_age_secs } => Some((record.time_ms / 1000, max_age_secs)),
        _ => None,
    });
    let (time_secs, max_age_secs) = backup.unwrap_or_default();
    out.fields(&[("backup_last_time", &time_secs), ("backup_max_age", &max_age_secs)]);
    let raise = cx.history().latest(|record| match record.event {
        Event::SetRaised { from, to } => Some(format!("from={from},to={to},time_ms={}", record.time_ms)),
        _ => None,
    });
    if let Some(raise) = raise {
        out.fields(&[("set_raised", &raise)]);
    }
    let moved = cx.history().latest(|record| match &record.event {
        Event::VipMoved { addresses } => {
            Some(Vec::from_iter(addresses.iter().map(ToString::to_string)).join(","))
        }
        _ => None,
    });
    if let Some(addresses) = moved {
        out.fields(&[("vip_moved", &addresses)]);
    }
}

fn load_progress(loading: &LoadProgress, now_ms: i64, out: &mut Lines) {
    let LoadProgress { since_ms, total_bytes, loaded_bytes, rdb_used_mem } = *loading;
    let percent = if total_bytes == 0 { 0.0 } else { loaded_bytes as f64 / total_bytes as f64 * 100.0 };
    let elapsed = ((now_ms - since_ms).max(0) / 1000) as u64;
    let left = total_bytes.saturating_sub(loaded_bytes);
    let eta = if elapsed == 0 { 1 } else { elapsed.saturating_mul(left) / (loaded_bytes + 1) };
    out.fields(&[
        ("loading_start_time", &(since_ms / 1000)),
        ("loading_total_bytes", &total_bytes),
        ("loading_rdb_used_mem", &rdb_used_mem),
        ("loading_loaded_bytes", &loaded_bytes),
        ("loading_loaded_perc", &format_args!("{percent:.2}")),
        ("loading_eta_seconds", &eta),
    ]);
}

fn stats(cx: &Cx<'_>, out: &mut Lines) {
    let (s, rates) = (cx.stats(), &cx.facts().rates);
    let syncs = cx.replication().feed.stats();
    let denials = cx.denials();
    let keys = cx.key_figures();
    // With several worker threads, which `io_threads_active` reports, the workers do all reads and writes.
    let by_threads = u64::from(cx.config().io_threads > 1);
    let over_limit_ns = cx.over_limit_for_ns();
    let command_us = s.by_command.iter().map(|command| command.ns).sum::<u64>() / 1000;
    out.fields(&[
        ("total_connections_received", &s.connections_received),
        ("total_commands_processed", &s.commands),
        ("instantaneous_ops_per_sec", &rates.ops),
        ("total_reads_processed", &s.reads_processed),
        ("total_writes_processed", &s.writes_processed),
        ("total_net_input_bytes", &(s.net_input_bytes + s.net_repl_input_bytes)),
        ("total_net_output_bytes", &(s.net_output_bytes + s.net_repl_output_bytes)),
        ("total_net_repl_input_bytes", &s.net_repl_input_bytes),
        ("total_net_repl_output_bytes", &s.net_repl_output_bytes),
        ("instantaneous_input_kbps", &format_args!("{:.2}", rates.input_kib)),
        ("instantaneous_output_kbps", &format_args!("{:.2}", rates.output_kib)),
        ("instantaneous_input_repl_kbps", &format_args!("{:.2}", rates.repl_input_kib)),
        ("instantaneous_output_repl_kbps", &format_args!("{:.2}", rates.repl_output_kib)),
        ("rejected_connections", &s.connections_rejected),
        ("sync_full", &syncs.full),
        ("sync_partial_ok", &syncs.partial_ok),
        ("sync_partial_err", &syncs.partial_err),
        ("expired_keys", &s.expired_keys),
        ("expired_subkeys", &s.expired_fields),
        ("blessed_keys", &cx.keyspace().count_blessed()),
        ("expired_stale_perc", &format_args!("{:.2}", s.expired_stale_percent)),
        ("expired_time_cap_reached_count", &s.expire_cycles_capped),
        ("expire_cycle_cpu_milliseconds", &(s.expire_cycle_ns / 1_000_000)),
        ("evicted_keys", &s.evicted_keys),
        ("evicted_clients", &s.evicted_clients),
        ("evicted_scripts", &s.evicted_scripts),
        ("total_eviction_exceeded_time", &((s.over_limit_ns + over_limit_ns) / 1_000_000)),
        ("current_eviction_exceeded_time", &(over_limit_ns / 1_000_000)),
        ("keyspace_hits", &s.keyspace_hits),
        ("keyspace_misses", &s.keyspace_misses),
        ("pubsub_channels", &cx.pubsub().channel_count()),
        ("pubsub_patterns", &cx.pubsub().pattern_count()),
        ("pubsubshard_channels", &cx.shard_pubsub().channel_count()),
        ("latest_fork_usec", &0),
        ("total_forks", &0),
        ("migrate_cached_sockets", &cx.courier().map_or(0, |courier| courier.cached())),
        ("slave_expires_tracked_keys", &cx.own_expiring_keys()),
        ("active_defrag_hits", &s.defrag.hits),
        ("active_defrag_misses", &s.defrag.misses),
        ("active_defrag_key_hits", &s.defrag.key_hits),
        ("active_defrag_key_misses", &s.defrag.key_misses),
        ("total_active_defrag_time", &(s.defrag.total_ns / 1_000_000)),
        ("current_active_defrag_time", &(cx.defrag().ns / 1_000_000)),
        ("tracking_total_keys", &keys.cached_keys),
        ("tracking_total_items", &keys.cached_items),
        ("tracking_total_prefixes", &keys.prefixes),
        ("unexpected_error_replies", &cx.replication().link().map_or(0, |link| link.failed_commands())),
        ("total_error_replies", &s.error_replies),
        ("dump_payload_sanitizations", &s.payloads_checked),
        ("acl_access_denied_auth", &denials.auth),
        ("acl_access_denied_cmd", &denials.commands),
        ("acl_access_denied_key", &denials.keys),
        ("acl_access_denied_channel", &denials.channels),
        ("acl_access_denied_tls_cert", &denials.certificates),
        ("io_threaded_reads_processed", &(s.reads_processed * by_threads)),
        ("io_threaded_writes_processed", &(s.writes_processed * by_threads)),
        ("client_query_buffer_limit_disconnections", &s.closed_for_input),
        ("client_output_buffer_limit_disconnections", &s.closed_for_output),
        ("reply_buffer_shrinks", &s.reply_buffer_shrinks),
        ("reply_buffer_expands", &s.reply_buffer_expands),
        ("log_dropped_lines", &redoubt_wire::log::dropped_lines()),
        ("eventloop_cycles", &s.cycles.count),
        ("eventloop_duration_sum", &(s.cycles.ns / 1000)),
        ("eventloop_duration_cmd_sum", &command_us),
        ("instantaneous_eventloop_cycles_per_sec", &rates.cycles),
        ("instantaneous_eventloop_duration_usec", &rates.cycle_us),
    ]);
}

/// Writes the debug section, which INFO shows only when it is asked for by name.
fn debug(cx: &Cx<'_>, out: &mut Lines) {
    let cycles = &cx.stats().cycles;
    out.fields(&[
        // The append-only file is written outside the event loop, so its share of the loop's time is 0.
        ("eventloop_duration_aof_sum", &0),
        ("eventloop_duration_cron_sum", &(cycles.timer_ns / 1000)),
        ("eventloop_duration_max", &(cycles.longest_ns / 1000)),
        ("eventloop_cmd_per_cycle_max", &cycles.most_commands),
    ]);
}

/// How far a replica has come, if one site serves. The lag of a node that stands by is -1 while that is not known.
fn standby(cx: &Cx<'_>, out: &mut Lines) {
    let insync = &cx.replication().feed.insync;
    let time_ms = insync.data_time_ms();
    if let Some(time_ms) = time_ms {
        out.field("master_data_time_ms", &time_ms);
        // Writes to these slots pass through another shard first, so that time says nothing about them.
        out.field("master_moving_slots", &cx.resharding().recorded().len());
    }
    if insync.stands_by() {
        let lag_ms = time_ms.map(|ms| (cx.now_ms() as u64).saturating_sub(ms));
        out.field("standby_lag_seconds", &lag_ms.map_or("-1".into(), |ms| format!("{:.3}", ms as f64 / 1e3)));
    }
}

fn cpu(cx: &Cx<'_>, out: &mut Lines) {
    let cpu = (cx.facts().cpu)();
    for (name, us) in [
        ("used_cpu_sys", cpu.system_us),
        ("used_cpu_user", cpu.user_us),
        ("used_cpu_sys_children", cpu.children_system_us),
        ("used_cpu_user_children", cpu.children_user_us),
        ("used_cpu_sys_main_thread", cpu.thread_system_us),
        ("used_cpu_user_main_thread", cpu.thread_user_us),
        // Valkey's main thread runs all commands, so its counterpart is the time in which the engine ran them.
        ("used_active_time_main_thread", cx.stats().cycles.ns / 1000),
    ] {
        out.field(name, &format_args!("{}.{:06}", us / 1_000_000, us % 1_000_000));
    }
}

fn command_stats(cx: &Cx<'_>, out: &mut Lines) {
    for (command, s) in COMMANDS.rows().iter().zip(&cx.stats().by_command) {
        if s.calls + s.failed + s.rejected == 0 {
            continue;
        }
        let us = s.ns / 1000;
        let per_call = if s.calls == 0 { 0.0 } else { us as f64 / s.calls as f64 };
        let figures = format_args!(
            "calls={},usec={us},usec_per_call={per_call:.2},rejected_calls={},failed_calls={}",
            s.calls, s.rejected, s.failed
        )
        .to_string();
        out.field(&format!("cmdstat_{}", command.full_name), &figures);
    }
}

fn latency_stats(cx: &Cx<'_>, out: &mut Lines) {
    if !cx.config().latency_tracking {
        return;
    }
    for (command, s) in COMMANDS.rows().iter().zip(&cx.stats().by_command) {
        if s.latency.calls() > 0 {
            let us = |percent| s.latency.percentile_ns(percent) as f64 / 1000.0;
            let percentiles = cx.config().latency_percentiles.iter();
            let figures = percentiles
                .map(|&percent| format!("p{percent}={:.3}", us(percent)))
                .collect::<Vec<_>>()
                .join(",");
            out.field(&format!("latency_percentiles_usec_{}", command.full_name), &figures);
        }
    }
}

fn error_stats(cx: &Cx<'_>, out: &mut Lines) {
    for (code, count) in &cx.stats().errors {
        // Replace colons in the error code: a colon would end the INFO field's name.
        let code = code.replace(':', "_");
        out.field(&format!("errorstat_{code}"), &format_args!("count={count}"));
    }
}

fn keyspace(cx: &Cx<'_>, out: &mut Lines) {
    let keyspace = cx.keyspace();
    for db in 0..keyspace.databases() {
        let table = keyspace.table(db);
        let keys = table.visible_len();
        if keys > 0 {
            let (expires, avg_ttl) = (table.expiring().min(keys), keyspace.avg_ttl_ms(db));
            // Tools made for Redis 7.2 expect three figures per database, so `subexpiry` appears only if fields or members
            // expire.
            let values = keyspace.expiring_hashes(db).len() + keyspace.expiring_sets(db).len();
            let more = if values > 0 { format!(",subexpiry={values}") } else { String::new() };
            out.field(
                &format!("db{db}"),
                &format_args!("keys={keys},expires={expires},avg_ttl={avg_ttl}{more}"),
            );
        }
    }
}

impl Engine {
    /// The text of `INFO everything` at the Unix time `now_ms`, for the driver. It counts neither as a client nor as a command.
    pub fn info_text(&mut self, now_ms: i64) -> String {
        self.running.now_ms = now_ms;
        let user = self.clients.acl.users().default_user().clone();
        let mut session = Session::new(NO_CLIENT, "", Default::default(), -1, user, now_ms);
        let command = COMMANDS.find(b"info").expect("INFO has its row");
        sections(&Cx::new(self, &mut session, command, false), &[b"everything"])
    }

    /// The data of INFO's replication section.
    pub fn replication_info(&self) -> ReplicationInfo {
        let settings = ReplicaSettings {
            priority: self.settings.config.replica_priority,
            read_only: self.settings.config.replica_read_only,
            announced: self.settings.config.replica_announced,
        };
        let offset = self.effects.offset();
        let info = self.replication.info(self.monotonic_ms(), settings);
        // Report the effects' offset: within a batch it is ahead of the stream's.
        ReplicationInfo { offset, ..info }
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::Harness;

    #[test]
    fn sections_come_in_order_and_each_once() {
        let mut h = Harness::new();
        let titles = |text: &str| -> Vec<String> {
            text.lines().filter_map(|line| line.strip_prefix("# ")).map(String::from).collect()
        };
        let by_default = titles(&h.run("INFO"));
        assert_eq!(by_default.first().unwrap(), "Server");
        assert_eq!(by_default.last().unwrap(), "Keyspace");
        assert!(!by_default.contains(&"Commandstats".to_string()));
        assert_eq!(titles(&h.run("INFO all")).len(), by_default.len() + 2);
        assert_eq!(titles(&h.run("INFO keyspace CPU keyspace")), ["CPU", "Keyspace"]);
        assert_eq!(h.run("INFO nothing"), "$0\r\n\r\n");
    }

    #[test]
    fn subscribers_and_watched_keys_are_counted() {
        let mut h = Harness::new();
        let (watcher, subscriber) = (h.connect(), h.connect());
        let counts = |h: &mut Harness| {
            let info = h.run("INFO clients");
            ["pubsub_clients:", "watching_clients:", "total_watched_keys:"].map(|name| {
                info.lines().find_map(|line| line.strip_prefix(name)?.parse::<u32>().ok()).unwrap()
            })
        };
        h.run_as(subscriber, "SUBSCRIBE a b");
        h.run_as(watcher, "WATCH x y x");
        h.run("WATCH y z");
        h.run("SET y changed");
        assert_eq!(counts(&mut h), [1, 2, 3]);
        h.run("UNWATCH");
        assert_eq!(counts(&mut h), [1, 1, 2]);
        h.engine.disconnect(watcher);
        h.engine.disconnect(subscriber);
        assert_eq!(counts(&mut h), [0, 0, 0]);
    }

    #[test]
    fn scripts_that_leave_the_cache_are_counted() {
        let mut h = Harness::new();
        (0..=10_000).for_each(|n| drop(h.run(&format!("EVAL 'return {n}' 0"))));
        let info = h.run("INFO");
        assert!(info.contains("evicted_scripts:500\r") && info.contains("cached_scripts:9501\r"), "{info}");
    }

    #[test]
    fn large_scripts_leave_the_cache_sooner() {
        let mut h = Harness::new();
        (0..=1000).for_each(|n| drop(h.run(&format!("EVAL 'return {n} --{}' 0", "x".repeat(5000)))));
        let info = h.run("INFO");
        assert!(info.contains("evicted_scripts:500\r") && info.contains("cached_scripts:501\r"), "{info}");
    }

    #[test]
    fn counters_follow_the_commands() {
        let mut h = Harness::new();
        h.run("SET k v");
        h.run("INCR k");
        h.run("GET k x");
        h.run("EXPIRE k 100");
        let info = h.run("INFO everything");
        for line in [
            "redis_version:7.2.4",
            "connected_clients:1",
            "role:master",
            "eventloop_cycles:4",
            "cmdstat_incr:calls=1,usec=0,usec_per_call=0.00,rejected_calls=0,failed_calls=1",
            "errorstat_ERR:count=2",
            "latency_percentiles_usec_set:p50=0.001,p99=0.001,p99.9=0.001",
            "db0:keys=1,expires=1,avg_ttl=0",
        ] {
            assert!(info.contains(&format!("{line}\r\n")), "{line} is not in {info}");
        }
        h.run("CONFIG SET latency-tracking-info-percentiles '0.0 100'");
        assert!(h.run("INFO latencystats").contains("_set:p0=0.001,p100=0.001\r\n"));
        h.run("CONFIG RESETSTAT");
        assert!(h.run("INFO errorstats").ends_with("# Errorstats\r\n\r\n"));
    }
}
