//! Tests of the whole directive table, and of configuration files.

mod manual;
mod newer;
mod rewriting;

use std::path::{Path, PathBuf};

use proptest::prelude::*;
use redoubt_wire::directives::parse_text;

use self::rewriting::rewritten;
use super::*;

fn load(text: &str) -> Result<Loaded, String> {
    let directives = parse_text(text.as_bytes(), Path::new("test.conf")).map_err(|e| e.to_string())?;
    Config::load(&directives).map_err(|e| e.to_string())
}

fn config(text: &str) -> Config {
    load(text).unwrap().config
}

/// The last line of the error that loading `text` gives.
fn load_error(text: &str) -> String {
    load(text).unwrap_err().lines().last().unwrap().to_owned()
}

fn get(config: &Config, name: &str) -> String {
    let shown = config.show(&[name.as_bytes()]);
    assert_eq!(shown.len(), 1, "{name}");
    String::from_utf8(shown[0].1.clone()).unwrap()
}

fn set(config: &Config, pairs: &[&str]) -> Result<Change, String> {
    let pairs: Vec<&[u8]> = pairs.iter().map(|p| p.as_bytes()).collect();
    config.change(&pairs, Circumstances::default()).map_err(|e| e.to_string())
}

fn set_error(pairs: &[&str]) -> String {
    set(&Config::default(), pairs).unwrap_err()
}

/// The line of a file that gives `row` the value that `CONFIG GET` shows.
fn line_of(row: &Row, config: &Config) -> String {
    let shown = row.show(config);
    match shown.is_empty() || !row.rules.has(Rules::MULTI_ARG) {
        true => format!("{} {}", row.name, redoubt_wire::quoting::quote_always(&shown)),
        false => format!("{} {}", row.name, String::from_utf8(shown).unwrap()),
    }
}

#[test]
fn names_are_unique() {
    let mut names: Vec<_> = rows().flat_map(Row::names).collect();
    let total = names.len();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), total);
    assert!(names.iter().all(|name| *name == name.to_ascii_lowercase()));
}

#[test]
fn every_row_is_documented() {
    for row in rows() {
        let doc = row.doc.trim();
        assert!(doc.ends_with('.') && doc.len() > 10, "{}: {doc}", row.name);
    }
}

#[test]
fn help_is_made_of_the_row() {
    assert_eq!(
        row(b"slave-priority").unwrap().help(),
        "replica-priority (older name slave-priority), default \"100\", changeable at run time\n    \
         Order in which Sentinel promotes replicas, lowest first; 0 never.\n"
    );
}

#[test]
fn every_default_reads_back_as_itself() {
    let default = Config::default();
    for row in rows() {
        // CONFIG GET shows an empty `replicaof` for no master, but a file cannot give that value.
        if row.name == "replicaof" {
            continue;
        }
        let loaded = load(&line_of(row, &default)).unwrap();
        assert_eq!(loaded.config, default, "{}", row.name);
        assert_eq!(loaded.warnings, Vec::<String>::new(), "{}", row.name);
        if !row.rules.has(Rules::IMMUTABLE) && !row.rules.has(Rules::PROTECTED) {
            let value = row.show(&default);
            let change = default.change(&[row.name.as_bytes(), &value], Circumstances::default()).unwrap();
            assert_eq!(change.config, default, "{}", row.name);
            // The TLS files are read again even if their names are unchanged.
            assert!(change.rows.is_empty() || row.name.starts_with("tls-"), "{}", row.name);
        }
    }
}

#[test]
fn every_name_and_older_name_is_shown() {
    let names: Vec<_> = Config::default().show(&[b"*"]).into_iter().map(|(name, _)| name).collect();
    let expected = rows().filter(|row| !row.rules.has(Rules::HIDDEN)).flat_map(Row::names);
    assert!(expected.map(|n| n.as_bytes()).eq(names.iter().map(Vec::as_slice)));
}

/// A value other than the default for each live directive, as a file spells it.
const OTHER_VALUES: &[(&str, &str)] = &[
    ("port", "7000"),
    ("bind", "127.0.0.1 -::1"),
    ("bind-source-addr", "10.0.0.1"),
    ("protected-mode", "no"),
    ("unixsocket", "\"/tmp/redoubt.sock\""),
    ("unixsocketperm", "755"),
    ("unixsocketgroup", "\"app\""),
    ("tcp-backlog", "128"),
    ("timeout", "60"),
    ("tcp-keepalive", "0"),
    ("maxclients", "4294967295"),
    ("maxclients-reserved", "0"),
    ("unauthenticated-timeout", "5"),
    ("proto-max-bulk-len", "2mb"),
    ("client-query-buffer-limit", "1048577"),
    ("client-output-buffer-limit", "pubsub 64mb 16mb 90"),
    ("tls-port", "6380"),
    ("tls-replication", "yes"),
    ("tls-cluster", "yes"),
    ("tls-cert-file", "\"a b\""),
    ("tls-key-file", "\"a b\""),
    ("tls-key-file-pass", "\"a b\""),
    ("tls-client-cert-file", "\"a b\""),
    ("tls-client-key-file", "\"a b\""),
    ("tls-client-key-file-pass", "\"a b\""),
    ("tls-ca-cert-file", "\"a b\""),
    ("tls-ca-cert-dir", "\"a b\""),
    ("tls-auth-clients", "optional"),
    ("tls-auth-clients-user", "CN"),
    ("tls-expected-peer-name", "\"a b\""),
    ("tls-protocols", "\"a b\""),
    ("tls-ciphers", "\"a b\""),
    ("tls-ciphersuites", "\"a b\""),
    ("tls-prefer-server-ciphers", "yes"),
    ("tls-session-caching", "no"),
    ("tls-session-cache-size", "0"),
    ("tls-session-cache-timeout", "1"),
    ("tls-auto-reload-interval", "0"),
    ("http-port", "9121"),
    ("http-bind", "127.0.0.1 -::1"),
    ("http-tls", "yes"),
    ("io-threads", "4"),
    ("hz", "100"),
    ("databases", "1"),
    ("daemonize", "yes"),
    ("pidfile", "\"/run/redoubt.pid\""),
    ("runtime-dir", "\"/run/redoubt\""),
    ("config-read-only", "yes"),
    ("start-apart", "\"drill\""),
    ("disable-thp", "no"),
    ("supervised", "systemd"),
    ("loglevel", "verbose"),
    ("logfile", "\"node log\""),
    ("syslog-enabled", "yes"),
    ("syslog-ident", "\"node\""),
    ("syslog-facility", "local3"),
    ("availability-zone", "\"eu-west-1a\""),
    ("reported-redis-version", "\"7.4.0\""),
    ("crash-log-enabled", "no"),
    ("log-format", "json"),
    ("shutdown-timeout", "0"),
    ("shutdown-on-sigint", "nosave now force"),
    ("shutdown-on-sigterm", "save"),
    ("requirepass", "\"a \\x00\\xff \\\" b\""),
    ("password-only-user", "\"application\""),
    ("aclfile", "\"/etc/users.acl\""),
    ("acl-pubsub-default", "allchannels"),
    ("acllog-max-len", "0"),
    ("enable-debug-command", "local"),
    ("enable-protected-configs", "yes"),
    ("dir", "\"/var/lib\""),
    ("dbfilename", "\"other.rdb\""),
    ("save", "10 0"),
    ("rdbcompression", "no"),
    ("rdbchecksum", "no"),
    ("rdb-version", "12"),
    ("rdb-save-incremental-fsync", "no"),
    ("rdb-del-sync-files", "yes"),
    ("set-aside-replaced-data", "no"),
    ("stop-writes-on-bgsave-error", "no"),
    ("key-load-delay", "50"),
    ("rdb-key-save-delay", "-50"),
    ("loading-process-events-interval-bytes", "1024"),
    ("appendonly", "yes"),
    ("appendfilename", "\"other.aof\""),
    ("appenddirname", "\"otherdir\""),
    ("appendfsync", "everysec"),
    ("no-appendfsync-on-rewrite", "yes"),
    ("auto-aof-rewrite-percentage", "50"),
    ("auto-aof-rewrite-min-size", "1mb"),
    ("reread-files-interval", "60"),
    ("aof-load-truncated", "no"),
    ("aof-use-rdb-preamble", "no"),
    ("aof-timestamp-enabled", "yes"),
    ("aof-rewrite-incremental-fsync", "no"),
    ("replicaof", "replica.example 6380"),
    ("masterauth", "\"secret\""),
    ("masteruser", "\"sync\""),
    ("replica-serve-stale-data", "no"),
    ("replica-read-only", "no"),
    ("master-rejoin-guard", "yes"),
    ("target-sync-replicas", "2"),
    ("min-sync-replicas", "1"),
    ("min-sync-zones", "2"),
    ("serving-site", "\"north\""),
    ("max-unacknowledged-ms", "100"),
    ("sync-when-alone", "no"),
    ("recover-after-power-cut", "no"),
    ("replica-priority", "0"),
    ("replica-announced", "no"),
    ("replica-announce-ip", "\"10.0.0.1\""),
    ("replica-announce-port", "65535"),
    ("replica-ignore-maxmemory", "no"),
    ("repl-diskless-sync", "no"),
    ("repl-diskless-sync-delay", "0"),
    ("repl-diskless-sync-max-replicas", "3"),
    ("repl-diskless-load", "swapdb"),
    ("repl-rdb-channel", "no"),
    ("replica-full-sync-buffer-limit", "1000"),
    ("repl-max-write-delay-ms", "0"),
    ("repl-stamps", "yes"),
    ("propagation-error-behavior", "panic"),
    ("repl-ping-replica-period", "1"),
    ("repl-hold-timeout", "0"),
    ("repl-timeout", "5"),
    ("repl-disable-tcp-nodelay", "yes"),
    ("repl-backlog-size", "1"),
    ("repl-backlog-ttl", "9223372036854775807"),
    ("min-replicas-to-write", "1"),
    ("min-replicas-max-lag", "0"),
    ("cluster-enabled", "yes"),
    ("cluster-databases", "4"),
    ("cluster-config-file", "\"/var/nodes.conf\""),
    ("cluster-port", "7100"),
    ("cluster-node-timeout", "1000"),
    ("cluster-down-on-refused", "50"),
    ("cluster-down-on-silent-host", "0"),
    ("cluster-ping-interval", "100"),
    ("cluster-replica-validity-factor", "0"),
    ("cluster-replica-no-failover", "yes"),
    ("cluster-replica-priority", "7"),
    ("cluster-failover-paused-until", "1800000000"),
    ("cluster-seeds", "a.example:7000 b.example:7000@7001"),
    ("cluster-migration-barrier", "2"),
    ("cluster-allow-replica-migration", "no"),
    ("cluster-require-full-coverage", "no"),
    ("cluster-allow-reads-when-down", "yes"),
    ("cluster-allow-pubsubshard-when-down", "no"),
    ("cluster-link-sendbuf-limit", "1mb"),
    ("cluster-announce-ip", "\"10.0.0.1\""),
    ("cluster-announce-port", "7000"),
    ("cluster-announce-tls-port", "7001"),
    ("cluster-announce-bus-port", "7002"),
    ("cluster-announce-hostname", "\"a.example\""),
    ("cluster-announce-human-nodename", "\"rack_1/a\""),
    ("cluster-preferred-endpoint-type", "hostname"),
    ("cluster-slot-stats-enabled", "yes"),
    ("cluster-slot-migration-rate-limit", "1000"),
    ("cluster-slot-migration-write-pause-timeout", "500"),
    ("cluster-slot-migration-log-max-len", "5"),
    ("maxmemory", "3gb"),
    ("maxmemory-clients", "5%"),
    ("maxmemory-policy", "allkeys-lfu"),
    ("maxmemory-samples", "10"),
    ("maxmemory-eviction-tenacity", "100"),
    ("lfu-log-factor", "1"),
    ("lfu-decay-time", "0"),
    ("active-expire-effort", "10"),
    ("activedefrag", "yes"),
    ("active-defrag-ignore-bytes", "1mb"),
    ("active-defrag-threshold-lower", "5"),
    ("active-defrag-threshold-upper", "50"),
    ("active-defrag-cycle-min", "5"),
    ("active-defrag-cycle-max", "75"),
    ("active-defrag-cycle-us", "100"),
    ("lazyfree-lazy-eviction", "yes"),
    ("lazyfree-lazy-expire", "yes"),
    ("lazyfree-lazy-server-del", "yes"),
    ("list-max-listpack-size", "-2147483648"),
    ("list-compress-depth", "2"),
    ("set-max-intset-entries", "0"),
    ("set-max-listpack-entries", "1"),
    ("set-max-listpack-value", "2"),
    ("hash-max-listpack-entries", "2"),
    ("hash-max-listpack-value", "2"),
    ("zset-max-listpack-entries", "2"),
    ("zset-max-listpack-value", "2"),
    ("stream-node-max-bytes", "2kb"),
    ("stream-node-max-entries", "2"),
    ("stream-idmp-duration", "2"),
    ("stream-idmp-maxsize", "2"),
    ("hll-sparse-max-bytes", "2kb"),
    ("tracking-table-max-keys", "2"),
    ("notify-keyspace-events", "\"AKEn\""),
    ("busy-reply-threshold", "10"),
    ("lua-memory-limit", "1mb"),
    ("slowlog-log-slower-than", "-1"),
    ("latency-monitor-threshold", "100"),
    ("latency-tracking", "no"),
    ("latency-tracking-info-percentiles", "0 99.99"),
    ("slowlog-max-len", "1"),
    ("commandlog-request-larger-than", "-1"),
    ("commandlog-large-request-max-len", "1"),
    ("commandlog-reply-larger-than", "0"),
    ("commandlog-large-reply-max-len", "1"),
];

#[test]
fn every_live_row_round_trips_another_value() {
    let live: Vec<_> =
        rows().filter(|row| matches!(row.standing, Standing::Live(_))).map(|row| row.name).collect();
    let listed: Vec<_> = OTHER_VALUES.iter().map(|(name, _)| *name).collect();
    assert_eq!(live, listed, "each live row has its other value above");
    let default = Config::default();
    for (name, value) in OTHER_VALUES {
        let row = row(name.as_bytes()).unwrap();
        let line = format!("{name} {value}");
        let changed = config(&line);
        assert!(row.differs(&changed, &default), "{name}");
        for other in rows().filter(|other| other.name != row.name) {
            assert!(!other.differs(&changed, &default), "{name} changed {}", other.name);
        }
        let text = rewritten(&changed, "");
        let class_lines = text.contains(&format!("\n{line}\n"));
        assert!(class_lines, "{line} not in:\n{text}");
        assert_eq!(config(&text), changed, "{name}");
        // Rewriting in place works too: the directive stays on the file's first line.
        let in_place = rewritten(&changed, &format!("{line}\n# the end\n"));
        assert_eq!(config(&in_place), changed, "{name}");
        assert!(in_place.starts_with(name), "{in_place}");
    }
}

#[test]
fn the_redis_conf_of_the_field_loads() {
    let text = "\
bind 127.0.0.1 -::1
protected-mode yes
port 6379
tcp-backlog 511
timeout 0
tcp-keepalive 300
daemonize no
pidfile /var/run/redis_6379.pid
loglevel notice
logfile \"\"
databases 16
always-show-logo no
set-proc-title yes
proc-title-template \"{title} {listen-addr} {server-mode}\"
locale-collate \"\"
stop-writes-on-bgsave-error yes
dir ./
acllog-max-len 128
oom-score-adj no
oom-score-adj-values 0 200 800
disable-thp yes
appendonly no
appendfilename \"appendonly.aof\"
appendfsync everysec
auto-aof-rewrite-min-size 64mb
notify-keyspace-events \"\"
hash-max-listpack-entries 512
activerehashing yes
client-output-buffer-limit normal 0 0 0
client-output-buffer-limit replica 256mb 64mb 60
client-output-buffer-limit pubsub 32mb 8mb 60
jemalloc-bg-thread yes
";
    let loaded = load(text).unwrap();
    let about: Vec<_> = loaded.warnings.iter().map(|w| w.split(' ').next().unwrap()).collect();
    assert_eq!(about, ["set-proc-title"]);
    assert_eq!(loaded.config.bind, ["127.0.0.1", "-::1"]);
    assert_eq!(loaded.config.client_output_buffer_limit, OutputLimits::default());
}

#[test]
fn what_would_be_unsafe_to_leave_out_is_refused() {
    for line in ["loadmodule /lib/module.so", "socket-mark-id 5", "import-mode yes"] {
        let error = load_error(line);
        assert!(
            error.contains("not available") || error.contains("not supported") || error.contains("can't be"),
            "{error}"
        );
    }
}

#[test]
fn commands_that_only_redis_has_may_be_renamed_as_well() {
    let loaded =
        load("rename-command BGREWRITEAOF \"\"\nrename-command MODULE run\nrename-command KEYS \"\"\n")
            .unwrap();
    assert_ne!(loaded.renames, Renames::default());
}

#[test]
fn load_errors_say_what_redis_says() {
    for (line, error) in [
        ("nosuch 1", "Bad directive or wrong number of arguments"),
        ("port", "wrong number of arguments"),
        ("port 1 2", "wrong number of arguments"),
        ("port abc", "argument couldn't be parsed into an integer"),
        ("port 65536", "argument must be between 0 and 65535 inclusive"),
        ("daemonize maybe", "argument must be 'yes' or 'no'"),
        ("maxmemory 1x", "argument must be a memory value"),
        ("unixsocketperm 9", "argument couldn't be parsed as an octal number"),
        ("unixsocketperm 1000", "argument must be between 0 and 777 inclusive"),
        ("supervised init", "argument(s) must be one of the following: upstart, systemd, auto, no"),
        ("save 60", "Invalid save parameters"),
        ("save 0 1", "Invalid save parameters"),
        ("save 60 1 x", "Invalid save parameters"),
        ("replicaof host", "wrong number of arguments"),
        ("slaveof host 70000", "Invalid master port"),
        (
            "replicaof 10.0.0.1:6379",
            "wrong number of arguments: write host and port apart, as '10.0.0.1 6379'",
        ),
        ("bind-source-addr eth0", "'eth0' is not an IP address"),
        ("rename-command nosuch x", "No such command in rename-command: 'nosuch'"),
        ("unixsokcet /tmp/s", "Did you mean 'unixsocket'?"),
        ("client-output-buffer-limit normal 0 0", "Wrong number of arguments in buffer limit configuration."),
        (
            "client-output-buffer-limit master 0 0 0",
            "Invalid client class specified in buffer limit configuration.",
        ),
        (
            "client-output-buffer-limit normal x 0 0",
            "Error in hard, soft or soft_seconds setting in buffer limit configuration.",
        ),
        ("notify-keyspace-events Q", "Invalid event class character. Use 'Ag$lshzxeKEtmdn'."),
        ("dbfilename a/b", "dbfilename can't be a path, just a filename"),
        ("shutdown-on-sigterm save nosave", "shutdown options SAVE and NOSAVE can't be used simultaneously"),
        (
            "shutdown-on-sigint later",
            "argument(s) must be one of the following: default, save, nosave, now, force, failover",
        ),
        ("bind 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17", "Too many bind addresses specified."),
        ("bind \"127.0.0.1 \" ::1", "a bind address can't contain a space"),
        ("sentinel monitor m 127.0.0.1 6379 2", "sentinel directive while not in sentinel mode"),
    ] {
        assert_eq!(load_error(line), error, "{line}");
    }
}

#[test]
fn save_lines_add_up_and_the_first_replaces_the_defaults() {
    assert_eq!(get(&config("save 60 1\nsave 10 100 5 1000"), "save"), "60 1 10 100 5 1000");
    assert_eq!(get(&config("save \"60 1 10 2\""), "save"), "60 1 10 2");
    assert_eq!(get(&config("save \"\"\nsave 60 1"), "save"), "60 1");
    assert_eq!(get(&config("save 60 1\nsave ''"), "save"), "");
    let change = set(&config("save 60 1"), &["save", "5 6"]).unwrap();
    assert_eq!(get(&change.config, "save"), "5 6", "CONFIG SET replaces");
}

#[test]
fn values_are_shown_as_redis_shows_them() {
    let default = Config::default();
    for (name, value) in [
        ("bind", "* -::*"),
        ("save", "3600 1 300 100 60 10000"),
        ("client-output-buffer-limit", "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60"),
        ("maxmemory", "0"),
        ("unixsocketperm", "0"),
        ("notify-keyspace-events", ""),
        ("replicaof", ""),
        ("SLAVEOF", ""),
        ("shutdown-on-sigterm", "default"),
        ("appendonly", "no"),
        ("repl-backlog-size", "1048576"),
    ] {
        assert_eq!(get(&default, name), value, "{name}");
    }
    assert_eq!(get(&config("notify-keyspace-events KEA"), "notify-keyspace-events"), "AKE");
    assert_eq!(get(&config("notify-keyspace-events Elg$nmx"), "notify-keyspace-events"), "g$lxnEm");
    assert_eq!(get(&config("shutdown-on-sigint force NOSAVE"), "shutdown-on-sigint"), "nosave force");
    assert_eq!(get(&config("bind \"\""), "bind"), "");
    assert_eq!(get(&config("replicaof no one"), "replicaof"), "");
    assert_eq!(get(&config("hz 0"), "hz"), "1");
    assert_eq!(get(&config("hz 5000"), "hz"), "500");
}

#[test]
fn patterns_select_and_names_are_exact() {
    let default = Config::default();
    let names = |patterns: &[&[u8]]| -> Vec<String> {
        default.show(patterns).into_iter().map(|(name, _)| String::from_utf8(name).unwrap()).collect()
    };
    assert_eq!(names(&[b"MaxMemory", b"maxmemory-p*"]), ["MaxMemory", "maxmemory-policy"]);
    assert_eq!(names(&[b"*-priority"]), ["replica-priority", "slave-priority", "cluster-replica-priority"]);
    assert_eq!(names(&[b"save", b"sav?", b"SAVE"]), ["save"]);
    assert_eq!(names(&[b"nosuch", b"*nosuch*"]), Vec::<String>::new());
    assert_eq!(names(&[b"key-load-*"]), Vec::<String>::new(), "hidden ones want their name");
    assert_eq!(names(&[b"key-load-delay"]), ["key-load-delay"]);
}

#[test]
fn set_errors_say_what_redis_says() {
    for (pairs, error) in [
        (&["port"] as &[&str], "ERR syntax error"),
        (&["nosuch", "1"], "ERR Unknown option or number of arguments for CONFIG SET - 'nosuch'"),
        (
            &["timeout", "1", "NoSuch", "1"],
            "ERR Unknown option or number of arguments for CONFIG SET - 'NoSuch'",
        ),
        (
            &["Databases", "4"],
            "ERR CONFIG SET failed (possibly related to argument 'Databases') - can't set immutable config",
        ),
        (
            &["dir", "/tmp"],
            "ERR CONFIG SET failed (possibly related to argument 'dir') - can't set protected config",
        ),
        (
            &["hz", "1", "hz", "2"],
            "ERR CONFIG SET failed (possibly related to argument 'hz') - duplicate parameter",
        ),
        (
            &["maxmemory", "10x"],
            "ERR CONFIG SET failed (possibly related to argument 'maxmemory') - argument must be a memory value",
        ),
        (
            &["HZ", "x"],
            "ERR CONFIG SET failed (possibly related to argument 'hz') - argument couldn't be parsed into an integer",
        ),
        (
            &["repl-timeout", "0"],
            "ERR CONFIG SET failed (possibly related to argument 'repl-timeout') - argument must be between 1 and 2147483647 inclusive",
        ),
        (
            &["replica-announced", "321"],
            "ERR CONFIG SET failed (possibly related to argument 'replica-announced') - argument must be 'yes' or 'no'",
        ),
        (
            &["socket-mark-id", "5"],
            "ERR CONFIG SET failed (possibly related to argument 'socket-mark-id') - not available: sockets are not marked in this version",
        ),
        (
            &["maxclients", "-1"],
            "ERR CONFIG SET failed (possibly related to argument 'maxclients') - argument must be between 1 and 4294967295 inclusive",
        ),
        (
            &["save", "60 1  5 6"],
            "ERR CONFIG SET failed (possibly related to argument 'save') - Invalid save parameters",
        ),
    ] {
        assert_eq!(set_error(pairs), error);
    }
}

#[test]
fn set_is_all_or_nothing() {
    let default = Config::default();
    assert!(set(&default, &["timeout", "5", "maxmemory", "bad"]).is_err());
    let change = set(&default, &["timeout", "5", "hz", "10", "slave-priority", "7"]).unwrap();
    assert_eq!(change.rows.iter().map(|row| row.name).collect::<Vec<_>>(), ["timeout", "replica-priority"]);
    assert_eq!((change.config.timeout_secs, change.config.replica_priority), (5, 7));
}

#[test]
fn an_empty_value_is_no_argument_where_there_may_be_several() {
    let config = set(&config("bind 10.0.0.1"), &["save", "", "bind", "", "client-output-buffer-limit", ""])
        .unwrap()
        .config;
    assert!(config.save.is_empty() && config.bind.is_empty());
    assert_eq!(config.client_output_buffer_limit, OutputLimits::default());
    assert!(set_error(&["shutdown-on-sigterm", ""]).ends_with("default, save, nosave, now, force, failover"));
}

#[test]
fn circumstances_decide() {
    let local = config("enable-protected-configs local");
    let set = |config: &Config, name: &str, value: &str, loading, local_client| {
        let now = Circumstances { loading, local_client };
        config.change(&[name.as_bytes(), value.as_bytes()], now).map_err(|e| e.to_string())
    };
    assert!(set(&local, "dbfilename", "x", false, true).is_ok());
    assert!(set(&local, "dbfilename", "x", false, false).is_err());
    let error = set(&local, "repl-diskless-load", "swapdb", true, true).unwrap_err();
    assert_eq!(error, "LOADING Redis is loading the dataset in memory");
    let yes = config("enable-protected-configs yes\ndir /var/lib");
    let moved = set(&yes, "dir", "sub", false, false).unwrap();
    assert_eq!(moved.config.dir, PathBuf::from("/var/lib/sub"), "relative to where the node is");
}

#[test]
fn only_what_a_command_changed_is_taken_back() {
    let before = config("timeout 1\nhz 20");
    let changed = set(&before, &["timeout", "5", "dir", "."]).unwrap();
    assert_eq!(changed.rows.iter().map(|row| row.name).collect::<Vec<_>>(), ["timeout", "dir"]);
    // Meanwhile another client changes `hz`, which the rollback must keep.
    let mut now = set(&changed.config, &["hz", "30"]).unwrap().config;
    now.take_back(&["timeout", "dir"], &before);
    assert_eq!((now.timeout_secs, now.hz), (1, 30));
}

#[test]
fn all_faults_are_told_at_once() {
    let error = load("port x\nhz 10\nprot 1\nrequirepass a #b\n").unwrap_err();
    for part in [
        "line 1 of test.conf",
        "line 3",
        "Did you mean 'port'?",
        "line 4",
        "A comment needs a line of its own",
    ] {
        assert!(error.contains(part), "{part} is not in {error}");
    }
}

#[test]
fn secrets_are_known_as_such() {
    assert!(is_sensitive(b"RequirePass") && is_sensitive(b"masterauth") && is_sensitive(b"masteruser"));
    assert!(!is_sensitive(b"port") && !is_sensitive(b"nosuch"));
}

proptest! {
    #[test]
    fn arbitrary_directives_load_or_are_refused(name in 0..rows().count(), args in prop::collection::vec("[a-z0-9% .-]{0,8}", 0..5)) {
        let row = rows().nth(name).unwrap();
        let args: Vec<_> = args.iter().map(|a| redoubt_wire::quoting::quote_always(a.as_bytes())).collect();
        let line = format!("{} {}", row.name, args.join(" "));
        if let Ok(loaded) = load(&line) {
            // An accepted value can be shown, and the shown form loads again.
            let shown = line_of(row, &loaded.config);
            if row.name != "replicaof" && loaded.warnings.is_empty() {
                prop_assert_eq!(load(&shown).unwrap().config, loaded.config);
            }
        }
    }
}

#[test]
fn a_directive_of_replication_acts_at_once() {
    let mut h = crate::testing::Harness::new();
    assert_eq!(h.run("CONFIG SET repl-rdb-channel no repl-max-write-delay-ms 7"), "+OK\r\n");
    let config = h.engine.replication.feed.config();
    assert_eq!((config.two_channels, config.max_write_delay_ms), (false, 7));
}
