//! Samples the memory, disk, threads and descriptors of the soak's programs, and checks that they stay level.
//!
//! The first quarter of a run fills backlogs, files and the archive. After it, usage rises and falls with roles and
//! rewrites. So a series is level if its median in the last quarter is hardly above its peak in the second.

use std::collections::BTreeMap;
use std::fmt;

use super::faults::STEADY_HOST;
use crate::archive::SHARED;
use crate::site::Site;

/// Prints a name and a number on each line. A file without a name, such as the archiver's spool, takes room too. A node's
/// allocations beside its backlog show a leak that huge pages would hide in its resident memory.
const MEASURE: &str = r#"for unit in $(systemctl show -P Id 'redoubt-*.service'); do
        cd /proc/$(systemctl show -P MainPID $unit); unit=${unit%.service}
        awk -v unit=$unit '/^RssAnon:/ { print unit, "memory KiB", $2 } /^Threads:/ { print unit, "threads", $2 }' status
        echo $unit descriptors $(ls fd | wc -l); echo $unit process ${PWD##*/}
    done
    for file in /etc/redoubt/node-*.conf; do
        port=${file//[^0-9]}
        REDISCLI_AUTH=$(awk '/^requirepass/ { print $2 }' $file) redis-cli --tls --cacert /etc/redoubt/tls/ca.crt -p $port INFO memory |
            awk -F : -v unit=redoubt-node@$port '{ bytes[$1] = $2 }
                END { print unit, "allocated KiB", int((bytes["used_memory"] - bytes["mem_total_replication_buffers"]) / 1024) }'
    done
    { find /var/{lib,log}/redoubt -type f -printf '%k %p\n'; find -L /proc/[0-9]*/fd -maxdepth 1 -type f -links 0 -printf '%k\n'; } |
        awk '{ sum[$2 ~ /damaged-|\.aside/] += $1 } END { print "disk KiB", sum[0]; print "kept copies KiB", sum[1] + 0 }'"#;

/// The samples of each series, one after each fault.
#[derive(Default)]
pub struct Usage(BTreeMap<String, Vec<u64>>);

impl Usage {
    pub fn sample(&mut self, site: &Site) {
        let archive = format!("echo archive KiB $(du -sk {SHARED} | cut -f 1)");
        for (host, machine) in site.machines.iter().enumerate() {
            for line in machine.run(&["bash", "-c", if host < 3 { MEASURE } else { &archive }]).lines() {
                let (name, number) = line.rsplit_once(' ').unwrap();
                let is_process = name.ends_with("process");
                if is_process && host != STEADY_HOST {
                    continue;
                }
                let series = self.0.entry(format!("10.0.0.{} {name}", host + 1)).or_default();
                series.push(number.parse().expect(line));
                assert!(!name.contains("allocated") || number != "0", "the node has not answered: {line}");
                assert!(!is_process || series.first() == series.last(), "the steady host has a new {name}");
            }
        }
    }

    /// Requires that all is level but the damaged files and the data set aside, which a member never deletes.
    pub fn check(&self) {
        let bounded = self.0.iter().filter(|(name, _)| !name.contains("kept copies"));
        let growing = Vec::from_iter(bounded.filter(|(name, series)| !is_level(name, series)));
        assert!(growing.is_empty(), "these grow: {growing:?}");
    }
}

/// The median and the peak of each quarter.
fn quarters(series: &[u64]) -> [(u64, u64); 4] {
    std::array::from_fn(|at| {
        let mut quarter = series[at * series.len() / 4..((at + 1) * series.len()).div_ceil(4)].to_vec();
        quarter.sort();
        (quarter[quarter.len() / 2], quarter[quarter.len() - 1])
    })
}

fn is_level(name: &str, series: &[u64]) -> bool {
    let [_, (_, peak), _, (median, _)] = quarters(series);
    // With huge pages, each full synchronisation leaves a node with another amount of resident memory.
    let percent = if name.contains("node@") && name.ends_with("memory KiB") { 15 } else { 5 };
    median <= peak + if name.ends_with("KiB") { (peak * percent / 100).max(1024) } else { 2 }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "The median and the peak of each quarter:")?;
        self.0.iter().try_for_each(|(name, series)| writeln!(f, "{name:40} {:?}", quarters(series)))
    }
}

#[test]
fn a_leak_is_told_from_a_file_that_is_rewritten() {
    let series = |at_fault: fn(u64) -> u64| Vec::from_iter((0..200).map(at_fault));
    assert!(is_level("disk KiB", &series(|fault| 100_000 + fault % 45 * 2000)));
    assert!(!is_level("memory KiB", &series(|fault| 200_000 + fault * 500)));
    assert!(!is_level("node@6379 memory KiB", &series(|fault| 200_000 + fault * 1000)));
    assert!(!is_level("node@6379 allocated KiB", &series(|fault| 140_000 + fault * 120)));
    assert!(!is_level("descriptors", &series(|fault| 30 + fault / 20)));
}
