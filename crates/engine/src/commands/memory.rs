//! MEMORY, and INFO's memory section, which shows the same figures.

use std::sync::atomic::Ordering;

use redoubt_values::memory::AllocatorFigures;
use redoubt_wire::resp::reply::Reply;

use super::args::{self, is};
use super::help::{container, help};
use super::info::Lines;
use super::{Cx, Row, table};
use crate::config;
use crate::error::{CommandError, Handled, SYNTAX};
use crate::facts::{FileMode, Memory};

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[
    (&table::MEMORY, container),
    (&table::MEMORY_DOCTOR, doctor),
    (&table::MEMORY_HELP, |_, args, reply| help(args, HELP, reply)),
    (&table::MEMORY_MALLOC_STATS, malloc_stats),
    (&table::MEMORY_PURGE, purge),
    (&table::MEMORY_STATS, stats),
    (&table::MEMORY_USAGE, usage),
];

const HELP: &[&str] = &[
    "DOCTOR",
    "    Look at the figures and say what is unusual about them.",
    "MALLOC-STATS",
    "    Show the allocator's own figures.",
    "PURGE",
    "    Give unused pages back to the system.",
    "STATS",
    "    Show where the memory goes.",
    "USAGE <key> [SAMPLES <count>]",
    "    Estimate the bytes that a key and its value take, judging a list or a stream by so many of",
    "    its parts (5 by default, 0 for all).",
];

/// The memory use below which a node is too empty for its memory ratios to mean anything.
const MEANINGFUL_BYTES: usize = 5 << 20;

/// The node's memory use by category, in bytes.
#[derive(Debug)]
struct Breakdown {
    memory: Memory,
    /// The memory of the replication stream, up to `repl-backlog-size`.
    backlog: usize,
    /// The memory of replicas' connections, and of the stream beyond the backlog size.
    replicas: usize,
    normal: usize,
    /// The memory of the sources of scripts and function libraries.
    scripts: usize,
    /// The overhead of each database's hash table.
    tables: Vec<usize>,
    keys: usize,
}

impl Breakdown {
    fn new(cx: &Cx<'_>) -> Breakdown {
        let census = cx.census();
        let keyspace = cx.keyspace();
        let backlog = cx.replication().feed.backlog_info();
        let kept = if census.replica_bytes == 0 { usize::MAX } else { backlog.size as usize };
        Breakdown {
            memory: (cx.facts().memory)(),
            backlog: backlog.memory_bytes.min(kept),
            replicas: census.replica_bytes + backlog.memory_bytes.saturating_sub(kept),
            normal: census.normal_bytes,
            scripts: cx.scripts().cache.memory() + cx.scripts().libraries.memory(),
            tables: (0..keyspace.databases()).map(|db| keyspace.table(db).memory_overhead()).collect(),
            keys: keyspace.len(),
        }
    }

    fn overhead(&self) -> usize {
        self.memory.startup
            + self.backlog
            + self.replicas
            + self.normal
            + self.scripts
            + self.tables.iter().sum::<usize>()
    }

    fn dataset(&self) -> usize {
        self.memory.used.saturating_sub(self.overhead())
    }

    fn dataset_percent(&self) -> f64 {
        percent(self.dataset(), self.memory.used.saturating_sub(self.memory.startup))
    }
}

/// The bytes of the stream that the append-only file has yet to write. They are part of the stream's own memory.
fn unwritten_bytes(cx: &Cx<'_>) -> usize {
    let file = &cx.facts().persistence.file;
    if file.mode == FileMode::Off { 0 } else { file.figures.pending.load(Ordering::Relaxed) as usize }
}

fn percent(part: usize, whole: usize) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 * 100.0 }
}

fn ratio(a: usize, b: usize) -> f64 {
    if b == 0 { 0.0 } else { a as f64 / b as f64 }
}

/// Formats a number of bytes with a suitable unit, as `1.50M`.
fn human(bytes: usize) -> String {
    const UNITS: [char; 5] = ['K', 'M', 'G', 'T', 'P'];
    if bytes < 1024 {
        return format!("{bytes}B");
    }
    let unit = (bytes.ilog2() as usize / 10).min(UNITS.len());
    format!("{:.2}{}", bytes as f64 / (1u64 << (10 * unit)) as f64, UNITS[unit - 1])
}

/// The lines of INFO memory.
pub(super) fn info_section(cx: &Cx<'_>, out: &mut Lines) {
    let b = Breakdown::new(cx);
    let m = &b.memory;
    let maxmemory = cx.config().maxmemory;
    let policy = config::row(b"maxmemory-policy").map_or(Vec::new(), |row| row.show(cx.config()));
    let policy = String::from_utf8_lossy(&policy);
    let (cache, libraries) = (&cx.scripts().cache, &cx.scripts().libraries);
    let (vm_eval, vm_functions) = (cache.vm_memory(), libraries.vm_memory());
    out.fields(&[
        ("used_memory", &m.used),
        ("used_memory_human", &human(m.used)),
        ("used_memory_rss", &m.rss),
        ("used_memory_rss_human", &human(m.rss)),
        ("used_memory_peak", &m.peak.max(m.used)),
        ("used_memory_peak_human", &human(m.peak.max(m.used))),
        ("used_memory_peak_perc", &format_args!("{:.2}%", percent(m.used, m.peak.max(m.used)))),
        ("used_memory_overhead", &b.overhead()),
        ("used_memory_startup", &m.startup),
        ("used_memory_dataset", &b.dataset()),
        ("used_memory_dataset_perc", &format_args!("{:.2}%", b.dataset_percent())),
        ("allocator_allocated", &m.allocated),
        ("allocator_active", &m.active),
        ("allocator_resident", &m.resident),
        ("allocator_muzzy", &m.muzzy),
        ("total_system_memory", &m.system),
        ("total_system_memory_human", &human(m.system)),
        ("used_memory_lua", &vm_eval),
        ("used_memory_vm_eval", &vm_eval),
        ("used_memory_lua_human", &human(vm_eval)),
        ("used_memory_scripts_eval", &cache.memory()),
        ("loaded_scripts", &cache.loaded.iter().len()),
        ("loaded_scripts_bytes", &cache.loaded.bytes()),
        ("loaded_scripts_refused", &cache.loaded.refusals()),
        ("number_of_cached_scripts", &cache.count()),
        ("number_of_functions", &libraries.function_count()),
        ("number_of_libraries", &libraries.iter().len()),
        ("used_memory_vm_functions", &vm_functions),
        ("used_memory_vm_total", &(vm_eval + vm_functions)),
        ("used_memory_vm_total_human", &human(vm_eval + vm_functions)),
        ("used_memory_functions", &libraries.memory()),
        ("used_memory_scripts", &b.scripts),
        ("used_memory_scripts_human", &human(b.scripts)),
        ("maxmemory", &maxmemory),
        ("maxmemory_human", &human(maxmemory as usize)),
        ("maxmemory_policy", &policy),
        ("allocator_frag_ratio", &format_args!("{:.2}", ratio(m.active, m.allocated))),
        ("allocator_frag_bytes", &m.active.saturating_sub(m.allocated)),
        ("allocator_rss_ratio", &format_args!("{:.2}", ratio(m.resident, m.active))),
        ("allocator_rss_bytes", &(m.resident as i64 - m.active as i64)),
        ("rss_overhead_ratio", &format_args!("{:.2}", ratio(m.rss, m.resident))),
        ("rss_overhead_bytes", &(m.rss as i64 - m.resident as i64)),
        ("mem_fragmentation_ratio", &format_args!("{:.2}", ratio(m.rss, m.used))),
        ("mem_fragmentation_bytes", &(m.rss as i64 - m.used as i64)),
        ("mem_not_counted_for_evict", &cx.not_counted_for_evict()),
        ("mem_replication_backlog", &b.backlog),
        ("mem_total_replication_buffers", &cx.replication().feed.backlog_info().memory_bytes),
        ("mem_clients_slaves", &b.replicas),
        ("mem_clients_normal", &b.normal),
        ("mem_cluster_links", &cx.member().map_or(0, |member| member.unsent_bytes())),
        ("mem_aof_buffer", &unwritten_bytes(cx)),
        // Tables grow by one bucket at a time, so there is never a second one.
        ("mem_overhead_db_hashtable_rehashing", &0),
        ("mem_allocator", &"jemalloc"),
        ("active_defrag_running", &cx.defrag().effort_percent),
        ("lazyfree_pending_objects", &cx.keyspace().freeing().pending_objects()),
        ("lazyfreed_objects", &cx.keyspace().freeing().freed_objects()),
    ]);
}

/// MEMORY USAGE key [SAMPLES count].
fn usage(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let mut samples = 5;
    let (pairs, []) = args[3..].as_chunks::<2>() else { return Err(SYNTAX) };
    for [option, count] in pairs {
        let count = args::int(count).ok().filter(|_| is(option, "samples")).ok_or(SYNTAX)?;
        samples = usize::try_from(count).map_err(|_| SYNTAX)?;
    }
    match cx.peek(args[2]).map(|object| object.memory_usage(samples)) {
        Some(bytes) => reply.integer(bytes as i64),
        None => reply.null(),
    }
    Ok(())
}

/// MEMORY STATS.
fn stats(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    let b = Breakdown::new(cx);
    let m = &b.memory;
    let used: Vec<usize> = (0..b.tables.len()).filter(|&db| !cx.keyspace().table(db).is_empty()).collect();
    reply.map(27 + used.len());
    let integers = |fields: &[(&str, usize)], reply: &mut Reply| {
        for (name, value) in fields {
            reply.bulk(name.as_bytes());
            reply.integer(*value as i64);
        }
    };
    integers(
        &[
            ("peak.allocated", m.peak.max(m.used)),
            ("total.allocated", m.used),
            ("startup.allocated", m.startup),
            ("replication.backlog", b.backlog),
            ("clients.slaves", b.replicas),
            ("clients.normal", b.normal),
            ("cluster.links", cx.member().map_or(0, |member| member.unsent_bytes())),
            ("aof.buffer", unwritten_bytes(cx)),
            ("lua.caches", cx.scripts().cache.memory()),
            ("functions.caches", cx.scripts().libraries.memory()),
        ],
        reply,
    );
    for db in used {
        reply.bulk(format!("db.{db}").as_bytes());
        reply.map(3);
        // The expiry time is stored in the object, so there is no second table.
        integers(
            &[
                ("overhead.hashtable.main", b.tables[db]),
                ("overhead.hashtable.expires", 0),
                ("overhead.hashtable.slot-to-keys", 0),
            ],
            reply,
        );
    }
    let bytes_per_key = m.used.saturating_sub(m.startup).checked_div(b.keys).unwrap_or(0);
    integers(
        &[
            ("overhead.total", b.overhead()),
            ("keys.count", b.keys),
            ("keys.bytes-per-key", bytes_per_key),
            ("dataset.bytes", b.dataset()),
        ],
        reply,
    );
    let double = |name: &str, value: f64, reply: &mut Reply| {
        reply.bulk(name.as_bytes());
        reply.double(value);
    };
    double("dataset.percentage", b.dataset_percent(), reply);
    double("peak.percentage", percent(m.used, m.peak.max(m.used)), reply);
    integers(
        &[
            ("allocator.allocated", m.allocated),
            ("allocator.active", m.active),
            ("allocator.resident", m.resident),
        ],
        reply,
    );
    double("allocator-fragmentation.ratio", ratio(m.active, m.allocated), reply);
    integers(&[("allocator-fragmentation.bytes", m.active.saturating_sub(m.allocated))], reply);
    double("allocator-rss.ratio", ratio(m.resident, m.active), reply);
    integers(&[("allocator-rss.bytes", m.resident.saturating_sub(m.active))], reply);
    double("rss-overhead.ratio", ratio(m.rss, m.resident), reply);
    integers(&[("rss-overhead.bytes", m.rss.saturating_sub(m.resident))], reply);
    double("fragmentation", ratio(m.rss, m.used), reply);
    integers(&[("fragmentation.bytes", m.rss.saturating_sub(m.used))], reply);
    Ok(())
}

/// MEMORY DOCTOR.
fn doctor(cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    let b = Breakdown::new(cx);
    let m = &b.memory;
    let mut findings = Vec::new();
    if m.used < MEANINGFUL_BYTES {
        findings.push("This node is nearly empty: its ratios mean nothing yet.".to_string());
    } else {
        if m.peak > m.used / 2 * 3 {
            findings.push(format!(
                "At its peak this node held {}, far more than now, and fragmentation is judged against less.",
                human(m.peak)
            ));
        }
        if ratio(m.rss, m.used) > 1.4 {
            findings.push(format!(
                "The system counts {} for {} of data: memory is fragmented, or freed pages have not gone back yet (MEMORY PURGE).",
                human(m.rss),
                human(m.used)
            ));
        }
        if b.normal > m.used / 5 {
            findings.push(format!("Clients' buffers hold {}: look at CLIENT LIST.", human(b.normal)));
        }
        if findings.is_empty() {
            findings.push("No figure is unusual.".to_string());
        }
    }
    reply.verbatim("txt", findings.join("\n").as_bytes());
    Ok(())
}

/// MEMORY MALLOC-STATS.
fn malloc_stats(_cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    let figures = redoubt_values::memory::allocator_figures()
        .map_err(|error| CommandError::new(format!("ERR the allocator has no figures: {error}")))?;
    let AllocatorFigures { allocated, active, resident, muzzy, retained, metadata } = figures;
    let report = format!(
        "jemalloc\nAllocated: {allocated}, active: {active}, metadata: {metadata}, resident: {resident}, muzzy: {muzzy}, retained: {retained}\n"
    );
    reply.verbatim("txt", report.as_bytes());
    Ok(())
}

/// MEMORY PURGE.
fn purge(_cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    redoubt_values::memory::purge::begin().map_err(|_| CommandError::new("ERR Error purging dirty pages"))?;
    reply.ok();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Harness;

    #[test]
    fn bytes_for_people() {
        assert_eq!(human(1023), "1023B");
        assert_eq!(human(1024), "1.00K");
        assert_eq!(human(3 << 19), "1.50M");
        assert_eq!(human(usize::MAX), "16384.00P");
    }

    #[test]
    fn the_map_of_stats_has_as_many_pairs_as_it_says() {
        let mut h = Harness::new();
        h.run("SET k v");
        let reply = h.run("MEMORY STATS");
        let (value, len) = redoubt_wire::resp::value::decode(reply.as_bytes()).unwrap().unwrap();
        assert_eq!(len, reply.len());
        assert_eq!(value.as_slice().unwrap().len(), 56);
    }

    #[test]
    fn usage_of_a_key() {
        let mut h = Harness::new();
        assert_eq!(h.run("MEMORY USAGE k"), "$-1\r\n");
        h.run("SET k v");
        assert_ne!(h.run("MEMORY USAGE k SAMPLES 0"), ":0\r\n");
        assert_eq!(h.run("MEMORY USAGE k SAMPLES -1"), "-ERR syntax error\r\n");
        assert_eq!(h.run("MEMORY USAGE k FOO"), "-ERR syntax error\r\n");
    }
}
