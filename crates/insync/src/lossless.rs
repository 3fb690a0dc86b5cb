//! Which records have lost no acknowledged write, so that a node may drop what the present master lacks (rule 11).
//!
//! A leader says with each record since when none was lost, as far as the record before shows that. The master joins
//! this to what it knew, and tells the replicas that connect. The result is a fact about the records, and not about any
//! node's data. So it stays true however old it is, and a node that forgets it only becomes more careful.

use std::fmt;

/// No record after the epoch `since`, up to the epoch `until`, has lost an acknowledged write. Its word is `since-until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lossless {
    pub since: u64,
    pub until: u64,
}

impl Lossless {
    /// Parses the output of `Display`.
    pub fn parse(word: &str) -> Option<Lossless> {
        let (since, until) = word.split_once('-')?;
        Some(Lossless { since: since.parse().ok()?, until: until.parse().ok()? })
    }

    /// Whether the master of the last record has every write that was acknowledged from `epoch` up to that record.
    pub fn covers(self, epoch: u64) -> bool {
        (self.since..=self.until).contains(&epoch)
    }

    /// Extends these epochs by the `earlier` ones, if there is no record between the two.
    #[must_use]
    pub(crate) fn after(self, earlier: Option<Lossless>) -> Lossless {
        match earlier {
            Some(earlier) if earlier.covers(self.since) => Lossless { since: earlier.since, ..self },
            _ => self,
        }
    }
}

impl fmt::Display for Lossless {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.since, self.until)
    }
}
