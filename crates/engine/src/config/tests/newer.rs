//! Tests of the configuration lines that Redis 8.8 and Valkey 9.1 ship or write.

use redoubt_wire::log::syslog::Facility;

use super::*;
use crate::testing::Harness;

#[test]
fn valkeys_names_are_aliases() {
    let loaded =
        load("primaryauth a\nprimaryuser u\nlog-format legacy\nserver-cpulist \"\"\narray-slice-size 4096")
            .unwrap();
    assert_eq!((loaded.config, loaded.warnings), (config("masterauth a\nmasteruser u"), Vec::new()));
    assert!(is_sensitive(b"primaryauth"));
}

#[test]
fn tuning_draws_a_warning_and_what_would_be_less_safe_is_refused() {
    for line in
        ["array-sparse-kmax 20", "hide-user-data-from-log yes", "mptcp yes", "repl-diskless-load flushdb"]
    {
        let loaded = load(line).unwrap();
        assert_eq!((loaded.config, loaded.warnings.len()), (Config::default(), 1), "{line}");
    }
    assert_eq!(config("maxmemory-policy allkeys-lrm"), config("maxmemory-policy allkeys-lru"));
    assert_eq!(config("cluster-slot-stats-enabled cpu net"), config("cluster-slot-stats-enabled yes"));
    assert_eq!(
        config("lazyexpire-nested-arbitrary-keys no\nio-threads-always-active yes"),
        Config::default()
    );
    for line in ["shutdown-on-sigterm safe", "notify-keyspace-events Koc"] {
        load_error(line);
    }
    for line in ["import-mode yes", "cluster-announce-client-ipv4 10.0.0.1"] {
        assert!(load_error(line).starts_with("not available: "), "{line}");
    }
}

#[test]
fn valkey_cli_learns_that_a_cluster_has_one_database() {
    assert_eq!(get(&Config::default(), "cluster-databases"), "1");
}

#[test]
fn syslog_is_configured_as_in_redis() {
    assert_eq!(config("syslog-ident node").syslog(), None);
    let syslog = config("syslog-enabled yes\nsyslog-ident node\nsyslog-facility USER").syslog().unwrap();
    assert_eq!((&*syslog.ident, Some(syslog.facility)), ("node", Facility::from_name("user")));
    assert!(load_error("syslog-facility local8").contains("local7"));
}

#[test]
fn clients_are_told_the_zone() {
    let mut h = Harness::new();
    assert!(!h.run("HELLO").contains("zone"));
    assert!(h.run(r#"CONFIG SET availability-zone "a\nrole:slave""#).contains("control characters"));
    h.run("CONFIG SET availability-zone z-a");
    assert!(h.run("INFO server").contains("\r\navailability_zone:z-a\r\n"));
    let hello = h.run("HELLO");
    assert!(hello.starts_with("*16\r\n") && hello.ends_with("availability_zone\r\n$3\r\nz-a\r\n"), "{hello}");
}

#[test]
fn info_and_hello_name_the_version_that_is_set() {
    let mut h = crate::testing::Harness::new();
    for wrong in ["7.4", "7.4.x", "7.4.0.1", "+7.4.0", "''"] {
        assert!(
            h.run(&format!("CONFIG SET reported-redis-version {wrong}")).contains("three numbers"),
            "{wrong}"
        );
    }
    h.run("CONFIG SET reported-redis-version 7.4.0");
    assert!(h.run("INFO server").contains("redis_version:7.4.0\r\n"));
    assert!(h.run("HELLO").contains("version\r\n$5\r\n7.4.0\r\n"));
}

#[test]
fn the_lines_that_redis_8_12_and_valkey_9_2_ship_load() {
    let lines = "backupdirname \"backupdir\"\nbackup-sealed-ttl 0\nhash-min-template-entries 0\n\
        hash-max-template-entries 0\nhash-rdb-load-min-template-entries 0\nhash-rdb-load-max-template-entries 0\n\
        hash-rdb-load-template-disassembly-threshold 0\nrepl-compression no\nrepl-throttling-enabled no\n\
        off-cpu-tracking yes";
    let loaded = load(lines).unwrap();
    assert_eq!(loaded.config, Config::default());
    assert_eq!(loaded.warnings, ["off-cpu-tracking has no effect: these figures are not collected"]);
    for line in ["preload-file rdb:/backup.rdb", "tls-groups X25519", "tls-alt-cert-file other.crt"] {
        assert!(load_error(line).starts_with("not available: "), "{line}");
    }
}
