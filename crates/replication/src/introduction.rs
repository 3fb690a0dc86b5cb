//! What a master tells a replica about itself before PSYNC, so that the replica can decide whether to copy it.
//!
//! ```text
//! replica → master   REPLCONF capa eof capa psync2 capa insync capa introduction
//! replica → master   REPLCONF version 7.2.6
//! master → replica   +OK replid=<id>:<offset> replid2=<id>:<offset> node=<id> run=<id> started=<ms> empty=1
//! ```
//!
//! A master whose role a person or a supervisor has decided says `confirmed=<ms>` instead of `started` and `empty`.
//!
//! Redis and Valkey ignore the capability and send no introduction. Unknown fields are skipped, so later versions may
//! add some.

use std::fmt;

use super::lineage::ReplId;
use super::second::parse_place;

/// A master's description of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Introduction {
    /// The master's replication id, and the offset up to which it holds that history.
    pub current: (ReplId, u64),
    /// The history in which the master was promoted or from which it restarted, and the offset at which it left that
    /// history. A replica that has copied its own master passes on what that master said.
    pub former: Option<(ReplId, u64)>,
    /// The master's node id, in a cluster.
    pub node: Option<String>,
    /// An id that distinguishes this run of the master from earlier ones, and from other nodes.
    pub run: Option<ReplId>,
    /// The facts about the master's start. Present while the node is the master only because it was started as one.
    pub started: Option<Started>,
    /// The time since the master was promoted or confirmed, in ms.
    pub confirmed_age_ms: Option<u64>,
}

/// The facts about the start of a master that no operator or supervisor has confirmed since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Started {
    /// How long the master has been serving, in ms.
    pub age_ms: u64,
    /// The master started without keys and functions.
    pub empty: bool,
}

impl Introduction {
    /// Parses a master's introduction from the text after `+OK `.
    pub fn parse(text: &str) -> Option<Introduction> {
        let field = |name: &str| text.split(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
        let place = |name| field(name)?.split_once(':').and_then(|(id, offset)| parse_place(id, offset));
        let age_ms = |name| field(name)?.parse().ok();
        Some(Introduction {
            current: place("replid")?,
            former: place("replid2"),
            node: field("node").map(str::to_owned),
            run: field("run").and_then(|run| ReplId::parse(run.as_bytes())),
            started: age_ms("started").map(|age_ms| Started { age_ms, empty: field("empty") == Some("1") }),
            confirmed_age_ms: age_ms("confirmed"),
        })
    }

    /// The replication histories that the master holds, each with the offset up to which it holds it.
    pub fn histories(&self) -> impl Iterator<Item = (ReplId, u64)> {
        std::iter::once(self.current).chain(self.former)
    }
}

impl fmt::Display for Introduction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, (replid, offset)) in ["replid", " replid2"].into_iter().zip(self.histories()) {
            write!(f, "{name}={replid}:{offset}")?;
        }
        if let Some(node) = &self.node {
            write!(f, " node={node}")?;
        }
        if let Some(run) = self.run {
            write!(f, " run={run}")?;
        }
        if let Some(age_ms) = self.confirmed_age_ms {
            write!(f, " confirmed={age_ms}")?;
        }
        match self.started {
            Some(Started { age_ms, empty }) => write!(f, " started={age_ms} empty={}", u8::from(empty)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_introduction_reads_back_and_may_grow() {
        let id = |letter| ReplId::parse(&[letter; 40]).unwrap();
        let short = Introduction {
            current: (id(b'a'), 7),
            former: None,
            node: None,
            run: None,
            started: None,
            confirmed_age_ms: None,
        };
        let long = Introduction {
            former: Some((id(b'b'), 5)),
            node: Some("c".repeat(40)),
            run: Some(id(b'd')),
            started: Some(Started { age_ms: 12, empty: true }),
            ..short.clone()
        };
        let confirmed = Introduction { started: None, confirmed_age_ms: Some(3), ..long.clone() };
        for introduction in [short, long, confirmed] {
            assert_eq!(Introduction::parse(&format!("{introduction} later=1")), Some(introduction));
        }
        for text in ["", "replid=a:1", "started=3", "12/500/1,0,0"] {
            assert_eq!(Introduction::parse(text), None, "{text}");
        }
    }
}
