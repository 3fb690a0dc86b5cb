//! Reads a source to its end, and notes what each shard of the target would get.

use std::collections::BTreeMap;

use redoubt_admin::Result;
use redoubt_admin::deployment::Deployment;
use redoubt_admin::terminal::printable;
use redoubt_admin::transfer::send::{PRODUCERS_LEFT_OUT, Packer, form_for, has_expiring_fields};
use redoubt_admin::transfer::source::Source;
use redoubt_engine::scripts::library_name;
use redoubt_keyspace::object::{Object, Value};
use redoubt_persist::rdb::{Checksum, Item, RdbKey};
use redoubt_wire::slots::key_slot;

use crate::ctl::Ctl;

/// The number of parts of a large value from which its memory is estimated.
const MEMORY_SAMPLES: usize = 16;

/// A summary of the keys and functions in the source of a restore.
#[derive(Default)]
pub struct Contents {
    /// The part of each shard, in the order of [`Deployment::shards`].
    pub shares: Vec<Share>,
    /// The number of keys in each database that has any.
    pub databases: BTreeMap<u32, u64>,
    /// The keys whose time has passed since the source was written.
    pub expired: u64,
    /// The code of the function libraries, by name.
    pub libraries: BTreeMap<String, Vec<u8>>,
}

/// The keys that one shard would get.
#[derive(Default)]
pub struct Share {
    /// The keys that have not expired.
    pub keys: u64,
    /// The keys that never expire.
    pub lasting: u64,
    /// An estimate of the memory that keys and values take in a redoubt-node, without its tables.
    pub memory_bytes: u64,
    /// The bytes of all keys and payloads.
    pub sent_bytes: u64,
    /// The size of the largest payload or string, and the name of its key.
    pub largest: (u64, Vec<u8>),
    /// The smallest payload of each RDB type, with the name of its key.
    pub samples: BTreeMap<u8, (Vec<u8>, Vec<u8>)>,
}

impl Contents {
    pub fn read(ctl: &Ctl, source: &Source, deployment: &Deployment) -> Result<Contents> {
        let shards = 0..deployment.shards.len();
        let forms: Vec<_> = shards.clone().map(|at| form_for(deployment, at)).collect();
        let mut packers: Vec<_> = forms.iter().copied().map(Packer::new).collect();
        let mut contents =
            Contents { shares: shards.map(|_| Share::default()).collect(), ..Contents::default() };
        let now_ms = chrono::Utc::now().timestamp_millis();
        let warn = |text: String| ctl.out.say(format_args!("[WARNING] {}", printable(&text)));
        let mut loses_producers = false;
        source.read(ctl, |item| {
            match item {
                Item::Key(key) if key.expiry_ms.is_some_and(|at| at < now_ms) => {
                    // The key is sent all the same, since the target's clock decides.
                    contents.databases.entry(key.db).or_default();
                    contents.expired += 1;
                }
                Item::Key(key) => {
                    let slot = key_slot(&key.key);
                    let at = deployment.shards.iter().position(|shard| shard.slots.contains(slot));
                    let at =
                        at.ok_or_else(|| format!("Slot {slot} has no owner. Run `redoubtctl cluster fix`."))?;
                    *contents.databases.entry(key.db).or_default() += 1;
                    loses_producers |= key.has_producers() && !forms[at].takes_producers;
                    contents.shares[at].add(packers[at].pack(&key), key);
                }
                Item::Function(code) => {
                    let (name, _) =
                        library_name(&code).map_err(|why| format!("A library is damaged: {why}"))?;
                    if *contents.libraries.entry(name.clone()).or_insert_with(|| code.clone()) != code {
                        warn(format!(
                            "The shards differed in the library {name}. That of the first is taken."
                        ));
                    }
                }
                Item::ModuleAux { module } => warn(format!("The data of the module {module} are left out.")),
                Item::End(Checksum::Disabled | Checksum::NotChecked) => {
                    warn(
                        "A snapshot has no checksum, so damage inside of a value would go unnoticed.".into(),
                    );
                }
                _ => {}
            }
            Ok(())
        })?;
        if loses_producers {
            warn(PRODUCERS_LEFT_OUT.into());
        }
        Ok(contents)
    }

    pub fn keys(&self) -> u64 {
        self.databases.values().sum()
    }
}

impl Share {
    fn add(&mut self, payload: Vec<u8>, RdbKey { key, value, expiry_ms, .. }: RdbKey) {
        self.keys += 1;
        self.lasting += u64::from(expiry_ms.is_none() && !has_expiring_fields(&payload));
        self.sent_bytes += (key.len() + payload.len()) as u64;
        // A string is sent compressed, and the target's limit also applies to its full length.
        let length = match &value {
            Value::Bytes(bytes) => bytes.len(),
            Value::Blob(blob) => blob.len(),
            _ => 0,
        };
        let length = length.max(payload.len()) as u64;
        if length > self.largest.0 {
            self.largest = (length, key.clone());
        }
        self.memory_bytes += Object::new(&key, value, expiry_ms).memory_usage(MEMORY_SAMPLES) as u64;
        let kind = payload[0];
        if self.samples.get(&kind).is_none_or(|(sample, _)| payload.len() < sample.len()) {
            self.samples.insert(kind, (payload, key));
        }
    }
}
