//! Sends the keys of a source to the masters that own their slots today, with RESTORE.
//!
//! The keys are ordinary writes. So they reach replicas, append-only files and an in-sync set as all others do.

use redoubt_persist::rdb::{
    COMMON_VERSION, DEFAULT_VERSION, EncodeOptions, Encoder, Head, Item, MIN_WRITE_VERSION, RdbKey,
    VALKEY_VERSION, VERSION_OF_EXPIRING_FIELDS, VERSION_OF_PRODUCERS, dump_payload, payload_version,
};
use redoubt_wire::slot_set::SlotSet;
use redoubt_wire::slots::key_slot;

use super::source::Source;
use crate::deployment::{Deployment, Node};
use crate::link::{Batch, Link, is_error};
use crate::{Admin, Result};

/// The number of bytes collected for a master before they are sent.
const BATCH_BYTES: usize = 64 * 1024;

/// The form of the values that a master gets.
#[derive(Clone, Copy)]
pub struct Form {
    /// The RDB version, unless a value needs a newer one.
    pub version: u32,
    /// The master is Valkey, which has a form of its own for fields that expire.
    pub is_valkey: bool,
    /// The master takes the idempotent producers of streams. Otherwise they are left out.
    pub takes_producers: bool,
}

/// The form of values that every node of a shard reads. A master passes a payload on to its replicas as it is.
pub fn form_for(deployment: &Deployment, shard: usize) -> Form {
    let newest = |node: &Node| match (node.member.is_redoubt(), node.member.release("redis_version")) {
        (true, _) => node.setting("rdb-version").parse().unwrap_or(DEFAULT_VERSION).min(COMMON_VERSION),
        (false, None) => DEFAULT_VERSION,
        (false, Some((..7, _))) => MIN_WRITE_VERSION,
        (false, Some((7, ..2))) => DEFAULT_VERSION,
        (false, Some(_)) => COMMON_VERSION,
    };
    let version = deployment.nodes.iter().filter(|node| node.shard == shard).map(newest).min();
    let is_valkey = deployment.master_of(shard).member.release("valkey_version").is_some();
    let takes_producers =
        deployment.nodes.iter().filter(|node| node.shard == shard && node.member.answers()).all(|node| {
            !node.setting("stream-idmp-duration").is_empty()
                || node.member.release("redoubt_version") >= Some((0, 3))
                || !node.member.is_redoubt() && node.member.release("redis_version") >= Some((8, 6))
        });
    Form { version: version.unwrap_or(DEFAULT_VERSION), is_valkey, takes_producers }
}

/// Makes the payloads of RESTORE.
pub struct Packer {
    encoder: Encoder,
    is_valkey: bool,
}

impl Packer {
    /// A packer for a master that takes this form.
    pub fn new(Form { version, is_valkey, takes_producers }: Form) -> Packer {
        let mut encoder = Encoder::new(&EncodeOptions { version, ..EncodeOptions::default() });
        if !takes_producers {
            encoder.leave_out_producers();
        }
        Packer { encoder, is_valkey }
    }

    /// The payload of a key's value.
    pub fn pack(&mut self, key: &RdbKey) -> Vec<u8> {
        self.encoder.value(Head::Payload, (&key.value).into());
        let payload = self.encoder.take_payload();
        if self.is_valkey && payload_version(&payload) > Some(COMMON_VERSION) {
            let options = EncodeOptions { version: VALKEY_VERSION, ..EncodeOptions::default() };
            return dump_payload((&key.value).into(), &options);
        }
        payload
    }
}

/// Whether a payload of [`Packer::pack`] is that of a hash with fields that expire.
pub fn has_expiring_fields(payload: &[u8]) -> bool {
    payload_version(payload)
        .is_some_and(|version| version >= VERSION_OF_EXPIRING_FIELDS && version != VERSION_OF_PRODUCERS)
}

/// The warning for a restore in which streams go to a master that does not take their producers.
pub const PRODUCERS_LEFT_OUT: &str = "Streams get their entries and groups, but not the records and settings of XADD IDMP: a \
                                      member lacks that feature. A message that a producer repeats is added again.";

/// A master that gets keys.
struct Receiver<'a> {
    link: &'a Link,
    slots: &'a SlotSet,
    packer: Packer,
    batch: Batch,
    /// The database that the connection has selected once the batch has run.
    db: u32,
}

impl<'a> Receiver<'a> {
    /// The master behind `link`, on which database 0 is selected.
    fn new(link: &'a Link, slots: &'a SlotSet, form: Form) -> Receiver<'a> {
        Receiver { link, slots, packer: Packer::new(form), batch: Batch::default(), db: 0 }
    }

    fn push(&mut self, key: &RdbKey, replace: bool) {
        if std::mem::replace(&mut self.db, key.db) != key.db {
            self.batch.push(&[b"SELECT", key.db.to_string().as_bytes()]);
        }
        // For RESTORE, an expiry of 0 means that the key never expires.
        let (expiry, payload) = (key.expiry_ms.map_or(0, |at| at.max(1)).to_string(), self.packer.pack(key));
        let command: [&[u8]; 6] = [b"RESTORE", &key.key, expiry.as_bytes(), &payload, b"ABSTTL", b"REPLACE"];
        self.batch.push(&command[..5 + usize::from(replace)]);
    }
}

/// Connects to the masters that own slots.
pub fn connect_owners<'a>(admin: &Admin, deployment: &'a Deployment) -> Result<Vec<(&'a Node, Link)>> {
    let owners = deployment.masters().filter(|master| deployment.serves(master));
    owners.map(|master| Ok((master, admin.connect(&master.member.address)?))).collect()
}

/// Sends the keys to the masters of [`connect_owners`]. Returns how many existed already and were left alone, which
/// `replace` prevents.
pub fn send_keys(
    admin: &Admin,
    source: &Source,
    deployment: &Deployment,
    owners: &[(&Node, Link)],
    replace: bool,
) -> Result<u64> {
    let masters = owners.iter().map(|(master, link)| {
        Receiver::new(link, &deployment.shards[master.shard].slots, form_for(deployment, master.shard))
    });
    let (mut masters, mut kept) = (Vec::from_iter(masters), 0);
    let send = |item: Item| {
        let Item::Key(key) = item else { return Ok(()) };
        let slot = key_slot(&key.key);
        let owner = masters.iter_mut().find(|master| master.slots.contains(slot));
        let owner =
            owner.ok_or_else(|| format!("Slot {slot} has no owner. Run `redoubtctl cluster fix`."))?;
        owner.push(&key, replace);
        if owner.batch.bytes.len() >= BATCH_BYTES {
            kept += flush(owner.link, &mut owner.batch)?;
        }
        Ok(())
    };
    if replace { source.read_backwards(admin, send) } else { source.read(admin, send) }?;
    masters.iter_mut().try_fold(kept, |kept, master| Ok(kept + flush(master.link, &mut master.batch)?))
}

/// Loads function libraries beside those that a master has. Without `replace`, a library that exists stays as it is.
pub fn send_libraries<'a>(
    link: &Link,
    libraries: impl Iterator<Item = &'a Vec<u8>>,
    replace: bool,
) -> Result {
    let mut batch = Batch::default();
    for code in libraries {
        match replace {
            true => batch.push(&[b"FUNCTION", b"LOAD", b"REPLACE", code]),
            false => batch.push(&[b"FUNCTION", b"LOAD", code]),
        }
    }
    flush(link, &mut batch).map(drop)
}

/// Sends a batch and empties it. Returns how many of its keys or libraries already existed.
fn flush(link: &Link, batch: &mut Batch) -> Result<u64> {
    crate::deployment::lease::check()?;
    let mut existed = 0;
    for reply in link.try_all(&std::mem::take(batch))? {
        if is_error(&reply, "already exists") {
            existed += 1;
        } else {
            link.accept(reply)
                .map_err(|error| format!("{error}\nWhen that is fixed, run this again to go on."))?;
        }
    }
    Ok(existed)
}
