//! Measures the type and the size of keys: those of a recording's sample, and others that are drawn at random.
//!
//! Each command takes constant time, and none returns a large value, so a server's other clients hardly wait.

use std::collections::{BTreeMap, HashSet};

use redoubt_admin::deployment::side::Side;
use redoubt_admin::link::{Batch, Link, items, strings, text};
use redoubt_admin::{Error, Result};
use redoubt_wire::resp::value::Value;
use redoubt_wire::slots::key_slot;
use redoubt_workload::observer::SampledKey;
use redoubt_workload::recording::{Content, Data, Kind, MOST_NAME_BYTES, Shape};

use crate::ctl::Ctl;

/// The number of keys that stand for all that the sample does not touch.
const DRAWN_KEYS: u64 = 1_000;
const KEYS_AT_ONCE: usize = 100;
/// An element is read only if the key's elements are this small on average. Otherwise its memory tells their size.
const SMALL_ELEMENT_BYTES: i64 = 16 << 10;
/// Each type, with the command for its length, and the one that returns an element, before and after the key.
const TYPES: [(&str, Kind, &str, &str, &str); 6] = [
    ("string", Kind::String, "STRLEN", "", ""),
    ("list", Kind::List, "LLEN", "LRANGE", "0 0"),
    ("set", Kind::Set, "SCARD", "SRANDMEMBER", "1"),
    ("zset", Kind::Zset, "ZCARD", "ZRANGE", "0 0"),
    ("hash", Kind::Hash, "HLEN", "HRANDFIELD", "4 WITHVALUES"),
    ("stream", Kind::Stream, "XLEN", "XRANGE", "- + COUNT 1"),
];

/// The shapes of the `sampled` keys, and the deployment's data.
pub fn measure(ctl: &Ctl, side: &Side, sampled: &[SampledKey]) -> Result<(Vec<Shape>, Data)> {
    let masters = side.masters()?;
    let (mut links, mut data) = (Vec::new(), Data::default());
    // For each master and database: the number of its keys, and the indices of those that are sampled.
    let mut places = BTreeMap::<(usize, u32), (u64, Vec<usize>)>::new();
    for master in &masters.all {
        let link = side.connect(&master.address)?;
        // A measured key should not seem used to LRU and LFU. Redis before 7.2 refuses this.
        link.try_call("CLIENT NO-TOUCH ON")?;
        let info = link.info("INFO")?;
        data.memory_bytes += info.used_memory_dataset;
        for (db, database) in info.databases {
            data.keys += database.keys.unwrap_or(0);
            places.entry((links.len(), db)).or_default().0 = database.keys.unwrap_or(0);
        }
        links.push(link);
    }
    for (index, key) in sampled.iter().enumerate().filter(|(_, key)| !key.starts_empty) {
        if let Some(place) =
            masters.owner_of(key_slot(&key.name)).and_then(|at| places.get_mut(&(at, key.db)))
        {
            place.1.push(index);
        }
    }
    let mut shapes = Vec::from_iter(sampled.iter().map(|key| shape(&key.name, Content::default())));
    let bar = ctl.out.progress(sampled.len() as u64, "keys");
    for ((master, db), (keys, indices)) in places {
        let link = &links[master];
        // The databases of a master come in rising order, so 0 is never selected. A cluster may refuse that.
        if db != 0 {
            link.call(format!("SELECT {db}"))?;
        }
        let names = Vec::from_iter(indices.iter().map(|index| &sampled[*index].name[..]));
        for (names, indices) in names.chunks(KEYS_AT_ONCE).zip(indices.chunks(KEYS_AT_ONCE)) {
            for (index, content) in indices.iter().zip(contents(link, names)?) {
                shapes[*index].content = content;
            }
            bar.inc(names.len() as u64);
        }
        let known = HashSet::<&[u8]>::from_iter(names);
        let draws = vec!["RANDOMKEY"; (DRAWN_KEYS * keys).div_ceil(data.keys.max(1)).min(4 * keys) as usize];
        for draws in draws.chunks(KEYS_AT_ONCE) {
            let replies = link.call_all(&Batch::from_iter(draws)).map_err(needs_reads)?;
            let names = Vec::from_iter(
                replies.iter().filter_map(Value::as_bytes).filter(|name| !known.contains(name)),
            );
            let drawn =
                names.iter().zip(contents(link, &names)?).filter(|(_, content)| content.kind != Kind::None);
            data.shapes.extend(drawn.map(|(name, content)| shape(name, content)));
        }
    }
    Ok((shapes, data))
}

fn shape(name: &[u8], content: Content) -> Shape {
    Shape { slot: key_slot(name), key_bytes: name.len().min(MOST_NAME_BYTES as usize) as u32, content }
}

/// The content of each of these keys. A key that changes its type or its master meanwhile counts as missing.
fn contents(link: &Link, names: &[&[u8]]) -> Result<Vec<Content>> {
    let mut batch = Batch::default();
    for name in names {
        batch.push(&[b"TYPE", name]);
        batch.push(&[b"PTTL", name]);
    }
    let (replies, mut found) = (answers(link, &batch)?, Vec::new());
    let (mut contents, mut batch) = (vec![Content::default(); names.len()], Batch::default());
    for (at, [kind, ttl]) in replies.as_chunks().0.iter().enumerate() {
        if let Some(row) = TYPES.iter().find(|row| row.0 == text(kind)) {
            contents[at].expires = ttl.as_integer() >= Some(0);
            batch.push(&[row.2.as_bytes(), names[at]]);
            batch.push(&[b"MEMORY", b"USAGE", names[at]]);
            found.push((at, row));
        }
    }
    // Some services refuse MEMORY, so its errors are passed over.
    let (replies, mut batch, mut asked) = (link.try_all(&batch)?, Batch::default(), Vec::new());
    for ((at, (_, kind, _, before, after)), [length, memory]) in found.into_iter().zip(replies.as_chunks().0)
    {
        demand_allowed(link, length)?;
        let (Some(length), content) = (length.as_integer(), &mut contents[at]) else { continue };
        let (count, element_bytes) =
            (length.try_into().unwrap_or(u32::MAX), memory.as_integer().unwrap_or(0) / length.max(1));
        (content.kind, content.elements) = (*kind, count);
        if *kind == Kind::String {
            (content.elements, content.value_bytes) = (1, count);
        } else if element_bytes > SMALL_ELEMENT_BYTES {
            set_sizes(content, element_bytes as usize, 0);
        } else {
            let words = [before.as_bytes(), names[at]].into_iter().chain(after.split(' ').map(str::as_bytes));
            batch.push(&Vec::from_iter(words));
            asked.push(at);
        }
    }
    for (at, reply) in asked.into_iter().zip(answers(link, &batch)?) {
        let (content, parts) = (&mut contents[at], strings(&reply));
        let bytes = |parts: &[&[u8]]| parts.iter().map(|part| part.len()).sum::<usize>();
        match content.kind {
            Kind::Hash => {
                let (fields, pairs) =
                    (Vec::from_iter(parts.iter().copied().step_by(2)), (parts.len() / 2).max(1));
                set_sizes(content, (bytes(&parts) - bytes(&fields)) / pairs, bytes(&fields) / pairs);
            }
            Kind::Stream => {
                let fields = items(&reply).first().and_then(|entry| items(entry).get(1));
                set_sizes(content, fields.map_or(0, |fields| bytes(&strings(fields))), 0);
            }
            _ => set_sizes(content, bytes(&parts), 0),
        }
    }
    Ok(contents)
}

/// Notes the size of an element, and of a hash's field. The element of a set is its name.
fn set_sizes(content: &mut Content, element_bytes: usize, field_bytes: usize) {
    let is_set = matches!(content.kind, Kind::Set | Kind::Zset);
    let (name, value) = if is_set { (element_bytes, 0) } else { (field_bytes, element_bytes) };
    (content.name_bytes, content.value_bytes) =
        (name.min(MOST_NAME_BYTES as usize) as u32, value.min(512 << 20) as u32);
}

/// The replies to a batch, among which may be errors about single keys.
fn answers(link: &Link, batch: &Batch) -> Result<Vec<Value>> {
    let replies = link.try_all(batch)?;
    replies.iter().try_for_each(|reply| demand_allowed(link, reply))?;
    Ok(replies)
}

fn demand_allowed(link: &Link, reply: &Value) -> Result {
    match reply.error_text() {
        Some(error) if error.starts_with(b"NOPERM") => {
            link.accept(reply.clone()).map(drop).map_err(needs_reads)
        }
        _ => Ok(()),
    }
}

fn needs_reads(error: Error) -> Error {
    error.advise("A recording measures keys, so its user needs `~* +@read`.")
}
