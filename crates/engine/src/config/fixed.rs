//! The directives of Redis 7.2 that this version does not act on, each with the value that holds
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
        "aof_rewrite_cpulist" = "",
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
    Refuse "the log goes to a file or to standard output, from where a supervisor can pass it on" {
        "syslog-enabled" = "no",
    }
    Warn "the log goes to a file or to standard output, from where a supervisor can pass it on" {
        "syslog-ident" = "redis",
        "syslog-facility" = "local0",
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
    Warn "objects are not moved to defragment memory" {
        "activedefrag" = "no",
        "active-defrag-ignore-bytes" = "104857600",
        "active-defrag-threshold-lower" = "10",
        "active-defrag-threshold-upper" = "100",
        "active-defrag-cycle-min" = "1",
        "active-defrag-cycle-max" = "25",
        "active-defrag-max-scan-fields" = "1000",
    }
    Warn "the timer keeps its pace: what it does is bounded by time, not by the number of clients" {
        "dynamic-hz" = "no",
    }
    Warn "the log starts with one line, on a terminal too" {
        "always-show-logo" = "no",
    }
    Warn "single events are not recorded in this version; SLOWLOG and LATENCY HISTOGRAM are" {
        "latency-monitor-threshold" = "0",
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
    }
    Warn "threads run where the system puts them; start the node under taskset to bind it" {
        "server_cpulist" = "",
        "bio_cpulist" = "",
        "bgsave_cpulist" = "",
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
    Warn "Redis itself has ignored it since version 7" {
        "list-max-ziplist-entries" [HIDDEN] = "",
        "list-max-ziplist-value" [HIDDEN] = "",
        "lua-replicate-commands" [HIDDEN] = "yes",
    }
}
