//! The values that messages are made of. Each is one token without spaces; `parse` reads what `Display` writes.

use std::collections::BTreeSet;
use std::fmt;

use crate::{LONGEST_ACK_TIMEOUT_MS, LONGEST_UNACKNOWLEDGED_MS, MOST_REPLICAS, Ms, Site};

/// The id of the data that one node holds in memory: 16 hexadecimal digits.
///
/// The first half names the append-only file. A node that returns from a power cut with a sound file keeps that half.
/// It is another copy, since it may have lost its last writes, but the voters can tell whose file it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CopyId(pub u64);

impl CopyId {
    /// Parses a copy id.
    pub fn parse(word: &str) -> Option<CopyId> {
        u64::from_str_radix(word, 16).ok().filter(|_| word.len() == 16).map(CopyId)
    }

    /// The id of a node that returns with this copy's append-only file, which may lack its end.
    #[must_use]
    pub fn after_power_cut(self, random: CopyId) -> CopyId {
        let change = (random.0 & u64::from(u32::MAX)).max(1);
        CopyId(self.0 ^ change)
    }

    /// Whether this is `former`, or what power cuts have left of it.
    pub fn has_file_of(self, former: CopyId) -> bool {
        self.0 >> 32 == former.0 >> 32
    }
}

impl fmt::Display for CopyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// An in-sync set: copy ids, including the master's, separated by commas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Set(pub BTreeSet<CopyId>);

impl Set {
    /// Parses a non-empty in-sync set.
    pub fn parse(word: &str) -> Option<Set> {
        let mut ids = word.split(',');
        let set: Option<Set> = ids.by_ref().take(1 + MOST_REPLICAS as usize).map(CopyId::parse).collect();
        set.filter(|_| ids.next().is_none())
    }

    /// Whether `copy` is a member of the in-sync set.
    pub fn contains(&self, copy: CopyId) -> bool {
        self.0.contains(&copy)
    }

    /// The number of members of the in-sync set besides the master.
    pub fn replicas(&self) -> u32 {
        self.0.len().saturating_sub(1) as u32
    }
}

impl FromIterator<CopyId> for Set {
    fn from_iter<I: IntoIterator<Item = CopyId>>(copies: I) -> Set {
        Set(copies.into_iter().collect())
    }
}

impl fmt::Display for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(CopyId::to_string).collect::<Vec<_>>().join(","))
    }
}

/// The values of the in-sync directives, written in this order and separated by commas. The site is left out if there is none.
/// An automatic set has `auto` in place of its target, so no program takes it for a set that somebody has asked for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// `target-sync-replicas`.
    pub target: u32,
    /// `min-sync-replicas`.
    pub min: u32,
    /// `max-unacknowledged-ms`; 0 makes replies wait for the in-sync set.
    pub max_unacknowledged_ms: u32,
    /// `serving-site`.
    pub serving: Site,
    /// The settings are [`Settings::AUTO`] or [`Settings::AUTOMATIC`].
    pub is_automatic: bool,
}

impl Settings {
    /// The directives of a node with `target-sync-replicas auto`. They are off, so the node waits for no first record.
    pub const AUTO: Settings =
        Settings { target: 0, min: 0, max_unacknowledged_ms: 0, serving: Site::NONE, is_automatic: true };
    /// The settings in the records of an automatic set.
    pub const AUTOMATIC: Settings = Settings { target: 1, ..Settings::AUTO };

    /// Parses the in-sync settings, if they are within their limits.
    pub fn parse(word: &str) -> Option<Settings> {
        if word == AUTOMATIC_WORD {
            return Some(Settings::AUTOMATIC);
        }
        let mut parts = word.splitn(4, ',');
        let mut up_to = |most: u32| parts.next()?.parse().ok().filter(|number| *number <= most);
        let settings = Settings {
            target: up_to(MOST_REPLICAS)?,
            min: up_to(MOST_REPLICAS)?,
            max_unacknowledged_ms: up_to(LONGEST_UNACKNOWLEDGED_MS)?,
            serving: parts
                .next()
                .map_or(Some(Site::NONE), |name| Site::parse(name).filter(Site::is_named))?,
            is_automatic: false,
        };
        (settings.min <= settings.replicas()).then_some(settings)
    }

    /// The number of replicas that the in-sync set should have. `max-unacknowledged-ms` needs at least one.
    pub fn replicas(self) -> u32 {
        self.target.max(u32::from(self.max_unacknowledged_ms > 0))
    }

    /// Whether the settings ask for an in-sync set at all.
    pub fn is_on(self) -> bool {
        self.replicas() > 0
    }

    /// Whether replies wait for the in-sync set's acknowledgement.
    pub fn replies_wait(self) -> bool {
        self.is_on() && self.max_unacknowledged_ms == 0
    }

    /// The directives of a node that asks for a record with these settings.
    #[must_use]
    pub fn as_directives(self) -> Settings {
        if self.is_automatic { Settings::AUTO } else { self }
    }

    /// The settings after a person has accepted a loss on a node at `site`. If one site serves, that is this node's from now on.
    #[must_use]
    pub fn served_from(self, site: Site) -> Settings {
        if self.serving.is_named() && site.is_named() { Settings { serving: site, ..self } } else { self }
    }
}

const AUTOMATIC_WORD: &str = "auto,0,0";

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Settings::AUTOMATIC {
            return f.write_str(AUTOMATIC_WORD);
        }
        write!(f, "{},{},{}", self.target, self.min, self.max_unacknowledged_ms)?;
        if self.serving.is_named() { write!(f, ",{}", self.serving) } else { Ok(()) }
    }
}

/// The terms of an in-sync record that a master has received, which all nodes learn: `<epoch>/<T>/<settings>`, in a
/// cluster followed by `/<shard>`. Epoch 0 means no record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    /// The in-sync record's epoch.
    pub epoch: u64,
    /// T, the timeout for a replica's acknowledgement.
    pub ack_timeout_ms: Ms,
    /// The in-sync record's settings.
    pub settings: Settings,
    /// The number of the shard whose record it is; 0 under Sentinels. Epochs of different shards cannot be compared.
    pub shard: u64,
}

impl Terms {
    /// Parses the terms as `Display` writes them.
    pub fn parse(word: &str) -> Option<Terms> {
        let mut parts = word.splitn(4, '/');
        Some(Terms {
            epoch: parts.next()?.parse().ok()?,
            ack_timeout_ms: parts.next()?.parse().ok().filter(|ms| *ms <= LONGEST_ACK_TIMEOUT_MS)?,
            settings: Settings::parse(parts.next()?)?,
            shard: parts.next().map_or(Some(0), |word| u64::from_str_radix(word, 16).ok())?,
        })
    }
}

impl fmt::Display for Terms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.epoch, self.ack_timeout_ms, self.settings)?;
        if self.shard == 0 { Ok(()) } else { write!(f, "/{:016x}", self.shard) }
    }
}

/// A master's heartbeat in the stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Beat {
    pub terms: Terms,
    /// How long a successor has to wait (rule 9). Heartbeats in older files lack it.
    pub lease_ms: Option<Ms>,
    /// The offset that the master vouches for (rule 12). Heartbeats in older files have none, which is 0.
    pub vouched: u64,
}

impl Beat {
    /// The longest lease that a master names: the longest wait, and the rounding of its own.
    pub const LONGEST_LEASE_MS: Ms = 4 * LONGEST_ACK_TIMEOUT_MS;
}

/// A digest of a node's `availability-zone`, short enough for every acknowledgement. The default is no zone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Zone(u32);

impl Zone {
    /// The zone of this name, or none for the empty name. All versions have to compute the same digest: FNV-1a.
    pub fn named(name: &str) -> Zone {
        let mix = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        Zone(if name.is_empty() { 0 } else { name.bytes().fold(0x811c_9dc5, mix).max(1) })
    }

    /// Parses the output of `Display`.
    pub fn parse(word: &str) -> Option<Zone> {
        u32::from_str_radix(word, 16).ok().map(Zone)
    }

    pub fn is_known(self) -> bool {
        self.0 != 0
    }

    /// Whether the two zones are known not to be the same.
    pub fn differs_from(self, other: Zone) -> bool {
        self.is_known() && other.is_known() && self != other
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// A replica's acknowledgement. Since each one names its copy, none is ever credited to another.
///
/// Its word is `<copy>:<offset>`. The other fields travel beside that word, which older versions parse strictly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The copy id of the replica that acknowledges.
    pub copy: CopyId,
    /// The offset up to which the copy holds the stream, for as long as it keeps that id.
    pub offset: u64,
    /// The replica has a [`Sickness`](crate::Sickness).
    pub is_sick: bool,
    pub zone: Zone,
    /// The [digest](Site::digest) of the replica's site.
    pub site: Zone,
    /// The replica's `replica-priority`.
    pub priority: u32,
}

impl Receipt {
    /// The receipt of a healthy replica without a zone.
    pub fn new(copy: CopyId, offset: u64) -> Receipt {
        let (zone, site) = Default::default();
        Receipt { copy, offset, is_sick: false, zone, site, priority: crate::USUAL_PRIORITY }
    }

    /// Parses a replica's acknowledgement, `<copy>:<offset>`.
    pub fn parse(word: &str) -> Option<Receipt> {
        let (copy, offset) = word.split_once(':')?;
        Some(Receipt::new(CopyId::parse(copy)?, offset.parse().ok()?))
    }
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.copy, self.offset)
    }
}
