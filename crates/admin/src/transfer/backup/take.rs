//! Takes a snapshot of each master, all of one moment, and checks the files.
//!
//! Every master holds back writes (CLIENT PAUSE). Each is then asked for a snapshot as a replica asks, and answers
//! FULLRESYNC once the snapshot's content is fixed. After the last of those answers writes go on, long before the data
//! have arrived. The pause has a time limit on the nodes, so it also ends if this program is killed.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use redoubt_persist::rdb::SYNC_EVERY_BYTES;
use redoubt_persist::rdb::{Checksum, outline};

use super::room::Room;
use super::{Entry, Summary, cannot_write, create, files_of, keep_earlier, make_folder, partial, publish};
use crate::interrupt::Careful;
use crate::link::sync::{self, no_snapshot, place_of_snapshot, read_line, want_snapshot};
use crate::link::{Batch, Link};
use crate::transfer::joined_thread;
use crate::transfer::source::Source;
use crate::transfer::spool::{Cursor, Spool};
use crate::{Admin, Result};

/// The longest wait for a moment at which no master takes another snapshot.
const LONGEST_WAIT: Duration = Duration::from_secs(3600);

/// The backup to take.
pub struct Order<'a> {
    /// The nodes. Each master among them is asked for a snapshot.
    pub table: &'a [Entry],
    /// Where the files go. It is made if it is missing.
    pub directory: &'a Path,
    /// The space that has to stay free there.
    pub room: &'a Room,
    /// The longest time for which writes wait. With zero, each snapshot is of its own moment.
    pub pause: Duration,
    /// The value of [`Summary::name`].
    pub name: Option<String>,
}

/// The two connections to a master.
struct Master {
    commands: Link,
    snapshot: Link,
}

/// Takes a backup. `table_now` surveys the nodes again, once the snapshots have begun.
pub fn take(
    admin: &Admin,
    order: Order<'_>,
    table_now: impl FnOnce() -> Result<Vec<Entry>>,
) -> Result<Summary> {
    let Order { table, directory, room, pause, name } = order;
    let files = files_of(table, directory);
    room.demand()?;
    make_folder(directory).map_err(cannot_write(directory))?;
    let masters = table.iter().filter(|entry| entry.is_master()).map(|entry| admin.connect(&entry.address()));
    let masters = masters.collect::<Result<Vec<_>>>()?;
    await_idle(admin, &masters)?;
    let masters = masters.into_iter().map(|commands| prepare(admin, commands)).collect::<Result<Vec<_>>>()?;
    begin_snapshots(admin, &masters, pause)?;
    if !have_same_masters(table, &table_now()?) {
        return Err("Slots or roles changed while the snapshots began. Run this again when the reshard or failover is over.".into());
    }
    let keys = download_all(admin, masters, &files, room)
        .and_then(|()| check_all(admin, &files))
        .inspect_err(|_| files.iter().for_each(|file| drop(fs::remove_file(partial(file)))))?;
    if let Some(folder) = keep_earlier(directory, table).map_err(cannot_write(directory))? {
        admin
            .out
            .say(format_args!("*** The earlier backup is now in {}, until you delete it.", folder.display()));
        admin.out.record("replaced", folder);
    }
    let mut summary = Summary { keys, name, ..Summary::default() };
    publish(directory, table, &mut summary).map_err(cannot_write(directory))?;
    Ok(summary)
}

fn have_same_masters(before: &[Entry], now: &[Entry]) -> bool {
    let [before, now] = [before, now].map(|table| {
        let masters = table.iter().filter(|entry| entry.is_master());
        masters
            .map(|it| (it.address(), &it.name, &it.slots, &it.migrating, &it.importing))
            .collect::<Vec<_>>()
    });
    before == now
}

/// Waits until no master is busy with a snapshot, since a node takes one at a time. Otherwise the writes of all shards
/// would wait for that one too.
fn await_idle(admin: &Admin, masters: &[Link]) -> Result {
    admin.wait_at_most(LONGEST_WAIT, || {
        // Ask all, since a node's `timeout` closes a connection that stays idle.
        let infos =
            masters.iter().map(|master| master.info("INFO persistence")).collect::<Result<Vec<_>>>()?;
        for (master, info) in masters.iter().zip(infos) {
            if info.rdb_bgsave_in_progress || info.aof_rewrite_in_progress {
                let (address, key) = (&master.address, info.current_save_keys_processed);
                return Ok(Some(format!("{address} is busy with another snapshot, at key {key}.")));
            }
        }
        Ok(None)
    })
}

/// Opens the connection on which a master is asked for its snapshot.
fn prepare(admin: &Admin, commands: Link) -> Result<Master> {
    let (snapshot, info) = (admin.connect(&commands.address)?, commands.info("INFO")?);
    snapshot.accept(want_snapshot(&snapshot, &info)?)?;
    // With `capa eof` a node needs no disk for the snapshot, but first waits for `repl-diskless-sync-delay`. A cluster's
    // masters have to begin at once, since writes wait for them.
    if !info.cluster_enabled {
        snapshot.call("REPLCONF capa eof")?;
    }
    Ok(Master { commands, snapshot })
}

fn begin_snapshots(admin: &Admin, masters: &[Master], pause: Duration) -> Result {
    if pause.is_zero() {
        return cut(masters, admin.timeout).map(drop);
    }
    let (_careful, start) = (Careful::begin(), Instant::now());
    let hold = format!("CLIENT PAUSE {} WRITE", pause.as_millis());
    let held = masters.iter().try_for_each(|master| master.commands.call(&hold).map(drop));
    let current = held.and_then(|()| cut(masters, pause));
    let took = start.elapsed();
    // If CLIENT UNPAUSE fails, the pause ends at its time limit.
    masters.iter().for_each(|master| drop(master.commands.call("CLIENT UNPAUSE")));
    if !current? || took >= pause {
        return Err(
            "The snapshots did not all begin while writes waited. Run this again, or raise --cluster-pause."
                .into(),
        );
    }
    admin.out.say(format_args!(
        ">>> All shards are cut at one moment. Writes waited for {} ms.",
        took.as_millis()
    ));
    admin.out.record("pause_ms", took.as_millis() as u64);
    Ok(())
}

/// Requests the snapshots. Returns whether each includes all writes so far: a node may reuse an older one that a
/// replica requested.
fn cut(masters: &[Master], timeout: Duration) -> Result<bool> {
    let mut offsets = Vec::new();
    for master in masters {
        offsets.push(master.commands.info("INFO replication")?.master_repl_offset.unwrap_or(0));
        master.snapshot.send(&Batch::from_iter(["PSYNC ? -1"]))?;
    }
    let mut current = true;
    for (Master { snapshot: link, .. }, offset) in masters.iter().zip(offsets) {
        let line = read_line(link, timeout)?;
        current &= place_of_snapshot(&line).ok_or_else(|| no_snapshot(link, &line))?.1 >= offset;
    }
    Ok(current)
}

/// Downloads all snapshots in parallel, because a master drops a reader that keeps it waiting.
fn download_all(admin: &Admin, masters: Vec<Master>, files: &[PathBuf], room: &Room) -> Result {
    for master in &masters {
        admin.out.say(format_args!(">>> Node {} -> Saving RDB...", master.snapshot.address));
    }
    let bar = &admin.out.progress(0, "bytes");
    std::thread::scope(|scope| {
        let threads: Vec<_> = masters
            .into_iter()
            .zip(files)
            .map(|(master, file)| scope.spawn(move || download(&master.snapshot, &partial(file), room, bar)))
            .collect();
        threads.into_iter().try_for_each(joined_thread)
    })
}

fn download(link: &Link, path: &Path, room: &Room, bar: &ProgressBar) -> Result {
    let mut file = create(path).map_err(cannot_write(path))?;
    let mut unsynced = 0;
    let write = |chunk: &[u8]| {
        bar.inc(chunk.len() as u64);
        bar.set_length(bar.position().max(bar.length().unwrap_or(0)));
        file.write_all(chunk).map_err(cannot_write(path))?;
        // One sync of the whole file would hold up a node that shares the disk.
        unsynced += chunk.len() as u64;
        if unsynced >= SYNC_EVERY_BYTES {
            unsynced = 0;
            file.sync_data().map_err(cannot_write(path))?;
            room.demand()?;
        }
        Ok(())
    };
    sync::download(link, |size| bar.inc_length(size), write)?;
    file.sync_all().map_err(cannot_write(path))
}

/// Reads the files back as a restore would. Returns the number of keys, if all could be read.
fn check_all(admin: &Admin, files: &[PathBuf]) -> Result<Option<u64>> {
    let (mut keys, mut is_counted) = (0, true);
    for file in files.iter().map(|file| partial(file)) {
        match Source::of_snapshot(&file)?.count_keys(admin) {
            Ok(count) => keys += count,
            // A peer's snapshot may hold a module's values. It is a good backup all the same, for that program.
            Err(error) if checksum_at_end(&file) == Some(Checksum::Valid) => {
                is_counted = false;
                admin.out.say(format_args!(
                    "[WARNING] A snapshot has arrived whole, but a node of Redoubt cannot load it. {error}"
                ));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(is_counted.then_some(keys))
}

fn checksum_at_end(path: &Path) -> Option<Checksum> {
    let spool = File::open(path).and_then(Spool::of_file).ok()?;
    outline::check_sum(&mut Cursor::new(&spool, 0), spool.range().end).ok()
}
