//! The metric of each field of INFO that is a single value.
//!
//! A field has redis_exporter's name where that has one, so that existing dashboards work. The exceptions are names with `sec` or
//! `ms`, which `promtool check metrics` refuses: those figures are `redoubt_…_seconds`.

use std::collections::HashMap;
use std::sync::LazyLock;

use super::metrics::Kind;

/// The way in which an INFO field appears in the metrics.
#[derive(Debug)]
pub(super) enum Place {
    /// The field's value, divided by `divisor`, is a metric.
    Number { metric: String, divisor: f64 },
    /// The field's value is a metric with the replica's master as labels.
    OfMaster(&'static str),
    /// The field's word is the label `state` of a metric that is 1.
    State(String),
    /// The field is no metric.
    LeftOut,
}

/// The place of a field, if it is listed here.
pub(super) fn place_of(field: &str) -> Option<&'static Place> {
    static PLACES: LazyLock<HashMap<&str, Place>> = LazyLock::new(|| places().collect());
    PLACES.get(field)
}

/// The type of a metric, which follows from its name.
pub(super) fn kind_of(metric: &str) -> Kind {
    match metric.strip_prefix("redis_") {
        Some(name) if MISNAMED.contains(&name) => Kind::Untyped,
        _ if metric.ends_with("_total") => Kind::Counter,
        _ => Kind::Gauge,
    }
}

/// All listed fields.
pub(super) fn places() -> impl Iterator<Item = (&'static str, Place)> {
    let numbers = |prefix: &'static str,
                   same: &'static [&'static str],
                   renamed: &'static [(&'static str, &'static str)]| {
        let names = same.iter().map(|field| (*field, *field)).chain(renamed.iter().copied());
        names.map(move |(field, name)| {
            (field, Place::Number { metric: format!("{prefix}_{name}"), divisor: 1.0 })
        })
    };
    numbers("redis", EXPORTER_SAME, EXPORTER_RENAMED)
        .chain(numbers("redoubt", OWN_SAME, OWN_RENAMED))
        .chain(
            IN_SECONDS
                .iter()
                .map(|&(field, metric, divisor)| (field, Place::Number { metric: metric.into(), divisor })),
        )
        .chain(OF_MASTER.iter().map(|&(field, metric)| (field, Place::OfMaster(metric))))
        .chain(STATES.iter().map(|&field| (field, Place::State(format!("redoubt_{field}")))))
        .chain(LEFT_OUT.iter().map(|&field| (field, Place::LeftOut)))
}

/// Fields whose metric is `redis_` and their name.
const EXPORTER_SAME: &[&str] = &[
    "uptime_in_seconds",
    "process_id",
    "io_threads_active",
    "hz",
    "configured_hz",
    "connected_clients",
    "blocked_clients",
    "tracking_clients",
    "clients_in_timeout_table",
    "pubsub_clients",
    "watching_clients",
    "total_watched_keys",
    "total_blocking_keys",
    "total_blocking_keys_on_nokey",
    "cluster_connections",
    "cluster_enabled",
    "allocator_frag_ratio",
    "allocator_frag_bytes",
    "allocator_rss_ratio",
    "allocator_rss_bytes",
    "number_of_cached_scripts",
    "number_of_functions",
    "number_of_libraries",
    "mem_fragmentation_ratio",
    "mem_fragmentation_bytes",
    "mem_clients_slaves",
    "mem_clients_normal",
    "lazyfree_pending_objects",
    "lazyfreed_objects",
    "active_defrag_running",
    "async_loading",
    "rdb_changes_since_last_save",
    "rdb_bgsave_in_progress",
    "rdb_last_bgsave_status",
    "aof_enabled",
    "aof_rewrite_in_progress",
    "aof_rewrite_scheduled",
    "aof_pending_rewrite",
    "aof_buffer_length",
    "aof_pending_bio_fsync",
    "aof_delayed_fsync",
    "aof_last_bgrewrite_status",
    "aof_last_write_status",
    "module_fork_in_progress",
    "module_fork_last_cow_size",
    "pubsub_channels",
    "pubsub_patterns",
    "pubsubshard_channels",
    "tracking_total_keys",
    "tracking_total_items",
    "tracking_total_prefixes",
    "instantaneous_eventloop_duration_usec",
    "unexpected_error_replies",
    "total_error_replies",
    "dump_payload_sanitizations",
    "total_reads_processed",
    "total_writes_processed",
    "io_threaded_reads_processed",
    "io_threaded_writes_processed",
    "connected_slaves",
    "repl_backlog_first_byte_offset",
    "master_repl_offset",
    "second_repl_offset",
    "slave_expires_tracked_keys",
    "slave_priority",
    "cluster_state",
    "cluster_slots_assigned",
    "cluster_slots_ok",
    "cluster_slots_pfail",
    "cluster_slots_fail",
    "cluster_known_nodes",
    "cluster_size",
    "cluster_current_epoch",
    "cluster_my_epoch",
    "sentinel_masters",
    "sentinel_tilt",
    "sentinel_running_scripts",
    "sentinel_scripts_queue_length",
    "sentinel_simulate_failure_flags",
];

/// Fields whose metric is `redis_` and another name.
const EXPORTER_RENAMED: &[(&str, &str)] = &[
    ("maxclients", "max_clients"),
    ("client_recent_max_input_buffer", "client_recent_max_input_buffer_bytes"),
    ("client_recent_max_output_buffer", "client_recent_max_output_buffer_bytes"),
    ("allocator_active", "allocator_active_bytes"),
    ("allocator_allocated", "allocator_allocated_bytes"),
    ("allocator_muzzy", "allocator_muzzy_bytes"),
    ("allocator_resident", "allocator_resident_bytes"),
    ("total_system_memory", "total_system_memory_bytes"),
    ("used_memory", "memory_used_bytes"),
    ("used_memory_rss", "memory_used_rss_bytes"),
    ("used_memory_peak", "memory_used_peak_bytes"),
    ("used_memory_lua", "memory_used_lua_bytes"),
    ("used_memory_vm_eval", "memory_used_vm_eval_bytes"),
    ("used_memory_scripts_eval", "memory_used_scripts_eval_bytes"),
    ("used_memory_overhead", "memory_used_overhead_bytes"),
    ("used_memory_startup", "memory_used_startup_bytes"),
    ("used_memory_dataset", "memory_used_dataset_bytes"),
    ("used_memory_vm_functions", "memory_used_vm_functions_bytes"),
    ("used_memory_scripts", "memory_used_scripts_bytes"),
    ("used_memory_functions", "memory_used_functions_bytes"),
    ("used_memory_vm_total", "memory_used_vm_total"),
    ("maxmemory", "memory_max_bytes"),
    ("mem_cluster_links", "mem_cluster_links_bytes"),
    ("mem_aof_buffer", "mem_aof_buffer_bytes"),
    ("mem_replication_backlog", "mem_replication_backlog_bytes"),
    ("mem_not_counted_for_evict", "mem_not_counted_for_eviction_bytes"),
    ("mem_total_replication_buffers", "mem_total_replication_buffers_bytes"),
    ("mem_overhead_db_hashtable_rehashing", "mem_overhead_db_hashtable_rehashing_bytes"),
    ("loading", "loading_dump_file"),
    ("rdb_last_save_time", "rdb_last_save_timestamp_seconds"),
    ("rdb_saves", "rdb_saves_total"),
    ("rdb_last_cow_size", "rdb_last_cow_size_bytes"),
    ("rdb_last_load_keys_expired", "rdb_last_load_expired_keys"),
    ("rdb_last_load_keys_loaded", "rdb_last_load_loaded_keys"),
    ("aof_last_cow_size", "aof_last_cow_size_bytes"),
    ("aof_current_size", "aof_current_size_bytes"),
    ("aof_base_size", "aof_base_size_bytes"),
    ("total_connections_received", "connections_received_total"),
    ("total_commands_processed", "commands_processed_total"),
    ("rejected_connections", "rejected_connections_total"),
    ("total_net_input_bytes", "net_input_bytes_total"),
    ("total_net_output_bytes", "net_output_bytes_total"),
    ("total_net_repl_input_bytes", "net_repl_input_bytes_total"),
    ("total_net_repl_output_bytes", "net_repl_output_bytes_total"),
    ("sync_full", "replica_resyncs_full"),
    ("sync_partial_ok", "replica_partial_resync_accepted"),
    ("sync_partial_err", "replica_partial_resync_denied"),
    ("expired_keys", "expired_keys_total"),
    ("expired_subkeys", "expired_subkeys_total"),
    ("expired_stale_perc", "expired_stale_percentage"),
    ("expired_time_cap_reached_count", "expired_time_cap_reached_total"),
    ("evicted_keys", "evicted_keys_total"),
    ("evicted_clients", "evicted_clients_total"),
    ("evicted_scripts", "evicted_scripts_total"),
    ("keyspace_hits", "keyspace_hits_total"),
    ("keyspace_misses", "keyspace_misses_total"),
    ("migrate_cached_sockets", "migrate_cached_sockets_total"),
    ("active_defrag_hits", "defrag_hits"),
    ("active_defrag_misses", "defrag_misses"),
    ("active_defrag_key_hits", "defrag_key_hits"),
    ("active_defrag_key_misses", "defrag_key_misses"),
    ("client_query_buffer_limit_disconnections", "client_query_buffer_limit_disconnections_total"),
    ("client_output_buffer_limit_disconnections", "client_output_buffer_limit_disconnections_total"),
    ("reply_buffer_shrinks", "reply_buffer_shrinks_total"),
    ("reply_buffer_expands", "reply_buffer_expands_total"),
    ("acl_access_denied_auth", "acl_access_denied_auth_total"),
    ("acl_access_denied_cmd", "acl_access_denied_cmd_total"),
    ("acl_access_denied_key", "acl_access_denied_key_total"),
    ("acl_access_denied_channel", "acl_access_denied_channel_total"),
    ("eventloop_cycles", "eventloop_cycles_total"),
    ("eventloop_duration_sum", "eventloop_duration_sum_usec_total"),
    ("eventloop_duration_cmd_sum", "eventloop_duration_cmd_sum_usec_total"),
    ("repl_backlog_size", "replication_backlog_bytes"),
    ("repl_backlog_active", "repl_backlog_is_active"),
    ("repl_backlog_histlen", "repl_backlog_history_bytes"),
    ("used_cpu_sys", "cpu_sys_seconds_total"),
    ("used_cpu_user", "cpu_user_seconds_total"),
    ("used_cpu_sys_main_thread", "cpu_sys_main_thread_seconds_total"),
    ("used_cpu_user_main_thread", "cpu_user_main_thread_seconds_total"),
    ("used_active_time_main_thread", "active_time_main_thread_seconds_total"),
    ("used_cpu_sys_children", "cpu_sys_children_seconds_total"),
    ("used_cpu_user_children", "cpu_user_children_seconds_total"),
    ("cluster_stats_messages_sent", "cluster_messages_sent_total"),
    ("cluster_stats_messages_received", "cluster_messages_received_total"),
];

/// redis_exporter's counters without `_total`, and its gauges with it.
const MISNAMED: &[&str] = &[
    "unexpected_error_replies",
    "total_error_replies",
    "dump_payload_sanitizations",
    "total_reads_processed",
    "total_writes_processed",
    "io_threaded_reads_processed",
    "io_threaded_writes_processed",
    "memory_used_vm_total",
    "migrate_cached_sockets_total",
];

/// Fields whose metric is `redoubt_` and their name.
const OWN_SAME: &[&str] = &[
    "tls_connections",
    "plain_connections",
    "tls_last_reload_status",
    "rss_overhead_ratio",
    "rss_overhead_bytes",
    "current_save_keys_processed",
    "aof_rewrites_consecutive_failures",
    "aside_in_progress",
    "aside_last_status",
    "aside_files",
    "damaged_files",
    "archive_lag_seconds",
    "archive_silent_seconds",
    "archive_failing",
    "loading_total_bytes",
    "loading_loaded_bytes",
    "loading_eta_seconds",
    "master_link_down_since_seconds",
    "master_sync_total_bytes",
    "master_sync_read_bytes",
    "master_sync_last_io_seconds_ago",
    "master_forgot",
    "master_restored",
    "master_failed_commands",
    "slave_read_repl_offset",
    "replica_announced",
    "replica_may_differ",
    "replica_keys_differ",
    "min_slaves_good_slaves",
    "proxy_sessions",
    "proxy_sessions_bytes",
    "insync_epoch",
    "insync_promised",
    "insync_replicas",
    "insync_zones",
    "insync_unacknowledged_bytes",
    "standby_lag_seconds",
    "sentinel_tilt_since_seconds",
];

/// Fields whose metric is `redoubt_` and another name.
const OWN_RENAMED: &[(&str, &str)] = &[
    ("current_save_keys_total", "current_save_keys"),
    ("rdb_last_bgsave_time_sec", "rdb_last_bgsave_duration_seconds"),
    ("rdb_current_bgsave_time_sec", "rdb_current_bgsave_duration_seconds"),
    ("aof_last_rewrite_time_sec", "aof_last_rewrite_duration_seconds"),
    ("aof_current_rewrite_time_sec", "aof_current_rewrite_duration_seconds"),
    ("aof_rewrites", "aof_rewrites_total"),
    ("log_dropped_lines", "log_dropped_lines_total"),
    ("aside_time", "aside_timestamp_seconds"),
    ("damage_last_time", "damage_last_timestamp_seconds"),
    ("backup_last_time", "backup_last_timestamp_seconds"),
    ("backup_max_age", "backup_max_age_seconds"),
    ("archive_reach_time", "archive_reach_timestamp_seconds"),
    ("archive_gap_time", "archive_gap_timestamp_seconds"),
    ("aside_size", "aside_size_bytes"),
    ("loading_start_time", "loading_start_timestamp_seconds"),
    ("loading_rdb_used_mem", "loading_rdb_used_mem_bytes"),
    ("acl_access_denied_tls_cert", "acl_access_denied_tls_cert_total"),
    ("replica_full_sync_buffer_size", "replica_full_sync_buffer_size_bytes"),
    ("total_cluster_links_buffer_limit_exceeded", "cluster_links_buffer_limit_exceeded_total"),
];

/// Times, each with its metric and the number of its units in a second.
const IN_SECONDS: &[(&str, &str, f64)] = &[
    ("latest_fork_usec", "redis_latest_fork_seconds", 1e6),
    ("paused_timeout_milliseconds", "redoubt_paused_timeout_seconds", 1e3),
    ("shutdown_in_milliseconds", "redoubt_shutdown_in_seconds", 1e3),
    ("expire_cycle_cpu_milliseconds", "redoubt_expire_cycle_cpu_seconds_total", 1e3),
    ("total_eviction_exceeded_time", "redoubt_eviction_exceeded_seconds_total", 1e3),
    ("current_eviction_exceeded_time", "redoubt_current_eviction_exceeded_seconds", 1e3),
    ("repl_write_delay_ms", "redoubt_repl_write_delay_seconds", 1e3),
];

/// A replica's fields about its link.
const OF_MASTER: &[(&str, &str)] = &[
    ("master_link_status", "redis_master_link_up"),
    ("master_last_io_seconds_ago", "redis_master_last_io_seconds_ago"),
    ("master_sync_in_progress", "redis_master_sync_in_progress"),
    ("slave_repl_offset", "redis_slave_repl_offset"),
];

/// Fields that are one of a few words.
const STATES: &[&str] = &[
    "paused_reason",
    "paused_actions",
    "master_failover_state",
    "master_rejoin_guard",
    "master_sync_held",
    "master_handover",
    "insync_state",
    "insync_restore",
    "insync_reboot",
    "insync_ask",
    "insync_auto",
    "insync_join",
    "insync_files",
    "insync_sessions",
    "sentinel_state_save_status",
];

/// Fields that are no metrics.
const LEFT_OUT: &[&str] = &[
    // Texts, and what other metrics have as labels.
    "redoubt_version",
    "redis_git_sha1",
    "redis_git_dirty",
    "arch_bits",
    "monotonic_clock",
    "multiplexing_api",
    "process_supervised",
    "executable",
    "config_file",
    "config_reloads",
    "config_reload_error",
    "config_differs",
    "config_awaits_restart",
    "config_awaits_master",
    "config_refused",
    "availability_zone",
    "mem_allocator",
    "aside_file",
    "archive_error",
    "set_raised",
    "tls_server_cert_serial",
    "tls_client_cert_serial",
    "tls_ca_cert_serial",
    "master_host",
    "master_port",
    "slave_read_only",
    "master_replid2",
    "insync_blank",
    "insync_cache",
    "insync_copy",
    "insync_set",
    "insync_wanted",
    "insync_wanted_settings",
    "insync_settings",
    "master_handover_to",
    "insync_site",
    "insync_serving_site",
    "master_data_time_ms",
    "master_moving_slots",
    // Clocks, and the rates and shares that Prometheus computes from other metrics.
    "server_time_usec",
    "lru_clock",
    "uptime_in_days",
    "used_memory_peak_perc",
    "used_memory_dataset_perc",
    "current_fork_perc",
    "loading_loaded_perc",
    "master_sync_perc",
    "master_sync_left_bytes",
    "instantaneous_ops_per_sec",
    "instantaneous_input_kbps",
    "instantaneous_output_kbps",
    "instantaneous_input_repl_kbps",
    "instantaneous_output_repl_kbps",
    "instantaneous_eventloop_cycles_per_sec",
    // Work that no program of the suite does, and for which redis_exporter has no metric.
    "current_cow_peak",
    "current_cow_size",
    "current_cow_size_age",
    "total_forks",
    "total_active_defrag_time",
    "current_active_defrag_time",
];
