//! `restore`: reads the snapshots of a backup, and sends each key to the master that owns its slot today.
//!
//! All files are read to their end before the first key is sent, so a damaged backup changes nothing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use redoubt_persist::rdb::{EncodeOptions, Encoder, Head, Item, RdbLoader, ReadOptions, ValueLimits};
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::{SLOT_COUNT, key_slot};

use super::args::Restore;
use super::backup::{Entry, TABLE};
use super::check;
use super::survey::{Node, Survey, ranges_text};
use crate::link::{Batch, is_error};
use crate::{Admin, Result};

/// The number of bytes collected for a master before they are sent.
const BATCH_BYTES: usize = 64 * 1024;

/// A snapshot file, and the slots whose keys are restored from it. Its other keys are left over from a migration, and
/// no client could see them.
struct Part {
    file: PathBuf,
    slots: SlotSet,
}

pub(super) fn run(admin: &Admin, args: &Restore) -> Result {
    let out = &admin.out;
    let (mut parts, mut strays) = parts(&args.directory)?;
    if args.merge_strays {
        parts.append(&mut strays);
    }
    // A key of an open slot may appear in two files. The owner's copy must win: it comes last if keys are replaced,
    // else first.
    if args.replace {
        parts.reverse();
    }
    let survey = admin.survey(&args.entry)?;
    check::demand_health(admin, &survey, "before restoring")?;
    out.say(format_args!(">>> Reading the backup in {}", args.directory.display()));
    let missing = parts.iter().fold(SlotSet::full(), |rest, part| rest.without(&part.slots));
    if !missing.is_empty() {
        out.say(format_args!("[WARNING] The backup lacks the slots {}.", ranges_text(&missing)));
    }
    let mut left_out = 0;
    read(&strays, |item| {
        left_out += u64::from(matches!(item, Item::Key(_)));
        Ok(())
    })?;
    if left_out > 0 {
        out.say(format_args!(
            "[WARNING] {left_out} keys are left out: a master was importing their slots, but the owner was not moving them. They may \
             be from an old snapshot. --cluster-merge-stray-keys restores them too."
        ));
    }
    out.record("left_out", left_out);
    let (mut total, mut libraries) = (0, BTreeSet::new());
    read(&parts, |item| {
        match item {
            Item::Key(_) => total += 1,
            Item::Function(code) => drop(libraries.insert(code)),
            _ => {}
        }
        Ok(())
    })?;
    out.say(format_args!("*** Restoring {total} keys and {} function libraries", libraries.len()));
    out.record("keys", total);
    if admin.stops_here() {
        return Ok(());
    }
    let present = survey.masters().map(|node| node.link.count("DBSIZE")).sum::<Result<u64>>()?;
    if present > 0 {
        let fate = if args.replace { "are overwritten" } else { "keep their values" };
        out.say(format_args!("*** The cluster holds {present} keys. Those that the backup has too {fate}."));
        out.confirm("Restore into this cluster? (type 'yes' to accept): ")?;
    }
    admin.until_up(&survey)?;
    for node in survey.masters() {
        let mut batch = Batch::default();
        for code in &libraries {
            match args.replace {
                true => batch.push(&[b"FUNCTION", b"LOAD", b"REPLACE", code]),
                false => batch.push(&[b"FUNCTION", b"LOAD", code]),
            }
        }
        flush(node, &mut batch)?;
    }
    let kept = send_keys(admin, &survey, &parts, total, args.replace)?;
    out.record("kept", kept);
    if kept > 0 {
        out.say(format_args!(
            "*** {kept} keys existed and keep their values. --cluster-replace overwrites them."
        ));
    }
    out.say(format_args!("[OK] Restored {} keys.", total.saturating_sub(kept)));
    Ok(())
}

/// The parts that clients could reach, those of the owners first; and the parts with stray keys (see `strays.rs`).
fn parts(directory: &Path) -> Result<(Vec<Part>, Vec<Part>)> {
    let path = directory.join(TABLE);
    let bad = |why: &dyn std::fmt::Display| {
        format!("Cannot read {}: {why}. Name the directory of a finished backup.", path.display())
    };
    let text = std::fs::read(&path).map_err(|error| bad(&error))?;
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&text);
    let table: Vec<Entry> = serde_json::from_slice(text).map_err(|error| bad(&error))?;
    let open = table.iter().flat_map(|entry| entry.importing.keys().chain(entry.migrating.keys()));
    let mut named = table.iter().flat_map(|entry| entry.slots.iter().flatten()).chain(open);
    if let Some(slot) = named.find(|slot| **slot >= SLOT_COUNT) {
        return Err(bad(&format_args!("there is no slot {slot}")));
    }
    let masters = || table.iter().filter(|entry| entry.replicate.is_none());
    // A target that has failed over is a replica by now, or is missing: then any master may be its successor.
    let leads_to = |target: &String, entry: &Entry| {
        let target = table.iter().find(|other| other.name == *target);
        target.is_none_or(|target| *target.replicate.as_ref().unwrap_or(&target.name) == entry.name)
    };
    let (mut parts, mut imports, mut strays) = (Vec::new(), Vec::new(), Vec::new());
    for entry in masters() {
        let slots: SlotSet =
            entry.slots.iter().filter_map(|range| Some(*range.first()?..=*range.last()?)).flatten().collect();
        let moves =
            masters().flat_map(|source| &source.migrating).filter(|(_, target)| leads_to(target, entry));
        let imported = moves.map(|(slot, _)| *slot).collect::<SlotSet>().without(&slots);
        let stray = entry.importing.keys().copied().collect::<SlotSet>().without(&imported).without(&slots);
        for (list, slots) in [(&mut parts, slots), (&mut imports, imported), (&mut strays, stray)] {
            list.extend((!slots.is_empty()).then(|| Part { file: entry.file(directory), slots }));
        }
    }
    parts.append(&mut imports);
    if parts.is_empty() { Err(bad(&"it names no master with slots")) } else { Ok((parts, strays)) }
}

fn read(parts: &[Part], mut take: impl FnMut(Item) -> Result) -> Result {
    let options = ReadOptions::with_limits(ValueLimits::with_seed(rand::random()));
    for Part { file, slots } in parts {
        let bad = |error| format!("Cannot read {}: {error}", file.display());
        for items in RdbLoader::open(file, &options).map_err(bad)? {
            for item in items.map_err(bad)? {
                match &item {
                    Item::Key(key) if key.db != 0 => {
                        return Err(format!(
                            "{} has keys in database {}. Only database 0 can be restored.",
                            file.display(),
                            key.db
                        ));
                    }
                    Item::Key(key) if !slots.contains(key_slot(&key.key)) => {}
                    _ => take(item)?,
                }
            }
        }
    }
    Ok(())
}

/// Sends the keys to their masters. Returns how many already existed and were left alone.
fn send_keys(admin: &Admin, survey: &Survey, parts: &[Part], total: u64, replace: bool) -> Result<u64> {
    let bar = admin.out.progress(total, "keys");
    let mut encoder = Encoder::new(&EncodeOptions::default());
    let mut batches: Vec<Batch> = survey.nodes.iter().map(|_| Batch::default()).collect();
    let mut kept = 0;
    read(parts, |item| {
        let Item::Key(key) = item else { return Ok(()) };
        encoder.value(Head::Payload, (&key.value).into());
        // 0 means that the key never expires.
        let (expiry, payload) = (key.expiry_ms.map_or(0, |at| at.max(1)).to_string(), encoder.take_payload());
        let command: [&[u8]; 6] = [b"RESTORE", &key.key, expiry.as_bytes(), &payload, b"ABSTTL", b"REPLACE"];
        let owner = survey.owner(key_slot(&key.key))?;
        batches[owner].push(&command[..5 + usize::from(replace)]);
        if batches[owner].bytes.len() >= BATCH_BYTES {
            kept += flush(&survey.nodes[owner], &mut batches[owner])?;
        }
        bar.inc(1);
        Ok(())
    })?;
    survey.nodes.iter().zip(&mut batches).try_fold(kept, |kept, (node, batch)| Ok(kept + flush(node, batch)?))
}

/// Sends a batch and empties it. Returns how many of its keys or libraries already existed.
fn flush(node: &Node, batch: &mut Batch) -> Result<u64> {
    let mut existed = 0;
    for reply in node.link.try_all(&std::mem::take(batch))? {
        if is_error(&reply, "already exists") {
            existed += 1;
        } else {
            node.link
                .accept(reply)
                .map_err(|error| format!("{error}\nWhen that is fixed, run this again to go on."))?;
        }
    }
    Ok(existed)
}
