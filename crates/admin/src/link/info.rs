//! INFO and CLUSTER INFO as a struct. No other file reads them by a field's name, so a misspelt one does not compile.
//!
//! Each field has the name that servers give it. Redis, Valkey and older releases lack some, and a reply may have only
//! some sections. A field that is absent or unreadable has its type's default, so it is an `Option` if that matters.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

pub use redoubt_insync::State;
use redoubt_insync::{Sickness, Status};

use super::Address;

/// Clocks count as different from this distance on. Each key with an expiry time lives that much longer or shorter.
pub const CLOCK_TOLERANCE_MS: i64 = 10_000;

/// Declares a struct whose fields are read by their own names. The fields after `else` are filled in another way.
macro_rules! record {
    ($(#[$about:meta])* $record:ident { $($kind:ty: $($field:ident),+;)+ } $(else { $($other:tt)+ })?) => {
        $(#[$about])*
        #[derive(Clone, Debug, Default)]
        pub struct $record { $($(pub $field: $kind,)+)+ $($($other)+)? }

        impl $record {
            fn set(&mut self, name: &str, text: &str) {
                match name {
                    $($(stringify!($field) => self.$field = Field::read(text).unwrap_or_default(),)+)+
                    _ => {}
                }
            }
        }
    };
}

record! {
    /// A reply of INFO or CLUSTER INFO.
    #[allow(non_snake_case)]
    Info {
        // The program and its clients.
        String: run_id, redis_mode, redis_version, valkey_version, redoubt_version, redis_git_sha1, paused_actions;
        Option<u64>: server_time_usec, uptime_in_seconds, total_commands_processed;
        Option<u64>: connected_clients, maxclients, pubsub_channels;
        u64: slowest_reader_id, slowest_reader_unread_bytes;
        String: slowest_reader_addr;
        Option<i64>: shutdown_in_milliseconds;
        Option<Sickness>: sickness;
        String: errorstat_READONLY, availability_zone;
        // Its configuration. The last four list settings, with commas between them.
        Option<u64>: config_reloads;
        String: config_file, config_reload_error;
        String: config_refused, config_awaits_restart, config_awaits_master, config_differs;
        // Its certificates.
        String: tls_server_cert_serial, tls_client_cert_serial, tls_ca_cert_serial;
        i64: tls_server_cert_expires_in_seconds, tls_client_cert_expires_in_seconds, tls_ca_cert_expires_in_seconds;
        Health: tls_last_reload_status;
        // Memory.
        Option<u64>: used_memory, maxmemory;
        u64: used_memory_startup, used_memory_dataset, total_system_memory, mem_not_counted_for_evict;
        u64: evicted_keys, current_eviction_exceeded_time, lazyfree_pending_objects, number_of_libraries;
        u64: number_of_cached_scripts;
        Option<u64>: blessed_keys;
        String: maxmemory_policy;
        // Files. Each node that keeps notes has `backup_last_time`.
        bool: loading, aof_enabled, aof_rewrite_in_progress, rdb_bgsave_in_progress;
        Health: aof_last_write_status, aof_last_bgrewrite_status, rdb_last_bgsave_status;
        u64: aof_current_size, loading_loaded_bytes, current_save_keys_processed;
        Option<u64>: rdb_last_load_keys_loaded, backup_last_time;
        u32: backup_max_age;
        String: aside_file, vip_moved;
        bool: aside_in_progress;
        Health: aside_last_status;
        u64: aside_files, damaged_files, damage_last_time;
        // The archive. Each master that expects an archiver has the first.
        Option<u64>: archive_lag_seconds;
        u64: archive_silent_seconds, archive_reach_time, archive_gap_time;
        String: archive_error;
        // Replication, as a master.
        Option<Role>: role;
        String: master_replid, master_replid2, master_failover_state, master_rejoin_guard;
        Option<u64>: master_repl_offset, repl_backlog_first_byte_offset, connected_slaves, min_slaves_good_slaves;
        Option<i64>: second_repl_offset;
        u64: repl_backlog_size, repl_backlog_histlen, sync_full;
        bool: repl_backlog_active;
        // Replication, as a replica. One that has never reached its master has no `master_link_down_since_seconds`.
        String: master_host, master_sync_held;
        u16: master_port;
        Health: master_link_status;
        Option<u64>: master_link_down_since_seconds, master_last_io_seconds_ago, slave_repl_offset, slave_priority;
        u64: master_sync_read_bytes, master_failed_commands;
        bool: master_sync_in_progress, replica_may_differ, replica_keys_differ;
        Option<bool>: replica_announced;
        // The in-sync set.
        Option<State>: insync_state;
        String: insync_copy, insync_set, insync_wanted, insync_auto;
        Option<u64>: insync_replicas, insync_zones;
        u64: insync_epoch;
        bool: insync_cache;
        Option<u64>: master_data_time_ms;
        u64: master_moving_slots;
        Option<Raise>: set_raised;
        // Clusters and Sentinels.
        bool: cluster_enabled, sentinel_tilt;
        Health: cluster_state, sentinel_state_save_status;
        Option<u64>: sentinel_masters;
    } else {
        /// The replicas of a master.
        pub replicas: Vec<Replica>,
        /// The databases that hold keys.
        pub databases: BTreeMap<u32, Database>,
        /// Whether the reply has the section of the databases, which a proxy may leave out.
        pub has_keyspace: bool,
        /// How often each command has run, by its name in lower case.
        pub calls: BTreeMap<String, u64>,
        /// The node's part in the in-sync set, as Sentinels read it.
        pub insync: Option<Status>,
    }
}

record! {
    /// A replica as its master lists it. A tool that follows the master has the port 0, and `lag` is in seconds.
    Replica { String: ip, state; u16: port; u64: offset, lag; }
}

record! {
    /// The keys of a database. Redis counts values with elements that expire in `subexpiry`, and Valkey in the last figure.
    Database { Option<u64>: keys, expires, subexpiry, keys_with_volatile_items; }
}

record! {
    /// The note that a switchover has changed the size of the in-sync set.
    Raise { u32: from, to; u64: time_ms; }
}

/// The role that a node says it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Master,
    Replica,
}

/// The state of a link, or the outcome of the last attempt at something.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Health {
    #[default]
    Unreported,
    Good,
    Bad,
}

impl Info {
    /// Whether the server has BLESS, and sets with members that expire. Redis and Redoubt each got both in one release, whose
    /// INFO counts the blessed keys.
    pub fn has_bless_and_member_expiry(&self) -> bool {
        self.blessed_keys.is_some()
    }

    /// Whether the node has a limit on its memory, and a policy that evicts keys to keep it.
    pub fn may_evict(&self) -> bool {
        self.maxmemory.is_some_and(|bytes| bytes > 0)
            && !["", "noeviction"].contains(&&*self.maxmemory_policy)
    }

    pub fn parse(text: &str) -> Info {
        let mut info = Info::default();
        info.read(text);
        info
    }

    /// Takes the fields of these lines, and keeps all others.
    pub fn read(&mut self, text: &str) {
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        for (name, value) in fields.filter(|(_, value)| !value.is_empty()) {
            let number_after = |prefix| name.strip_prefix(prefix)?.parse::<u32>().ok();
            if let Some(db) = number_after("db") {
                self.databases.insert(db, from_parts(value, Database::set));
            } else if number_after("slave").is_some() {
                self.replicas.push(from_parts(value, Replica::set));
            } else if let Some(command) = name.strip_prefix("cmdstat_") {
                let calls = value.split(',').find_map(|part| part.strip_prefix("calls=")?.parse().ok());
                self.calls.insert(command.into(), calls.unwrap_or(0));
            } else {
                self.set(name, value);
            }
        }
        self.has_keyspace |= text.contains("# Keyspace");
        self.insync = Status::parse(text).or(self.insync.take());
    }

    pub fn is_master(&self) -> bool {
        self.role == Some(Role::Master)
    }

    /// The master that a replica has been told to follow.
    pub fn master(&self) -> Option<Address> {
        Address::of(&self.master_host, self.master_port)
    }

    /// Whether a replica's link to its master is up.
    pub fn is_linked(&self) -> bool {
        self.master_link_status == Health::Good
    }

    /// Whether the node knows of an in-sync set, or asks for one.
    pub fn wants_set(&self) -> bool {
        !matches!(self.insync_state, None | Some(State::Off)) || !self.insync_wanted.is_empty()
    }

    /// Whether the node has `target-sync-replicas auto`, and is no cache.
    pub fn takes_automatic_set(&self) -> bool {
        !self.insync_auto.is_empty()
    }

    /// Whether a master refuses commands about keys until it hears from its in-sync set or its voters.
    pub fn awaits_set(&self) -> bool {
        matches!(self.insync_state, Some(State::Waiting | State::Stalled))
    }

    /// How far the server's clock is certainly ahead of this machine's, in milliseconds, or behind it if negative. The
    /// reply has just arrived, and was asked for at `asked_at`.
    pub fn clock_ahead_ms(&self, asked_at: SystemTime) -> Option<i64> {
        let ms = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
        let theirs = i64::try_from(self.server_time_usec? / 1000).ok()?;
        Some(theirs - theirs.min(ms(SystemTime::now())).max(ms(asked_at)))
    }

    /// The sum of one figure over all databases.
    pub fn total(&self, figure: fn(&Database) -> Option<u64>) -> u64 {
        self.databases.values().filter_map(figure).fold(0, u64::saturating_add)
    }
}

impl Replica {
    pub fn address(&self) -> Option<Address> {
        Address::of(&self.ip, self.port)
    }
}

/// The major and the minor number of a version.
pub fn release(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

/// Reads a value of the form `name=value,name=value`.
fn from_parts<T: Default>(text: &str, set: fn(&mut T, &str, &str)) -> T {
    let mut record = T::default();
    for (name, value) in text.split(',').filter_map(|part| part.split_once('=')) {
        set(&mut record, name, value);
    }
    record
}

/// A type that a field's text can be read as.
trait Field: Sized {
    fn read(text: &str) -> Option<Self>;
}

macro_rules! readers {
    ($text:ident: $($($kind:ty),+ => $read:expr;)+) => {
        $($(impl Field for $kind { fn read($text: &str) -> Option<Self> { $read } })+)+
    };
}

readers! { text:
    String, u16, u32, u64, i64 => text.parse().ok();
    bool => Some(text == "1");
    Health => Some(if matches!(text, "ok" | "up") { Health::Good } else { Health::Bad });
    Role => Some(if text == "master" { Role::Master } else { Role::Replica });
    Raise => Some(from_parts(text, Raise::set));
    Sickness => Some(Sickness::parse(text));
    State => [State::Off, State::Following, State::Waiting, State::Serving, State::Stalled]
        .into_iter()
        .find(|state| state.name() == text);
}

impl<T: Field> Field for Option<T> {
    fn read(text: &str) -> Option<Self> {
        Some(T::read(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_of_keys_that_overflow_do_not_wrap() {
        let info = Info::parse(&format!("db0:keys={}\r\ndb1:keys=1\r\n", u64::MAX));
        assert_eq!(info.total(|db| db.keys), u64::MAX);
    }

    #[test]
    fn a_field_that_is_absent_or_empty_is_neither_zero_nor_bad() {
        let info =
            Info::parse("slave_priority:0\r\nsickness:\r\ncluster_state:\r\ndb0_distrib:1=2\r\nmaxmemory:x");
        assert_eq!((info.slave_priority, info.connected_slaves, info.maxmemory), (Some(0), None, None));
        assert_eq!((info.role, info.sickness, info.cluster_state), (None, None, Health::Unreported));
        assert!(info.databases.is_empty() && !info.wants_set());
    }
}
