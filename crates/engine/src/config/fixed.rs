//! The directives of Redis and Valkey that this version does not act on, each with the value that holds
//! instead and the reason.
//!
//! Safety decides how a row is treated. If a file asks for something without which data or access would be less safe
//! than it says, it is refused; if it tunes something that does not exist here, it is accepted with a warning at
//! start. A file that states the value that holds anyway is accepted silently, so that Redis's own `redis.conf` loads.

use super::row::{Deviation, Row, Rules, Standing};

macro_rules! fixed {
    ($($deviation:ident $why:literal {
        $($name:literal $(| $alias:literal)? $([$($rule:ident)+])? = $value:literal),+ $(,)?
    })+) => {
        pub(super) static FIXED: &[Row] = &[$($(
            Row {
                name: $name,
                alias: { const NAMES: &[&str] = &[$($alias)?]; if NAMES.is_empty() { None } else { Some(NAMES[0]) } },
                rules: Rules::NONE$($(.with(Rules::$rule))+)?,
                doc: concat!(" Fixed: ", $why, "."),
                standing: Standing::Fixed { value: $value, deviation: Deviation::$deviation, why: $why },
            },
        )+)+];
    };
}

fixed! {
    Warn "the parts that a rewrite leaves behind are always deleted" {
        "aof-disable-auto-gc" [HIDDEN] = "no",
    }
    Warn "nothing forks for a rewrite" {
        "aof_rewrite_cpulist" | "aof-rewrite-cpulist" = "",
    }
    Warn "keys are always exchanged by elliptic curves, which need no parameters" {
        "tls-dh-params-file" = "",
    }
    Warn "handshakes have a thread of their own, and delay no command" {
        "max-new-tls-connections-per-cycle" = "1",
    }
    Warn "modules are not supported" {
        "enable-module-command" = "no",
    }
    Refuse "sockets are not marked in this version" {
        "socket-mark-id" = "0",
    }
    Warn "a replica goes on following its master while its disk fails" {
        "replica-ignore-disk-write-errors" = "yes",
    }
    Warn "tables always go on rehashing when the node has nothing else to do" {
        "activerehashing" = "yes",
    }
    Warn "large values are always defragmented in steps" {
        "active-defrag-max-scan-fields" = "1000",
    }
    Warn "the timer keeps its pace: what it does is bounded by time, not by the number of clients" {
        "dynamic-hz" = "no",
    }
    Warn "the log starts with one line, on a terminal too" {
        "always-show-logo" = "no",
    }
    Warn "large values and whole databases are always freed in the background" {
        "lazyfree-lazy-user-del" = "yes",
        "lazyfree-lazy-user-flush" = "yes",
        "replica-lazy-flush" | "slave-lazy-flush" = "yes",
    }
    Warn "every payload is checked in depth before it is used" {
        "sanitize-dump-payload" = "yes",
    }
    Warn "the node itself decides when the allocator gives memory back" {
        "jemalloc-bg-thread" = "yes",
    }
    Warn "every thread that serves clients both reads and writes" {
        "io-threads-do-reads" = "yes",
        "io-threads-client-types" [MULTI_ARG] = "all",
    }
    Warn "threads run where the system puts them; start the node under taskset to bind it" {
        "server_cpulist" | "server-cpulist" = "",
        "bio_cpulist" | "bio-cpulist" = "",
        "bgsave_cpulist" | "bgsave-cpulist" = "",
    }
    Warn "the process title is left alone" {
        "set-proc-title" = "no",
        "proc-title-template" = "{title} {listen-addr} {server-mode}",
    }
    Warn "nothing forks here; set the score of the one process in its service unit" {
        "oom-score-adj" = "no",
        "oom-score-adj-values" [MULTI_ARG] = "0 200 800",
    }
    Warn "a panic is logged with its backtrace by the runtime, and memory is not tested after it" {
        "crash-memcheck-enabled" = "no",
        "use-exit-on-panic" [HIDDEN] = "no",
    }
    Warn "there is no watchdog by signal" {
        "watchdog-period" [HIDDEN] = "0",
    }
    Warn "none of the warnings that it would silence exists here" {
        "ignore-warnings" = "",
    }
    Warn "texts are compared byte by byte" {
        "locale-collate" = "",
    }
    Refuse "clients and nodes are told the same address. Use cluster-announce-hostname for clients" {
        "cluster-announce-client-ipv4" = "",
        "cluster-announce-client-ipv6" = "",
        "cluster-announce-client-port" = "0",
        "cluster-announce-client-tls-port" = "0",
    }
    Refuse "a master always expires and evicts keys. Import into a replica, or leave the directive out" {
        "import-mode" = "no",
    }
    Warn "the log may name keys and quote commands that fail" {
        "hide-user-data-from-log" = "no",
    }
    Warn "times in the log have the form of log-format" {
        "log-timestamp-format" = "legacy",
    }
    Warn "a node always presents itself as Redis" {
        "extended-redis-compatibility" = "yes",
    }
    Warn "a file of an unknown version is always refused" {
        "rdb-version-check" = "strict",
    }
    Warn "a damaged append-only file is never cut by itself; `redoubt-node check-aof --fix` does that" {
        "aof-load-corrupt-tail-max-size" = "0",
    }
    Warn "nodes.conf is always on disk before a vote or a claim leaves" {
        "cluster-config-save-behavior" = "sync",
    }
    Warn "the cluster's own value holds" {
        "cluster-blacklist-ttl" = "60",
        "cluster-manual-failover-timeout" = "5000",
        "cluster-message-gossip-perc" [HIDDEN] = "10",
    }
    Warn "a slot migration decides itself when its target is close enough" {
        "cluster-slot-migration-handoff-max-lag-bytes" = "1048576",
        "cluster-slot-migration-sync-buffer-drain-timeout" [HIDDEN] = "60000",
        "slot-migration-max-failover-repl-bytes" = "0",
    }
    Warn "these figures are not collected" {
        "cluster-compatibility-sample-ratio" = "0",
        "key-memory-histograms" = "no",
        "off-cpu-tracking" = "no",
        "stream-stats" = "no",
    }
    Warn "each process draws its own seed" {
        "hash-seed" = "",
    }
    Warn "the node itself decides how much work it takes on at a time" {
        "lookahead" = "16",
        "prefetch-batch-max-size" = "16",
        "max-new-connections-per-cycle" = "10",
        "priority-preemptive-poll-interval-us" = "2000",
        "priority-subnets" = "",
        "events-per-io-thread" [HIDDEN] = "2",
        "io-threads-always-active" [HIDDEN] = "no",
    }
    Warn "the node itself decides which values it copies into replies" {
        "min-io-threads-avoid-copy-reply" [HIDDEN] = "7",
        "min-string-size-avoid-copy-reply" [HIDDEN] = "16384",
        "min-string-size-avoid-copy-reply-threaded" [HIDDEN] = "65536",
    }
    Warn "a command deletes the expired keys that it meets, also in a transaction or a script" {
        "lazyexpire-nested-arbitrary-keys" [HIDDEN] = "yes",
    }
    Warn "these serve only Valkey's own tests" {
        "debug-context" [HIDDEN] = "",
        "enable-debug-assert" [HIDDEN] = "no",
    }
    Warn "connections use plain TCP" {
        "mptcp" = "no",
        "repl-mptcp" = "no",
        "rdma-bind" [MULTI_ARG] = "",
        "rdma-port" = "0",
        "rdma-completion-vector" = "-1",
        "rdma-rx-size" = "1048576",
    }
    Warn "entries of the slow log have these limits" {
        "slowlog-entry-max-argc" = "32",
        "slowlog-entry-max-string-len" = "128",
    }
    Warn "there is no command BACKUP. Take backups with `redoubtctl backup`" {
        "backupdirname" = "backupdir",
        "backup-sealed-ttl" = "0",
    }
    Refuse "a node starts only on its own files. Load another with `redoubtctl restore`" {
        "preload-file" = "",
    }
    Warn "every hash holds the names of its own fields" {
        "hash-min-template-entries" = "0",
        "hash-max-template-entries" = "0",
        "hash-rdb-load-min-template-entries" = "0",
        "hash-rdb-load-max-template-entries" = "0",
        "hash-rdb-load-template-disassembly-threshold" = "0",
    }
    Warn "a bitmap is always a string" {
        "bitmap-default-roaring" = "no",
    }
    Warn "replication is never compressed" {
        "repl-compression" = "no",
        "repl-compression-max-latency" = "100",
    }
    Warn "writes are not slowed down for a replica outside the in-sync set" {
        "repl-throttling-enabled" = "no",
    }
    Warn "snapshots never fork" {
        "forkless-infrastructure-enabled" = "no",
        "forkless-policy" = "require-fork",
    }
    Warn "hot keys are tracked only after HOTKEYS START" {
        "hotkeys-sampling-percentage" = "1",
        "hotkeys-top-k" = "0",
        "hotkeys-window-seconds" = "1",
    }
    Warn "only the number of cached scripts is limited" {
        "maxmemory-scripts" = "0",
    }
    Warn "protected-mode and the node's password guard the cluster bus" {
        "cluster-bus-port-protected-mode" = "yes",
    }
    Warn "CONFIG REWRITE has one way to write the file" {
        "config-rewrite-source-aware" [HIDDEN] = "no",
    }
    Refuse "the groups for the exchange of keys cannot be chosen. Leave the directive out" {
        "tls-groups" = "",
    }
    Refuse "a node has one certificate. Name it with tls-cert-file and tls-key-file" {
        "tls-alt-cert-file" = "",
        "tls-alt-key-file" = "",
        "tls-alt-key-file-pass" [SENSITIVE] = "",
    }
    Warn "arrays and vector sets are not supported" {
        "array-slice-size" = "4096",
        "array-sparse-kmax" = "10",
        "array-sparse-kmin" = "5",
        "vset-force-single-threaded-execution" = "no",
    }
    Warn "scripts have a getfenv and a setfenv that cannot change what others see, and no newproxy" {
        "lua-enable-insecure-api" | "lua-enable-deprecated-api" [HIDDEN] = "no",
    }
    Warn "Redis itself has ignored it since version 7" {
        "list-max-ziplist-entries" [HIDDEN] = "",
        "list-max-ziplist-value" [HIDDEN] = "",
        "lua-replicate-commands" [HIDDEN] = "yes",
    }
}
