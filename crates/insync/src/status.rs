//! The in-sync fields that a node reports in `INFO replication`, and that Sentinels read.

use std::fmt;

use crate::{CopyId, Set, Settings, Sickness, Site};

/// The value of `insync_state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The node knows of no in-sync set in force, and behaves as Redis does.
    Off,
    /// A replica in a deployment that has an in-sync set.
    Following,
    /// A master that has not received its in-sync set. It refuses commands about keys.
    Waiting,
    /// A master that has received its in-sync set.
    Serving,
    /// A master with an in-sync set, of which a copy that replies wait for has been silent for twice the
    /// acknowledgement timeout. It refuses commands about keys.
    Stalled,
}

impl State {
    const NAMES: [(State, &str); 5] = [
        (State::Off, "off"),
        (State::Following, "following"),
        (State::Waiting, "waiting"),
        (State::Serving, "serving"),
        (State::Stalled, "stalled"),
    ];

    /// The state's name in INFO.
    pub fn name(self) -> &'static str {
        State::NAMES[self as usize].1
    }
}

/// The in-sync record that a master asks for. It may equal the current one, because replies also wait for other copies
/// until the master receives a record again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wish {
    /// `insync_wanted`: the in-sync set that the master asks for.
    pub set: Set,
    /// `insync_wanted_settings`: the settings that the master asks for.
    pub settings: Settings,
}

/// The in-sync fields of INFO. `Display` writes their lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// `insync_state`: the node's role in in-sync mode.
    pub state: State,
    /// `insync_copy`. While the node loads its files at the start, the id may still change to the one that it had before.
    pub copy: CopyId,
    /// `insync_epoch`: the epoch of the newest record that the node knows. A master that has a `set` got it from this
    /// record.
    pub epoch: u64,
    /// `insync_data_epoch`: the epoch of the last heartbeat in the node's data.
    pub data_epoch: u64,
    /// `insync_promised`: the node refuses orders of lower epochs.
    pub promised: u64,
    /// `insync_lossless_since`: the epoch since which the node knows of no lost write, or 0.
    pub lossless_since: u64,
    /// `insync_settings`: the settings of that record, while it is in force.
    pub settings: Option<Settings>,
    /// `insync_set`: the in-sync set, on a master that serves or is stalled.
    pub set: Option<Set>,
    /// `insync_last_set`: the automatic set of that record, on a node that has served it and does so no more.
    pub last_set: Option<Set>,
    /// `insync_former_copy`: under an automatic set, the copy that the node held before its start, if the id does not tell it.
    pub former_copy: Option<CopyId>,
    /// `insync_site`: the node's site, if it has one and is meant for a set.
    pub site: Site,
    /// `insync_serving_site`: the site that serves, if there is one.
    pub serving_site: Site,
    /// `insync_zones`: the number of zones that the set spans, on a master that has an `availability-zone`.
    pub zones: Option<u32>,
    /// `insync_unacknowledged_bytes`: the bytes still lacked by the slowest copy that replies wait for.
    pub unacknowledged_bytes: u64,
    /// With a `set`: the change that the master wants. Without one: the master knows of no record in force, and wants
    /// in-sync mode to start.
    pub wish: Option<Wish>,
    /// `master_handover:wanted`: the master asks for a coordinated failover, with or without an in-sync set.
    pub hands_over: bool,
    /// `master_handover_to`: the address of the replica that an operator has named for that failover.
    pub successor: Option<String>,
    /// `insync_auto:wanted`: as a master, the node takes an automatic set.
    pub is_automatic: bool,
    /// `insync_join:allowed`: by its program and its directives, the node may join an automatic set as a replica.
    pub may_join: bool,
    /// `insync_files:damaged`: the node has loaded only the sound part of its files.
    pub is_damaged: bool,
    /// `insync_sessions:kept`: the node has kept sessions of proxies since its start.
    pub has_sessions: bool,
    /// `insync_restore:waiting`: an operator has chosen this master's data, and no record has named it since.
    pub awaits_restore: bool,
    /// `insync_reboot:unconfirmed`: the node's host has rebooted, and only its disk vouches for its copy.
    pub has_rebooted: bool,
    /// `sickness`: why the node cannot do its job, with or without an in-sync set.
    pub sickness: Option<Sickness>,
}

impl Status {
    /// Parses the in-sync fields from INFO's text. Redis has none of them.
    pub fn parse(info: &str) -> Option<Status> {
        let ours = &info[info.find("\ninsync_state:")?..];
        let field = |name: &str| {
            let mut lines = ours.lines().skip(1).take_while(|line| !line.is_empty());
            lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
        };
        let number = |name| field(name).map_or(Some(0), |word| word.parse().ok());
        let wish = || {
            let settings = Settings::parse(field("insync_wanted_settings")?)?;
            Some(Wish { set: Set::parse(field("insync_wanted")?)?, settings })
        };
        Some(Status {
            state: State::NAMES.iter().find(|(_, name)| field("insync_state") == Some(name))?.0,
            copy: CopyId::parse(field("insync_copy")?)?,
            epoch: number("insync_epoch")?,
            data_epoch: number("insync_data_epoch")?,
            promised: number("insync_promised")?,
            lossless_since: number("insync_lossless_since")?,
            settings: field("insync_settings").and_then(Settings::parse),
            set: field("insync_set").and_then(Set::parse),
            last_set: field("insync_last_set").and_then(Set::parse),
            former_copy: field("insync_former_copy").and_then(CopyId::parse),
            site: field("insync_site").and_then(Site::parse).unwrap_or_default(),
            serving_site: field("insync_serving_site").and_then(Site::parse).unwrap_or_default(),
            zones: field("insync_zones").and_then(|word| word.parse().ok()),
            unacknowledged_bytes: number("insync_unacknowledged_bytes")?,
            wish: wish(),
            hands_over: field("master_handover") == Some("wanted"),
            successor: field("master_handover_to").map(String::from),
            is_automatic: field("insync_auto") == Some("wanted"),
            may_join: field("insync_join") == Some("allowed"),
            is_damaged: field("insync_files") == Some("damaged"),
            has_sessions: field("insync_sessions") == Some("kept"),
            awaits_restore: field("insync_restore") == Some("waiting"),
            has_rebooted: field("insync_reboot") == Some("unconfirmed"),
            sickness: field("sickness").map(Sickness::parse),
        })
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "insync_state:{}\r\ninsync_copy:{}\r\n", self.state.name(), self.copy)?;
        if self.promised > 0 {
            write!(f, "insync_epoch:{}\r\ninsync_promised:{}\r\n", self.epoch, self.promised)?;
            write!(f, "insync_data_epoch:{}\r\n", self.data_epoch)?;
            // A Sentinel of release 0.5 puts `lossless_since` into its orders only if it finds both lines.
            write!(f, "insync_lossless_since:{}\r\ninsync_ask:lossless\r\n", self.lossless_since)?;
        }
        if let Some(settings) = self.settings {
            write!(f, "insync_settings:{settings}\r\n")?;
        }
        if let Some(set) = &self.set {
            write!(f, "insync_set:{set}\r\ninsync_replicas:{}\r\n", set.replicas())?;
            write!(f, "insync_unacknowledged_bytes:{}\r\n", self.unacknowledged_bytes)?;
        }
        if let Some(set) = &self.last_set {
            write!(f, "insync_last_set:{set}\r\n")?;
        }
        if let Some(copy) = self.former_copy {
            write!(f, "insync_former_copy:{copy}\r\n")?;
        }
        for (name, site) in [("insync_site", self.site), ("insync_serving_site", self.serving_site)] {
            if site.is_named() {
                write!(f, "{name}:{site}\r\n")?;
            }
        }
        if let Some(zones) = self.zones {
            write!(f, "insync_zones:{zones}\r\n")?;
        }
        if let Some(Wish { set, settings }) = &self.wish {
            write!(f, "insync_wanted:{set}\r\ninsync_wanted_settings:{settings}\r\n")?;
        }
        let flags = [
            (self.is_automatic, "insync_auto:wanted"),
            (self.may_join, "insync_join:allowed"),
            (self.is_damaged, "insync_files:damaged"),
            (self.has_sessions, "insync_sessions:kept"),
            (self.awaits_restore, "insync_restore:waiting"),
            (self.has_rebooted, "insync_reboot:unconfirmed"),
            (self.hands_over, "master_handover:wanted"),
        ];
        for (_, line) in flags.iter().filter(|(is_set, _)| *is_set) {
            write!(f, "{line}\r\n")?;
        }
        if let Some(successor) = &self.successor {
            write!(f, "master_handover_to:{successor}\r\n")?;
        }
        self.sickness.iter().try_for_each(|sickness| write!(f, "sickness:{}\r\n", sickness.word()))
    }
}
