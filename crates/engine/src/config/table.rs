//! The directives that this version acts on, one row each.
//!
//! A row is written once and gives everything: the field of [`Config`] with its documentation and
//! default, and the entry of [`LIVE`] from which files are read, `CONFIG GET`, `SET` and `REWRITE`
//! answered, and help is printed. To add a directive, add a row; to change a rule, change its row.
//! Names, defaults and ranges are those of Redis 7.2, except for the rows that say "Redoubt's own".
//! Those are listed in `docs/configuration.md` with their comments as they stand here; a test keeps the two in step.

use std::net::IpAddr;
use std::path::PathBuf;

use redoubt_cluster::Endpoints;
use redoubt_insync::Site;
use redoubt_wire::secret::Secret;
use redoubt_wire::service::Supervision;

use super::choices::*;
use super::cluster::Announced;
use super::codec::*;
use super::insync::SiteName;
use super::newer::{RdbVersion, Release, SyslogFacility, Zone};
use super::row::{Bound, Row, Rules, Standing};
use super::seeds::Seeds;
use super::special::*;

const INT_MAX: i128 = i32::MAX as i128;
const LONG_MAX: i128 = i64::MAX as i128;
const MIB: u64 = 1 << 20;
/// Files may have 0 or 100, which versions without defragmentation accepted.
const DEFRAG_PERCENT: Clamped =
    Clamped { accepted: Range { min: 0, max: 100 }, kept: Range { min: 1, max: 99 } };

const fn int(min: i128, max: i128) -> Integer {
    Integer(Range { min, max })
}

const fn mem(min: i128, max: i128) -> Memory {
    Memory(Range { min, max })
}

const fn first(names: &[&'static str]) -> Option<&'static str> {
    match names {
        [name, ..] => Some(name),
        [] => None,
    }
}

macro_rules! directives {
    ($(
        $(#[doc = $doc:literal])+
        $name:literal $(| $alias:literal)? $([$($rule:ident)+])? $field:ident: $type:ty = $default:expr, $codec:expr;
    )+) => {
        /// The node's configuration, one field per directive of the same name.
        #[derive(Clone, Debug, PartialEq)]
        pub struct Config {
            $($(#[doc = $doc])+ pub $field: $type,)+
        }

        impl Default for Config {
            fn default() -> Self {
                Config { $($field: $default,)+ }
            }
        }

        /// The rows of the directives that stand for a field of [`Config`].
        pub(super) static LIVE: &[Row] = &[$(
            Row {
                name: $name,
                alias: first(&[$($alias)?]),
                rules: Rules::NONE$($(.with(Rules::$rule))+)?,
                doc: concat!($($doc),+),
                standing: Standing::Live(&Bound::<$type, _> {
                    field: |config| &config.$field,
                    field_mut: |config| &mut config.$field,
                    codec: $codec,
                }),
            },
        )+];
    };
}

directives! {
    // Network.

    /// TCP port to listen on; 0 listens on none.
    "port" port: u16 = 6379, int(0, 65535);
    /// Addresses to listen on, up to 16: a leading `-` marks one that may be missing and is served from when it comes, `*` is every IPv4 address and `::*` every IPv6 one.
    "bind" [MULTI_ARG] bind: Vec<String> = vec!["*".into(), "-::*".into()], Addresses { max: 16 };
    /// Address that connections to the master come from; empty for the one that the system's routes give.
    "bind-source-addr" bind_source_addr: Option<IpAddr> = None, SourceAddress;
    /// Refuses clients from other hosts while the default user has no password.
    "protected-mode" protected_mode: bool = true, YesNo;
    /// Path of a Unix socket to listen on besides; empty for none.
    "unixsocket" [IMMUTABLE] unixsocket: Option<PathBuf> = None, Text;
    /// Permission bits of the Unix socket in octal; 0 leaves them to the umask.
    "unixsocketperm" [IMMUTABLE] unixsocketperm: u32 = 0, Octal { max: 0o777 };
    /// Group that owns the Unix socket; empty for that of the process.
    "unixsocketgroup" [IMMUTABLE] unixsocketgroup: String = String::new(), Text;
    /// Connections that the kernel may hold before they are accepted.
    "tcp-backlog" [IMMUTABLE] tcp_backlog: u32 = 511, int(0, INT_MAX);
    /// Seconds after which an idle client is closed; 0 never closes it.
    "timeout" timeout_secs: u32 = 0, int(0, INT_MAX);
    /// Seconds of silence after which the kernel probes a client's host; 0 never probes.
    "tcp-keepalive" tcp_keepalive_secs: u32 = 300, int(0, INT_MAX);
    /// Most clients connected at a time; a further one is refused.
    "maxclients" maxclients: u32 = 10000, int(1, u32::MAX as i128);
    /// Extra connections beyond `maxclients`, reserved for Sentinels, replicas, agents and administrators. Redoubt's own.
    "maxclients-reserved" maxclients_reserved: u32 = 16, int(0, 1024);
    /// Seconds within which a client must log in, if a login is required; 0 for no limit. Redoubt's own.
    "unauthenticated-timeout" unauthenticated_timeout_secs: u32 = 60, int(0, INT_MAX);
    /// Largest bulk argument that a client may send, in bytes.
    "proto-max-bulk-len" proto_max_bulk_len: u64 = 512 * MIB, mem(MIB as i128, LONG_MAX);
    /// Largest unparsed input of one client, in bytes; beyond it the client is closed.
    "client-query-buffer-limit" client_query_buffer_limit: u64 = 1024 * MIB, mem(MIB as i128, LONG_MAX);
    /// Unsent output a client may hold, by class: hard bytes, soft bytes, seconds above soft.
    "client-output-buffer-limit" [MULTI_ARG] client_output_buffer_limit: OutputLimits = OutputLimits::default(), ClassLimits;

    // TLS.

    /// TCP port to listen on with TLS; 0 listens on none. If it equals `port`, that port and the cluster bus take both kinds.
    "tls-port" tls_port: u16 = 0, int(0, 65535);
    /// A replica connects to its master with TLS.
    "tls-replication" tls_replication: bool = false, YesNo;
    /// The cluster bus, MIGRATE and slot migrations use TLS.
    "tls-cluster" tls_cluster: bool = false, YesNo;
    /// PEM file with the node's certificate, followed by its intermediate authorities.
    "tls-cert-file" tls_cert_file: Option<PathBuf> = None, Text;
    /// PEM file with the key of `tls-cert-file`.
    "tls-key-file" tls_key_file: Option<PathBuf> = None, Text;
    /// Passphrase of `tls-key-file`.
    "tls-key-file-pass" [SENSITIVE] tls_key_file_pass: Option<Secret> = None, Text;
    /// PEM file with another certificate for outgoing links.
    "tls-client-cert-file" tls_client_cert_file: Option<PathBuf> = None, Text;
    /// PEM file with the key of `tls-client-cert-file`.
    "tls-client-key-file" tls_client_key_file: Option<PathBuf> = None, Text;
    /// Passphrase of `tls-client-key-file`.
    "tls-client-key-file-pass" [SENSITIVE] tls_client_key_file_pass: Option<Secret> = None, Text;
    /// PEM file with the trusted authorities.
    "tls-ca-cert-file" tls_ca_cert_file: Option<PathBuf> = None, Text;
    /// Folder with PEM files of trusted authorities.
    "tls-ca-cert-dir" tls_ca_cert_dir: Option<PathBuf> = None, Text;
    /// Whether a client needs a certificate: no, yes, optional.
    "tls-auth-clients" tls_auth_clients: TlsAuthClients = TlsAuthClients::Yes, OneOf;
    /// The part of a client's certificate that names its user: CN, URI, off.
    "tls-auth-clients-user" tls_auth_clients_user: TlsClientUser = TlsClientUser::Off, OneOf;
    /// Names, separated by spaces, of which another node's certificate needs one; empty for any.
    "tls-expected-peer-name" tls_expected_peer_name: String = String::new(), Text;
    /// Versions of TLS, separated by spaces; empty for TLSv1.2 and TLSv1.3.
    "tls-protocols" tls_protocols: String = String::new(), Text;
    /// Ciphers of TLS 1.2, in OpenSSL's notation; empty for all.
    "tls-ciphers" tls_ciphers: String = String::new(), Text;
    /// Ciphers of TLS 1.3, separated by colons; empty for all.
    "tls-ciphersuites" tls_ciphersuites: String = String::new(), Text;
    /// The node's order of ciphers decides, and not the client's.
    "tls-prefer-server-ciphers" tls_prefer_server_ciphers: bool = false, YesNo;
    /// Clients may resume their TLS sessions.
    "tls-session-caching" tls_session_caching: bool = true, YesNo;
    /// Most sessions kept for clients that take no tickets; 0 for no limit.
    "tls-session-cache-size" tls_session_cache_size: u32 = 20480, int(0, INT_MAX);
    /// Seconds for which a session can be resumed.
    "tls-session-cache-timeout" tls_session_cache_timeout_secs: u32 = 300, int(0, INT_MAX);
    /// Seconds between two checks whether the files of TLS have changed; 0 never checks.
    "tls-auto-reload-interval" tls_auto_reload_interval_secs: u32 = 1, int(0, INT_MAX);

    // HTTP.

    /// TCP port for metrics and health checks over HTTP; 0 listens on none. Redoubt's own.
    "http-port" http_port: u16 = 0, int(0, 65535);
    /// Addresses on which `http-port` listens, in the syntax of `bind`. If empty, `bind` applies. Redoubt's own.
    "http-bind" [MULTI_ARG] http_bind: Vec<String> = Vec::new(), Addresses { max: 16 };
    /// Makes `http-port` accept only TLS, using the node's certificate and `tls-auth-clients` setting. Redoubt's own.
    "http-tls" http_tls: bool = false, YesNo;

    // Process.

    /// Threads that serve clients.
    "io-threads" [IMMUTABLE] io_threads: u32 = 1, int(1, 128);
    /// Turns of background work a second, kept within 1 and 500.
    "hz" hz: u32 = 10, Clamped { accepted: Range { min: 0, max: INT_MAX }, kept: Range { min: 1, max: 500 } };
    /// Number of databases that SELECT chooses from.
    "databases" [IMMUTABLE] databases: u32 = 16, int(1, INT_MAX);
    /// Goes on in the background after start.
    "daemonize" [IMMUTABLE] daemonize: bool = false, YesNo;
    /// File that holds the process id while the node runs; empty for none.
    "pidfile" [IMMUTABLE] pidfile: Option<PathBuf> = None, Text;
    /// Folder that survives a restart of the node but not a reboot, such as one under /run. It lets a killed node prove that its append-only file is complete, and so stay in the in-sync set. Without this directive the node uses a folder of its user under /dev/shm. Redoubt's own.
    "runtime-dir" [IMMUTABLE] runtime_dir: Option<PathBuf> = None, Text;
    /// With `yes`, the node reloads its configuration file on SIGHUP and never writes that file. The node saves its role and run-time changes in `dir`. Redoubt's own.
    "config-read-only" [IMMUTABLE] config_read_only: bool = false, YesNo;
    /// Name under which a copy of a deployment's data folders becomes a deployment of its own. Each name acts once, and not at the address where the folders were last used. Sentinels take it too. Redoubt's own.
    "start-apart" [IMMUTABLE] start_apart: String = String::new(), Text;
    /// Keeps transparent huge pages away from this process. With them it holds some megabytes more, but ends much sooner
    /// when it is killed.
    "disable-thp" [IMMUTABLE] disable_thp: bool = true, YesNo;
    /// Who supervises the process and is told when it is ready: upstart, systemd, auto, no.
    "supervised" [IMMUTABLE] supervised: Supervision = Supervision::No, OneOf;
    /// Least level of log lines: debug, verbose, notice, warning, nothing.
    "loglevel" loglevel: LogLevel = LogLevel::Notice, OneOf;
    /// File to log to; empty for standard output.
    "logfile" [IMMUTABLE] logfile: PathBuf = PathBuf::new(), Text;
    /// Sends the log to the system's logger as well.
    "syslog-enabled" [IMMUTABLE] syslog_enabled: bool = false, YesNo;
    /// Name under which the system's logger gets the log.
    "syslog-ident" [IMMUTABLE] syslog_ident: String = "redis".into(), Text;
    /// Facility under which the system's logger gets the log: user, or local0 to local7.
    "syslog-facility" [IMMUTABLE] syslog_facility: String = "local0".into(), SyslogFacility;
    /// Zone of this node, which INFO and HELLO tell clients that prefer replicas near them, as in Valkey. In-sync sets and voters spread over zones. Empty for none.
    "availability-zone" availability_zone: String = String::new(), Zone;
    /// Redis version that INFO and HELLO report. Client libraries use it to choose their commands. From 8.6 on, XINFO STREAM also has all fields of that version. Redoubt's own.
    "reported-redis-version" reported_redis_version: String = redoubt_wire::REDIS_VERSION.into(), Release;
    /// Whether a signal that ends the process leaves a line in the log.
    "crash-log-enabled" crash_log_enabled: bool = true, YesNo;
    /// Format of log lines: `redis`, or `json` for one object per line. Redoubt's own.
    "log-format" log_format: LogFormat = LogFormat::Redis, OneOf;
    /// Seconds that a shutdown waits for replicas that lack writes; 0 does not wait.
    "shutdown-timeout" shutdown_timeout_secs: u32 = 10, int(0, INT_MAX);
    /// How SIGINT shuts down: default, or of save, nosave, now, force, failover.
    "shutdown-on-sigint" [MULTI_ARG] shutdown_on_sigint: ShutdownOptions = ShutdownOptions::default(), ShutdownWords;
    /// How SIGTERM shuts down: default, or of save, nosave, now, force, failover.
    "shutdown-on-sigterm" [MULTI_ARG] shutdown_on_sigterm: ShutdownOptions = ShutdownOptions::default(), ShutdownWords;

    // Access.

    /// Password that clients must give; empty for none.
    "requirepass" [SENSITIVE] requirepass: Option<Secret> = None, Text;
    /// A client that sends this user's password without a user name, or with the name `default`, logs in as this user; empty for none. Redoubt's own.
    "password-only-user" password_only_user: Option<String> = None, Text;
    /// File that holds all users, one a line, which ACL LOAD reads and ACL SAVE writes; empty for none.
    "aclfile" [IMMUTABLE] aclfile: Option<PathBuf> = None, Text;
    /// Which channels new users and selectors begin with: allchannels, resetchannels.
    "acl-pubsub-default" acl_pubsub_default: AclPubsubDefault = AclPubsubDefault::ResetChannels, OneOf;
    /// Entries that the log of what users were denied keeps.
    "acllog-max-len" acllog_max_len: u64 = 128, int(0, LONG_MAX);
    /// Who may use DEBUG: no, yes, local.
    "enable-debug-command" [IMMUTABLE] enable_debug_command: ProtectedAction = ProtectedAction::No, OneOf;
    /// Who may change `dir` and `dbfilename` at run time: no, yes, local.
    "enable-protected-configs" [IMMUTABLE] enable_protected_configs: ProtectedAction = ProtectedAction::No, OneOf;

    // Snapshots.

    /// Directory of the node's files, made absolute at start.
    "dir" [PROTECTED DENY_LOADING] dir: PathBuf = PathBuf::from("."), WorkingDirectory;
    /// Name of the snapshot file within `dir`.
    "dbfilename" [PROTECTED] dbfilename: String = "dump.rdb".into(), FileName { path_error: "dbfilename can't be a path, just a filename" };
    /// When to save by itself: pairs of seconds and changes; empty for never.
    "save" [MULTI_ARG] save: Vec<SavePoint> = vec![SavePoint { seconds: 3600, changes: 1 }, SavePoint { seconds: 300, changes: 100 }, SavePoint { seconds: 60, changes: 10000 }], SavePoints;
    /// Compresses strings in snapshots.
    "rdbcompression" rdbcompression: bool = true, YesNo;
    /// Puts a checksum at the end of snapshots and checks it at load.
    "rdbchecksum" [IMMUTABLE] rdbchecksum: bool = true, YesNo;
    /// Version of the snapshot format that is written: 9 to 12, or 80 for Valkey 9. The node writes a later version if its data require one. Redoubt's own.
    "rdb-version" rdb_version: u32 = 10, RdbVersion;
    /// Syncs a snapshot to disk as it grows rather than all at its end.
    "rdb-save-incremental-fsync" rdb_save_incremental_fsync: bool = true, YesNo;
    /// Deletes snapshots made for replication alone, where nothing else persists.
    "rdb-del-sync-files" rdb_del_sync_files: bool = false, YesNo;
    /// Saves the node's data to a file before older or unrelated data replace them. The node also keeps a copy before it overwrites a data file that it neither loaded nor wrote. Redoubt's own.
    "set-aside-replaced-data" set_aside_replaced_data: bool = true, YesNo;
    /// Refuses writes while the last snapshot has failed.
    "stop-writes-on-bgsave-error" stop_writes_on_bgsave_error: bool = true, YesNo;
    /// Microseconds to wait after each key loaded; a negative number waits one after that many keys. For tests.
    "key-load-delay" [HIDDEN] key_load_delay_us: i32 = 0, int(i32::MIN as i128, INT_MAX);
    /// Microseconds to wait after each key saved; a negative number waits one after that many keys. For tests.
    "rdb-key-save-delay" [HIDDEN] rdb_key_save_delay_us: i32 = 0, int(i32::MIN as i128, INT_MAX);
    /// Most bytes of a dataset that are taken in at a time while it is loaded, before clients are answered; never more than 512 KiB.
    "loading-process-events-interval-bytes" [HIDDEN] loading_interval_bytes: u64 = 2 * MIB, int(1024, INT_MAX);

    // The append-only file.

    /// Writes every change to the append-only file, from which the node loads at its start. It is on if the configuration says nothing on persistence.
    "appendonly" [DENY_LOADING] appendonly: bool = false, YesNo;
    /// First part of the names of the append-only file's parts.
    "appendfilename" [IMMUTABLE] appendfilename: String = "appendonly.aof".into(), FileName { path_error: "appendfilename can't be a path, just a filename" };
    /// Folder within `dir` that holds the parts of the append-only file.
    "appenddirname" [IMMUTABLE] appenddirname: String = "appendonlydir".into(), FileName { path_error: "appenddirname can't be a path, just a dirname" };
    /// When changes are forced to the disk: always (before their replies), everysec, no (when the system likes).
    "appendfsync" appendfsync: AppendFsync = AppendFsync::Always, OneOf;
    /// Forces nothing to the disk while a snapshot or a rewrite is being written.
    "no-appendfsync-on-rewrite" no_appendfsync_on_rewrite: bool = false, YesNo;
    /// Growth since the last rewrite, in percent, at which the append-only file is rewritten by itself; 0 for never.
    "auto-aof-rewrite-percentage" auto_aof_rewrite_percentage: u32 = 100, int(0, INT_MAX);
    /// Size below which the append-only file is never rewritten by itself.
    "auto-aof-rewrite-min-size" auto_aof_rewrite_min_size: u64 = 64 * MIB, mem(0, LONG_MAX);
    /// Seconds between two passes in which the node rereads its files, and replaces a damaged one from memory; 0 for none. Redoubt's own.
    "reread-files-interval" reread_files_interval_secs: u32 = 600, int(0, INT_MAX);
    /// Loads an append-only file whose last command is cut off, without that command.
    "aof-load-truncated" aof_load_truncated: bool = true, YesNo;
    /// Begins a rewritten append-only file with a snapshot instead of commands.
    "aof-use-rdb-preamble" aof_use_rdb_preamble: bool = true, YesNo;
    /// Notes times in the append-only file, so that it can be cut back to one of them.
    "aof-timestamp-enabled" aof_timestamp_enabled: bool = false, YesNo;
    /// Syncs a rewritten file to disk as it grows rather than all at its end.
    "aof-rewrite-incremental-fsync" aof_rewrite_incremental_fsync: bool = true, YesNo;

    // Replication.

    /// Master to follow, as host and port; `no one` for none.
    "replicaof" | "slaveof" [IMMUTABLE MULTI_ARG] replicaof: Option<MasterAddress> = None, HostPort;
    /// Password to give to the master; empty for none.
    "masterauth" | "primaryauth" [SENSITIVE] masterauth: Option<Secret> = None, Text;
    /// User to authenticate as with the master; empty for the default user.
    "masteruser" | "primaryuser" [SENSITIVE] masteruser: Option<String> = None, Text;
    /// Answers reads from old data while the master is away. `auto` is Redoubt's own: it does so only with a whole copy, and answers `LOADING` until then.
    "replica-serve-stale-data" | "slave-serve-stale-data" replica_serve_stale_data: StaleData = StaleData::Auto, OneOf;
    /// Refuses writes of clients on a replica.
    "replica-read-only" | "slave-read-only" replica_read_only: bool = true, YesNo;
    /// A restarted master that had replicas refuses writes until a replica resumes replication from it, or the Sentinels confirm its role. With `auto`, that holds once a redoubt-sentinel has watched the node, except in a cache. Redoubt's own.
    "master-rejoin-guard" master_rejoin_guard: RejoinGuard = RejoinGuard::Auto, OneOf;
    /// Desired number of replicas in the in-sync set. The master replies to a write once all in-sync replicas have received it, unless `max-unacknowledged-ms` is set. Only in-sync replicas can be promoted. With `auto`, a set of one replica forms by itself where it can. 0 turns the set off. Redoubt's own.
    "target-sync-replicas" target_sync_replicas: Option<u32> = None, OrAuto(int(0, redoubt_insync::MOST_REPLICAS as _));
    /// The master refuses writes while the in-sync set has fewer replicas than this. Redoubt's own.
    "min-sync-replicas" min_sync_replicas: u32 = 0, int(0, redoubt_insync::MOST_REPLICAS as _);
    /// With 2, the master refuses writes while its in-sync set has no replica in another `availability-zone`. Redoubt's own.
    "min-sync-zones" min_sync_zones: u32 = 1, int(1, 2);
    /// The site that has the master, its in-sync set and the voters. Nodes whose `availability-zone` names another site stand by. Empty for none. Redoubt's own.
    "serving-site" serving_site: Site = Site::NONE, SiteName;
    /// If set, the master replies without waiting for its in-sync replicas, but refuses writes while they lag by more milliseconds than this. Redoubt's own.
    "max-unacknowledged-ms" max_unacknowledged_ms: u32 = 0, int(0, redoubt_insync::LONGEST_UNACKNOWLEDGED_MS as _);
    /// A master that is alone in its in-sync set syncs its append-only file before it replies, so that a crash of its host loses no write. Redoubt's own.
    "sync-when-alone" sync_when_alone: bool = true, YesNo;
    /// In a cluster, restores service after a power cut. Once all nodes of a shard's in-sync set are back with their data files, the node with the most data becomes master. Redoubt's own.
    "recover-after-power-cut" recover_after_power_cut: bool = true, YesNo;
    /// Order in which Sentinel promotes replicas, lowest first; 0 never.
    "replica-priority" | "slave-priority" replica_priority: u32 = redoubt_insync::USUAL_PRIORITY, int(0, INT_MAX);
    /// Lists this replica in what Sentinel reports.
    "replica-announced" replica_announced: bool = true, YesNo;
    /// Address that this replica tells its master, where it differs from that of its connection.
    "replica-announce-ip" | "slave-announce-ip" replica_announce_ip: Option<String> = None, Text;
    /// Port that this replica tells its master; 0 for the one it listens on.
    "replica-announce-port" | "slave-announce-port" replica_announce_port: u16 = 0, int(0, 65535);
    /// Leaves eviction on a replica to its master.
    "replica-ignore-maxmemory" | "slave-ignore-maxmemory" replica_ignore_maxmemory: bool = true, YesNo;
    /// Sends snapshots to replicas straight to their sockets, without a file.
    "repl-diskless-sync" repl_diskless_sync: bool = true, YesNo;
    /// Seconds to wait for more replicas before a diskless snapshot starts.
    "repl-diskless-sync-delay" repl_diskless_sync_delay_secs: u32 = 5, int(0, INT_MAX);
    /// Number of waiting replicas at which a diskless snapshot starts before its delay is over; 0 for none.
    "repl-diskless-sync-max-replicas" repl_diskless_sync_max_replicas: u32 = 0, int(0, INT_MAX);
    /// How a replica loads its master's snapshot: disabled (through a file), on-empty-db, swapdb.
    "repl-diskless-load" [DENY_LOADING] repl_diskless_load: DisklessLoad = DisklessLoad::Disabled, OneOf;
    /// Sends the snapshot of a full synchronisation on a second connection if both sides support it: `yes`, `no` or `auto`. Redoubt's own value `auto` means `yes`, except on a master with no output buffer limit for replicas.
    "repl-rdb-channel" | "dual-channel-replication-enabled" repl_rdb_channel: RdbChannel = RdbChannel::Auto, OneOf;
    /// Bytes of the stream that a replica holds meanwhile; 0 for the hard limit of `client-output-buffer-limit replica`.
    "replica-full-sync-buffer-limit" replica_full_sync_buffer_limit: u64 = 0, mem(0, LONG_MAX);
    /// Longest time, in milliseconds, for which a master delays a batch of writes while a replica nears its output buffer limit; 0 for none. Redoubt's own.
    "repl-max-write-delay-ms" repl_max_write_delay_ms: u32 = 50, int(0, 1000);
    /// A master writes times into its replication stream, which an archive needs, and expects the reports of an archiver. Redoubt's own.
    "repl-stamps" repl_stamps: bool = false, YesNo;
    /// What follows when a command of the master or of the append-only file fails: ignore, panic, panic-on-replicas.
    "propagation-error-behavior" propagation_error_behavior: PropagationErrors = PropagationErrors::Ignore, OneOf;
    /// Seconds between the pings that a master puts into its stream.
    "repl-ping-replica-period" | "repl-ping-slave-period" repl_ping_replica_period_secs: u32 = 10, int(1, INT_MAX);
    /// Seconds for which a replica under Sentinels or in a cluster refuses to copy a master that restarted with data loss; with 0 it copies that master at once. Redoubt's own.
    "repl-hold-timeout" repl_hold_timeout_secs: u32 = 60, int(0, INT_MAX);
    /// Seconds of silence after which a replication link counts as lost.
    "repl-timeout" repl_timeout_secs: u32 = 60, int(1, INT_MAX);
    /// Lets the kernel gather small packets to replicas: less traffic, more delay.
    "repl-disable-tcp-nodelay" repl_disable_tcp_nodelay: bool = false, YesNo;
    /// Bytes of the stream that are kept for replicas that come back.
    "repl-backlog-size" repl_backlog_size: u64 = MIB, mem(1, LONG_MAX);
    /// Seconds without replicas after which a master frees its backlog; 0 for never.
    "repl-backlog-ttl" repl_backlog_ttl_secs: u64 = 3600, int(0, LONG_MAX);
    /// Number of replicas in good standing without which writes are refused; 0 for none.
    "min-replicas-to-write" | "min-slaves-to-write" min_replicas_to_write: u32 = 0, int(0, INT_MAX);
    /// Seconds since its last acknowledgement within which a replica is in good standing; 0 switches the check off.
    "min-replicas-max-lag" | "min-slaves-max-lag" min_replicas_max_lag_secs: u32 = 10, int(0, INT_MAX);

    // Cluster.

    /// Makes the node a member of a cluster, which shares the keys among its masters.
    "cluster-enabled" [IMMUTABLE] cluster_enabled: bool = false, YesNo;
    /// Number of databases in a cluster, in place of `databases`.
    "cluster-databases" [IMMUTABLE] cluster_databases: u32 = 1, int(1, INT_MAX);
    /// File in which the node keeps its id and what it knows of its cluster, relative to `dir`.
    "cluster-config-file" [IMMUTABLE] cluster_config_file: PathBuf = PathBuf::from("nodes.conf"), Text;
    /// Port of the bus, on which nodes speak to each other; 0 for 10000 above `port`.
    "cluster-port" [IMMUTABLE] cluster_port: u16 = 0, int(0, 65535);
    /// Milliseconds without an answer after which a node is suspected to be down; less than 20 count as 20.
    "cluster-node-timeout" cluster_node_timeout_ms: u64 = 15000, int(0, LONG_MAX);
    /// A node is marked PFAIL once its host has refused bus connections for this many milliseconds. `auto` is 50 for a node with an in-sync set, and otherwise 0. With 0, only `cluster-node-timeout` applies. Redoubt's own.
    "cluster-down-on-refused" cluster_down_on_refused_ms: Option<u32> = None, OrAuto(int(0, INT_MAX));
    /// A member of an in-sync set is replaced once its host's kernel has answered nothing for this many milliseconds, at least 100. With 0, only `cluster-node-timeout` applies. Redoubt's own.
    "cluster-down-on-silent-host" cluster_down_on_silent_host_ms: u32 = redoubt_insync::DOWN_ON_SILENT_HOST_MS as u32, Silence;
    /// Milliseconds between a node's answer and the next PING; 0 derives them from the node timeout. For tests.
    "cluster-ping-interval" [HIDDEN] cluster_ping_interval_ms: u64 = 0, int(0, LONG_MAX);
    /// Node timeouts for which a replica may have been without its master and still take over; 0 for no limit.
    "cluster-replica-validity-factor" | "cluster-slave-validity-factor" cluster_replica_validity_factor: u32 = 10, int(0, INT_MAX);
    /// Keeps this replica from taking over, except by CLUSTER FAILOVER.
    "cluster-replica-no-failover" | "cluster-slave-no-failover" cluster_replica_no_failover: bool = false, YesNo;
    /// Among a cluster's replicas with the same data, the one with the lowest priority value replaces a failed master. Redoubt's own.
    "cluster-replica-priority" cluster_replica_priority: u32 = 0, int(0, INT_MAX);
    /// Time, in seconds since 1970, until which this replica does not replace a master that is down; empty for none. Redoubt's own.
    "cluster-failover-paused-until" cluster_failover_paused_until_secs: Option<u32> = None, UnixSeconds;
    /// Addresses (`host:port`) that a node contacts to find its cluster again after most nodes' addresses have changed. Redoubt's own.
    "cluster-seeds" [MULTI_ARG] cluster_seeds: Vec<String> = Vec::new(), Seeds;
    /// Replicas that a master keeps when one of them moves to a master without any.
    "cluster-migration-barrier" cluster_migration_barrier: u32 = 1, int(0, INT_MAX);
    /// Lets this node move to a master without replicas, and follow the master that takes its shard's last slot.
    "cluster-allow-replica-migration" cluster_allow_replica_migration: bool = true, YesNo;
    /// Refuses commands on all keys while any slot has no working master.
    "cluster-require-full-coverage" cluster_require_full_coverage: bool = true, YesNo;
    /// Answers reads while the cluster is down.
    "cluster-allow-reads-when-down" cluster_allow_reads_when_down: bool = false, YesNo;
    /// Serves shard channels while the cluster is down.
    "cluster-allow-pubsubshard-when-down" cluster_allow_pubsubshard_when_down: bool = true, YesNo;
    /// Unsent bytes at which a connection of the bus is closed; 0 for no limit.
    "cluster-link-sendbuf-limit" cluster_link_sendbuf_limit: u64 = 0, mem(0, u64::MAX as i128);
    /// Address at which others reach this node; empty for the one that they connect to.
    "cluster-announce-ip" cluster_announce_ip: String = String::new(), Announced::Address;
    /// Port at which clients reach this node; 0 for `port`.
    "cluster-announce-port" cluster_announce_port: u16 = 0, int(0, 65535);
    /// Port at which clients reach this node with TLS, if it is not `tls-port`.
    "cluster-announce-tls-port" cluster_announce_tls_port: u16 = 0, int(0, 65535);
    /// Port at which other nodes reach this node's bus; 0 for the one that it listens on.
    "cluster-announce-bus-port" cluster_announce_bus_port: u16 = 0, int(0, 65535);
    /// Host name by which clients may reach this node; empty for none.
    "cluster-announce-hostname" cluster_announce_hostname: String = String::new(), Announced::Hostname;
    /// Name of this node in the logs of the others; empty for none.
    "cluster-announce-human-nodename" cluster_announce_human_nodename: String = String::new(), Announced::Nodename;
    /// How clients are told where a node is: ip, hostname, unknown-endpoint.
    "cluster-preferred-endpoint-type" cluster_preferred_endpoint_type: Endpoints = Endpoints::Ip, OneOf;
    /// Counts time and bytes of commands by slot, for CLUSTER SLOT-STATS. As in Redis 8.2.
    "cluster-slot-stats-enabled" cluster_slot_stats_enabled: bool = false, YesNo;
    /// Maximum rate, in bytes per second, at which this node copies data for atomic slot migrations; 0 for no limit. Redoubt's own.
    "cluster-slot-migration-rate-limit" slot_migration_rate_limit: u64 = 0, mem(0, LONG_MAX);
    /// Milliseconds for which commands wait for the handover of their slot before they are refused.
    "cluster-slot-migration-write-pause-timeout" slot_migration_pause_timeout_ms: u64 = 10000, int(0, LONG_MAX);
    /// Finished slot migrations that are listed.
    "cluster-slot-migration-log-max-len" | "cluster-slot-migration-max-archived-tasks" slot_migration_log_max_len: u64 = 1000, int(0, LONG_MAX);

    // Memory.

    /// Bytes of data at which eviction begins; 0 for no limit.
    "maxmemory" maxmemory: u64 = 0, mem(0, u64::MAX as i128);
    /// Memory for all clients together, in bytes or in percent of `maxmemory`; 0 for no limit. `auto` is Redoubt's own: it limits clients to a tenth of `maxmemory` (at least 1.5 MiB) while less than that amount is free.
    "maxmemory-clients" maxmemory_clients: Share = Share::Auto, BytesOrPercent;
    /// What is evicted at `maxmemory`.
    "maxmemory-policy" maxmemory_policy: MaxmemoryPolicy = MaxmemoryPolicy::NoEviction, OneOf;
    /// Keys that are compared for each eviction; more than 64 count as 64.
    "maxmemory-samples" maxmemory_samples: u32 = 5, int(1, INT_MAX);
    /// How long a command may wait for evictions, 0 to 100: half a millisecond at 10, no limit at 100.
    "maxmemory-eviction-tenacity" maxmemory_eviction_tenacity: u32 = 10, int(0, 100);
    /// How many hits saturate a key's frequency counter: more with a greater factor.
    "lfu-log-factor" lfu_log_factor: u32 = 10, int(0, INT_MAX);
    /// Minutes without use after which a key's frequency counter falls by one; 0 for never.
    "lfu-decay-time" lfu_decay_time_mins: u32 = 1, int(0, INT_MAX);
    /// Effort to find expired keys before they are asked for, 1 to 10.
    "active-expire-effort" active_expire_effort: u32 = 1, int(1, 10);
    /// Moves data out of pages that are mostly empty, so that the system gets those back.
    "activedefrag" activedefrag: bool = false, YesNo;
    /// Wasted bytes below which no defragmentation begins.
    "active-defrag-ignore-bytes" active_defrag_ignore_bytes: u64 = 100 * MIB, mem(0, LONG_MAX);
    /// Wasted memory, in percent of what is in use, below which no defragmentation begins.
    "active-defrag-threshold-lower" active_defrag_threshold_lower: u32 = 10, int(0, 1000);
    /// Wasted memory, in percent of what is in use, from which defragmentation makes its greatest effort.
    "active-defrag-threshold-upper" active_defrag_threshold_upper: u32 = 100, int(0, 1000);
    /// Percentage of the time that defragmentation takes at the lower threshold.
    "active-defrag-cycle-min" active_defrag_cycle_min: u32 = 1, DEFRAG_PERCENT;
    /// Percentage of the time that defragmentation takes at the upper threshold.
    "active-defrag-cycle-max" active_defrag_cycle_max: u32 = 25, DEFRAG_PERCENT;
    /// Microseconds for which one turn of defragmentation holds clients up.
    "active-defrag-cycle-us" active_defrag_cycle_us: u32 = 500, int(0, 100_000);
    /// Frees evicted values in the background.
    "lazyfree-lazy-eviction" lazyfree_lazy_eviction: bool = false, YesNo;
    /// Frees expired values in the background.
    "lazyfree-lazy-expire" lazyfree_lazy_expire: bool = false, YesNo;
    /// Frees values that a command overwrites in the background.
    "lazyfree-lazy-server-del" lazyfree_lazy_server_del: bool = false, YesNo;

    // Encodings.

    /// Limit of a list's node: elements if positive; -1 to -5 for 4, 8, 16, 32, 64 KiB.
    "list-max-listpack-size" | "list-max-ziplist-size" list_max_listpack_size: i32 = -2, int(i32::MIN as i128, INT_MAX);
    /// Nodes at each end of a list that stay uncompressed; 0 compresses none.
    "list-compress-depth" list_compress_depth: u32 = 0, int(0, INT_MAX);
    /// Most members of a set of integers kept as a sorted array.
    "set-max-intset-entries" set_max_intset_entries: u64 = 512, int(0, LONG_MAX);
    /// Most members of a set kept as a listpack.
    "set-max-listpack-entries" set_max_listpack_entries: u64 = 128, int(0, LONG_MAX);
    /// Longest member, in bytes, of a set kept as a listpack.
    "set-max-listpack-value" set_max_listpack_value: u64 = 64, int(0, LONG_MAX);
    /// Most fields of a hash kept as a listpack.
    "hash-max-listpack-entries" | "hash-max-ziplist-entries" hash_max_listpack_entries: u64 = 512, int(0, LONG_MAX);
    /// Longest field or value, in bytes, of a hash kept as a listpack.
    "hash-max-listpack-value" | "hash-max-ziplist-value" hash_max_listpack_value: u64 = 64, int(0, LONG_MAX);
    /// Most members of a sorted set kept as a listpack.
    "zset-max-listpack-entries" | "zset-max-ziplist-entries" zset_max_listpack_entries: u64 = 128, int(0, LONG_MAX);
    /// Longest member, in bytes, of a sorted set kept as a listpack.
    "zset-max-listpack-value" | "zset-max-ziplist-value" zset_max_listpack_value: u64 = 64, int(0, LONG_MAX);
    /// Bytes of a stream's node at which the next entry begins a new one; 0 for no limit.
    "stream-node-max-bytes" stream_node_max_bytes: u64 = 4096, mem(0, LONG_MAX);
    /// Entries of a stream's node at which the next entry begins a new one; 0 for no limit.
    "stream-node-max-entries" stream_node_max_entries: u64 = 100, int(0, LONG_MAX);
    /// Seconds for which a stream recognises a message of XADD IDMP that is sent again.
    "stream-idmp-duration" stream_idmp_duration_secs: u32 = 100, int(1, 86_400);
    /// Messages of each producer that a stream recognises at most.
    "stream-idmp-maxsize" stream_idmp_max_records: u32 = 100, int(1, 10_000);
    /// Longest sparse form of a HyperLogLog, in bytes.
    "hll-sparse-max-bytes" hll_sparse_max_bytes: u64 = 3000, mem(0, LONG_MAX);

    // Observation.

    /// Keys that the table of client-side caching holds; for more, clients are told to drop some. 0 for no limit.
    "tracking-table-max-keys" tracking_table_max_keys: u64 = 1000000, int(0, LONG_MAX);
    /// Events of keys that are published, by letter; empty for none.
    "notify-keyspace-events" notify_keyspace_events: KeyspaceEvents = KeyspaceEvents::NONE, EventLetters;
    /// Milliseconds after which other clients are answered BUSY while a script runs; 0 lets them wait.
    "busy-reply-threshold" | "lua-time-limit" busy_reply_threshold_ms: u64 = 5000, int(0, LONG_MAX);
    /// Memory that Lua may use for scripts, and separately for functions, in bytes or in percent of `maxmemory`; 0 for no limit. `auto` gives a script the room of a command. A script that has written gets half of what the host has left. Redoubt's own.
    "lua-memory-limit" lua_memory_limit: Share = Share::Auto, BytesOrPercent;
    /// Microseconds from which a command enters the slow log; 0 logs all, -1 none.
    "slowlog-log-slower-than" | "commandlog-execution-slower-than" slowlog_log_slower_than_us: i64 = 10000, int(-1, LONG_MAX);
    /// Milliseconds from which the latency monitor samples a piece of work; 0 turns it off.
    "latency-monitor-threshold" latency_monitor_threshold_ms: u64 = 0, int(0, LONG_MAX);
    /// Records how long commands take, for LATENCY HISTOGRAM and INFO latencystats.
    "latency-tracking" latency_tracking: bool = true, YesNo;
    /// The percentiles that INFO latencystats shows.
    "latency-tracking-info-percentiles" [MULTI_ARG] latency_percentiles: Vec<f64> = vec![50.0, 99.0, 99.9], Percentiles;
    /// Entries that the slow log keeps.
    "slowlog-max-len" | "commandlog-slow-execution-max-len" slowlog_max_len: u64 = 128, int(0, LONG_MAX);
    /// Bytes from which a request enters the log `large-request`; 0 logs all, -1 none.
    "commandlog-request-larger-than" large_request_bytes: i64 = 1 << 20, int(-1, LONG_MAX);
    /// Entries that the log `large-request` keeps.
    "commandlog-large-request-max-len" large_request_max_len: u64 = 128, int(0, LONG_MAX);
    /// Bytes from which a reply enters the log `large-reply`; 0 logs all, -1 none.
    "commandlog-reply-larger-than" large_reply_bytes: i64 = 1 << 20, int(-1, LONG_MAX);
    /// Entries that the log `large-reply` keeps.
    "commandlog-large-reply-max-len" large_reply_max_len: u64 = 128, int(0, LONG_MAX);
}
