//! The report in which Sentinels pass a master's record on, and the addresses of a record's members.
//!
//! ```text
//! <seat> <promised> <leads> <named> <other Sentinels> [<record> [@<site>]] [+auto|+barred|+leaves]
//! ```
//!
//! The sender names its site, which may be empty, if its record names a serving one. It ends with a word on automatic sets if it has
//! one, or its master would take one. 0.5 refuses such a report, and so never votes for that set.

use std::fmt;

use redoubt_insync::Site;
use redoubt_insync::record::{Holder, Record, Seat, list_text, parse_epoch, parse_list, parse_name};

use crate::core::model::Addr;

/// The state that one Sentinel sends another with every in-sync request and answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub(super) seat: Seat,
    /// The sender's promise: it confirms no record of a lower epoch.
    pub(super) promised: u64,
    /// The epoch in which the sender is a candidate or the leader, or 0.
    pub(super) leads: u64,
    /// The config epoch that the sender reports to its clients.
    pub(super) named: u64,
    /// The run ids of the other Sentinels that the sender knows.
    pub(super) knows: Vec<String>,
    pub(super) record: Option<Record>,
    pub(super) site: Option<Site>,
    pub(super) stance: Stance,
}

/// A Sentinel's word on an automatic set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stance {
    /// The Sentinel knows of no such set, and of no master that would take one.
    Silent,
    Stays,
    /// The Sentinel stays, and knows a replica that a usual failover could promote, but none that may join a set.
    Barred,
    /// The Sentinel is about to stop, or to stop watching this master.
    Leaves,
}

const STANCES: [(Stance, &str); 4] = [
    (Stance::Stays, " +auto"),
    (Stance::Barred, " +barred"),
    (Stance::Leaves, " +leaves"),
    (Stance::Silent, ""),
];

/// The port of a record's master whose address is not known, as in a copy that starts apart. The record's format has no
/// master without an address.
pub const NO_PORT: u16 = 0;

/// A member of the in-sync set, as one of the nodes that a Sentinel watches.
pub(in crate::core) trait Located {
    /// The member's address, if it is known.
    fn place(&self) -> Option<(String, u16)>;
    fn is_at(&self, addr: &Addr) -> bool;
    /// The member's name in messages: its address, or else its id.
    fn name(&self) -> String;
}

impl Located for Holder {
    fn place(&self) -> Option<(String, u16)> {
        self.addr.clone().filter(|(_, port)| *port != NO_PORT)
    }

    fn is_at(&self, addr: &Addr) -> bool {
        self.addr.as_ref().is_some_and(|(host, port)| addr.is(host, *port))
    }

    fn name(&self) -> String {
        self.place().map_or(self.copy.to_string(), |(host, port)| Addr::of_ip(&host, port).name(true))
    }
}

impl Report {
    pub(in crate::core) fn parse(text: &str) -> Option<Report> {
        let (stance, text) =
            STANCES.iter().find_map(|(stance, word)| Some((*stance, text.strip_suffix(word)?)))?;
        let with_site =
            text.rsplit_once(" @").and_then(|(text, site)| Some((text, Some(Site::parse(site)?))));
        let (text, site) = with_site.unwrap_or((text, None));
        let mut words = text.splitn(6, ' ');
        Some(Report {
            site,
            stance,
            seat: Seat::parse(words.next()?)?,
            promised: parse_epoch(words.next()?)?,
            leads: parse_epoch(words.next()?)?,
            named: parse_epoch(words.next()?)?,
            knows: parse_list(words.next()?, parse_name)?,
            record: match words.next() {
                Some(text) => Some(Record::parse(text)?),
                None => None,
            },
        })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {} {} {} {}",
            self.seat,
            self.promised,
            self.leads,
            self.named,
            list_text(&self.knows)
        )?;
        self.record.iter().try_for_each(|record| write!(f, " {record}"))?;
        self.site.iter().try_for_each(|site| write!(f, " @{site}"))?;
        STANCES
            .iter()
            .filter(|(stance, _)| *stance == self.stance)
            .try_for_each(|(_, word)| f.write_str(word))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const JOINT: &str =
        "9 7 7 1,0,0 500 000000000000000b@fd00::2:6379 000000000000000a a/1,b/2,d/4 a/1,b/2,c/3";

    #[test]
    fn only_a_last_word_that_is_a_sites_name_counts_as_one() {
        let site = |text: String| Report::parse(&format!("a/1 9 0 7 b,c {text}")).unwrap().site;
        assert_eq!(site(format!("{JOINT} @north")), Site::parse("north"));
        assert_eq!(site(JOINT.replace(" a/1,b/2,d/4", " @d/4,a/1,b/2")), None);
    }

    proptest! {
        #[test]
        fn a_damaged_report_is_refused_or_read_back(at in 0..JOINT.len(), cut in 0..4usize, put in "[-,/@: 0-9a\n]{0,3}") {
            let mut text = format!("a/1 9 0 7 b,c {JOINT}");
            text.replace_range(at..at + cut, &put);
            if let Some(report) = Report::parse(&text) {
                prop_assert_eq!(Report::parse(&report.to_string()), Some(report));
            }
        }
    }
}
