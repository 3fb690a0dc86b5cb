//! The table of the files that nodes and Sentinels keep. The tests of `init`'s deployments look for files that it lacks.

/// The names, in which `*` stands for any text, and what the files hold.
#[rustfmt::skip]
const FILES: &[(&[&str], &str)] = &[
    (&["dump.rdb", "appendonlydir"], "[The data](backups.md#a-nodes-own-files), in Redis's formats."),
    (&["dump.rdb.insync"], "The node's [membership of the in-sync set](in-sync.md#a-restart-with-all-data)."),
    (&["dump.rdb.lineage"], "Shows that the node has taken part in replication, for [the rejoin guard](last-copy.md#the-rejoin-guard). Only its existence counts."),
    (&["dump.rdb.newer"], "Shows whether the snapshot or the append-only file is the newer one after `appendonly` was changed at run time, so that [a start loads that one](troubleshooting.md#a-program-does-not-start)."),
    (&["dump.rdb.older"], "Identifies the node's own snapshot if the configuration lacks `appendonly yes`, so that a start can tell it from a backup that was put there."),
    (&["dump.rdb.replica"], "Identifies the master that a replica has copied, so that the replica can protect [the last copy](last-copy.md) after a restart."),
    (&["dump.rdb.seal"], "Identifies the snapshot left at shutdown, so that the node notices if `dump.rdb` was replaced."),
    (&["dump.rdb.state", "sentinel.state"], "The role, the votes and the changed settings of a member with [`config-read-only yes`](#files-that-are-only-read). These files may hold passwords."),
    (&["*.restore"], "[Marks the data as restored from a backup](backups.md#what-declares-a-restore)."),
    (&["dump.rdb.aside*", "*.unloaded-*"], "Data that were [set aside](last-copy.md#what-is-replaced-is-set-aside). Delete these files when you no longer need the data."),
    (&["appendonly.aof.cut-*"], "The ends that the node has cut off its append-only file: all those of its starts, and as `*.spare` the last ten of failovers. Keep them if a power cut, a bad disk or `redoubtctl recover` has lost data. Otherwise you can delete them, since the master has every write in them that a client was told of. If the free space is less than twice its data files, the node deletes the spare ones."),
    (&["*.damaged-*"], "Files that the member found [damaged](troubleshooting.md#a-data-file-is-damaged). Delete them when you have checked the disk."),
    (&["mark-*"], "Kept in `runtime-dir`. Holds a replication offset that [a killed node](in-sync.md#a-restart-with-all-data) uses at restart to check that its append-only file has every acknowledged write."),
    (&["nodes.conf"], "A cluster node's id, votes and slots, in Redis's format."),
    (&["nodes.conf.insync"], "The records of in-sync sets that this node keeps as a [voter](concepts.md#glossary), and a copy of `nodes.conf`."),
    (&["*.history"], "The events of [`history`](monitoring.md#what-happened), one JSON object a line. You can delete this file while its node or Sentinel is stopped."),
    (&["*.scripts"], "Script calls that a Sentinel has yet to run."),
    (&[".*.reserve"], "Reserves space so that a Sentinel can save its votes on a full disk. The file may hold the previous configuration, with its passwords."),
    (&["*.lock"], "Keeps a second process from using the same files."),
];

/// The patterns of all names that the manual explains.
pub fn patterns() -> impl Iterator<Item = &'static str> {
    FILES.iter().flat_map(|(names, _)| *names).copied()
}

#[test]
fn the_manual_lists_the_files() {
    let rows = FILES.iter().map(|(names, contents)| format!("| `{}` | {contents} |", names.join("`, `")));
    crate::check_table("docs/configuration.md", "| file | contents |", rows);
}
