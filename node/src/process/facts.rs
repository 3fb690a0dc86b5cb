//! INFO's data on the process: read from the system here, and put into the engine's facts.

use std::path::Path;
use std::sync::{LazyLock, OnceLock};

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeVal;
use parking_lot::Mutex;
use redoubt_engine::facts::{Cpu, Memory, Process};
use redoubt_values::memory::{self, AllocatorFigures};
use redoubt_wire::rates::RateMeter;

use crate::clock;
use crate::shared::Core;

/// Memory in use before the first client came.
static STARTUP_USED: OnceLock<usize> = OnceLock::new();

/// The machine's memory in bytes. Only /proc/meminfo shows the limit of an LXC container; `sysinfo` shows its host's.
static SYSTEM_BYTES: LazyLock<usize> = LazyLock::new(|| {
    let text = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let kib = |line: &str| line.strip_prefix("MemTotal:")?.trim().strip_suffix(" kB")?.parse::<usize>().ok();
    text.lines().find_map(kib).unwrap_or(0) * 1024
});

/// The memory that the process may take, in bytes: the machine's, or the lowest limit of its control groups.
pub fn host_bytes() -> usize {
    let mut least = if *SYSTEM_BYTES > 0 { *SYSTEM_BYTES } else { usize::MAX };
    for line in std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default().lines() {
        let (root, file, group) = match (line.strip_prefix("0::"), line.split_once(":memory:")) {
            (Some(group), _) => ("/sys/fs/cgroup", "memory.max", group),
            (_, Some((_, group))) => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => continue,
        };
        for group in Path::new(group).ancestors() {
            let text =
                std::fs::read_to_string(format!("{root}{}/{file}", group.display())).unwrap_or_default();
            least = least.min(text.trim().parse().unwrap_or(usize::MAX));
        }
    }
    least
}

/// The process as it was started; `listeners` and `supervisor` as INFO shows them.
pub fn process(
    config_file: Option<&Path>,
    listeners: Vec<String>,
    supervisor: &'static str,
    now_ms: i64,
) -> Process {
    let os = nix::sys::utsname::uname().map_or_else(
        |_| "Linux".to_string(),
        |u| {
            let part = |s: &std::ffi::OsStr| s.to_string_lossy().into_owned();
            format!("{} {} {}", part(u.sysname()), part(u.release()), part(u.machine()))
        },
    );
    let _ = STARTUP_USED.set(memory::used());
    let run_id: String =
        (0..40).map(|_| char::from(b"0123456789abcdef"[rand::random_range(0..16)])).collect();
    Process {
        pid: std::process::id(),
        run_id,
        os,
        started_ms: now_ms,
        executable: std::env::current_exe().map_or(String::new(), |p| p.display().to_string()),
        config_file: config_file.map_or(String::new(), |p| p.display().to_string()),
        listeners,
        tls: None,
        supervisor,
        shutdown: None,
        cannot_exit: false,
    }
}

/// The age at which the figures of the system and the allocator are read again, in ms. Redis samples them as often.
const SAMPLE_MS: u64 = 100;

/// The process's physical memory and the allocator's figures. Reading them costs many times as much as the rest of INFO.
fn sampled_memory() -> (usize, AllocatorFigures) {
    static LAST: Mutex<Option<(u64, usize, AllocatorFigures)>> = Mutex::new(None);
    let (mut last, now_ms) = (LAST.lock(), clock::monotonic_ms());
    if let Some((read_ms, rss, figures)) = *last
        && now_ms < read_ms + SAMPLE_MS
    {
        return (rss, figures);
    }
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let rss =
        statm.split(' ').nth(1).and_then(|pages| pages.parse::<usize>().ok()).unwrap_or(0) * page_size();
    let figures = memory::allocator_figures().unwrap_or_default();
    *last = Some((now_ms, rss, figures));
    (rss, figures)
}

/// The memory figures. The program's own count is current.
pub fn memory_now() -> Memory {
    let (rss, figures) = sampled_memory();
    memory::flush();
    let used = memory::used();
    Memory {
        used,
        peak: memory::peak().max(used),
        startup: STARTUP_USED.get().copied().unwrap_or(0),
        rss,
        allocated: figures.allocated,
        active: figures.active,
        resident: figures.resident,
        muzzy: figures.muzzy,
        system: *SYSTEM_BYTES,
    }
}

fn page_size() -> usize {
    nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE).ok().flatten().map_or(4096, |n| n as usize)
}

/// The current processor time.
pub fn cpu_now() -> Cpu {
    let us = |t: TimeVal| (t.tv_sec() * 1_000_000 + t.tv_usec()).max(0) as u64;
    let read = |who| getrusage(who).map_or((0, 0), |u| (us(u.system_time()), us(u.user_time())));
    let (system_us, user_us) = read(UsageWho::RUSAGE_SELF);
    let (children_system_us, children_user_us) = read(UsageWho::RUSAGE_CHILDREN);
    let (thread_system_us, thread_user_us) =
        crate::worker::time_of_first().unwrap_or_else(|| read(UsageWho::RUSAGE_THREAD));
    Cpu { system_us, user_us, children_system_us, children_user_us, thread_system_us, thread_user_us }
}

/// Turns the engine's running totals into rates.
#[derive(Debug, Default)]
pub struct EngineRates(RateMeter<7>);

impl EngineRates {
    /// Takes a sample at `now_ms` (monotonic) and refreshes the rates that INFO shows.
    pub fn sample(&mut self, core: &mut Core, now_ms: u64) {
        let stats = &core.engine.figures.stats;
        let totals = [
            stats.commands,
            stats.net_input_bytes,
            stats.net_output_bytes,
            stats.net_repl_input_bytes,
            stats.net_repl_output_bytes,
            stats.cycles.count,
            stats.cycles.ns,
        ];
        self.0.sample(totals, now_ms);
        let kib = |i: usize| self.0.mean(i) / 1024.0;
        let rates = &mut core.engine.figures.facts.rates;
        rates.ops = self.0.mean(0) as u64;
        rates.input_kib = kib(1);
        rates.output_kib = kib(2);
        rates.repl_input_kib = kib(3);
        rates.repl_output_kib = kib(4);
        rates.cycles = self.0.mean(5) as u64;
        rates.cycle_us = (self.0.mean(6) / self.0.mean(5) / 1000.0).ceil() as u64;
    }
}
