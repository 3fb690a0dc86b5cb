//! The checker of the promise: the deployment answers like one server that forgets nothing.
//!
//! The replies about a key have to tell of one history, and each of at least as much as any reply had told before its
//! command ran. That excludes a lost write, a read of a value that is lost, and a stale read. A pop that a node has
//! answered as lost must never become part of that history, or a job would be gone (rule 12). And no node drops a write
//! that a client knows of without setting it aside (rule 11).
//!
//! The promise for a key begins with the first reply under an in-sync set. Only an [`Exception`] takes anything back, and
//! the promise then begins anew.

use std::collections::BTreeMap;

use redoubt_insync::Terms;

use crate::{Chain, Data, Key};

/// A case in which acknowledged writes may be lost. Each is a row of the manual's table of losses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exception {
    /// The set has gone on by itself after all its hosts lost their power, and not all of them sync each write.
    PowerCut,
    /// A disk has lost synced writes, and the node that has them was away for too long.
    LyingDisk,
    /// A person has accepted a loss, had a standby take over, or restored a backup.
    AcceptedLoss,
    /// The set was turned off, or an operator has ended an automatic one.
    NoSet,
    /// An automatic set has gone on by itself after all its members lost their copies, and not only their power.
    NoCopy,
}

/// The kind of a client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A read that waits for the whole stream, as a script does.
    Read,
    /// A read that waits only for the writes to its own key.
    PlainRead,
    Write,
    /// A write whose reply carries removed data.
    Pop,
}

impl Kind {
    pub fn writes(self) -> bool {
        matches!(self, Kind::Write | Kind::Pop)
    }
}

/// A client's request, with what all clients knew when it was sent.
#[derive(Debug)]
pub struct Request {
    pub key: Key,
    pub kind: Kind,
    known: Chain,
    /// The number of times that the key's promise had begun anew.
    round: u32,
}

impl Request {
    /// The same request, for a reply that promises only old writes, and so has no fate.
    pub(crate) fn without_freshness(self) -> Request {
        let kind = if self.kind == Kind::Pop { Kind::Write } else { self.kind };
        Request { known: Chain::default(), kind, ..self }
    }
}

/// The fate of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Sent,
    /// It was sent after its master's term had ended.
    Late,
    /// The client gets an error, and its write may be kept or not.
    Unknown,
    /// The client gets an error, and its node knows the pop to be lost.
    Lost,
}

#[derive(Debug)]
pub struct Reply {
    request: Request,
    value: Chain,
    /// All changes that the command has seen.
    changes: Chain,
    /// The terms that the node knew, and whether it served a set under them.
    terms: Terms,
    has_set: bool,
    /// The node takes an automatic set, and has never heard of one or has lost its folder.
    is_unaware: bool,
    outcome: Outcome,
}

impl Reply {
    pub(crate) fn new(request: Request, data: &Data, terms: Terms, has_set: bool) -> Reply {
        let (value, changes) = (data.value(request.key), data.changes.clone());
        Reply { request, value, changes, terms, has_set, is_unaware: false, outcome: Outcome::Sent }
    }

    pub(crate) fn with(self, outcome: Outcome) -> Reply {
        Reply { outcome, ..self }
    }

    pub(crate) fn unaware(self) -> Reply {
        Reply { is_unaware: true, ..self }
    }

    pub(crate) fn is_pop(&self) -> bool {
        self.request.kind == Kind::Pop
    }

    /// Whether this is a write that is acknowledged in its master's term.
    pub fn is_prompt_write(&self) -> bool {
        self.request.kind.writes() && self.outcome == Outcome::Sent
    }
}

/// The way in which the promise was broken.
#[derive(Debug, PartialEq, Eq)]
pub enum Breach {
    Lost(String),
    Stale(String),
}

/// All that clients have been told.
#[derive(Debug, Default)]
pub struct Promise {
    /// The run promises nothing any more.
    pub is_over: bool,
    /// The replies that were checked.
    pub replies: u64,
    /// The replies that were sent after their master's term had ended.
    pub late_replies: u64,
    /// The replies that became errors.
    pub uncommitted: u64,
    /// The pops among these that their nodes took for lost.
    pub lost_pops: u64,
    /// The times that the promise has begun anew.
    pub exceptions: Vec<Exception>,
    keys: BTreeMap<Key, Known>,
    /// For each shard, the epoch below which its records promise nothing any more.
    void_below: BTreeMap<u64, u64>,
}

#[derive(Debug, Default)]
struct Known {
    /// The longest value in any reply, while the promise holds.
    value: Option<Chain>,
    round: u32,
    /// The number of rounds that a person has begun, or a disk that lied.
    accepted: u32,
}

impl Promise {
    /// The request of a client that knows all that any client has been told.
    pub fn request(&self, key: Key, kind: Kind) -> Request {
        let round = self.keys.get(&key).map_or(0, |known| known.round);
        Request { key, kind, known: self.value(key), round }
    }

    /// The acknowledged writes to a key.
    pub fn value(&self, key: Key) -> Chain {
        self.keys.get(&key).and_then(|known| known.value.clone()).unwrap_or_default()
    }

    /// The number of acknowledged writes to a key that `data` have.
    pub fn kept_writes(&self, key: Key, data: &Data) -> u64 {
        self.value(key).shared_with(&data.value(key)).len()
    }

    /// Whether `data` have every acknowledged write to a key.
    pub fn is_whole(&self, key: Key, data: &Data) -> bool {
        self.is_over || data.value(key).begins_with(&self.value(key))
    }

    /// Takes in a reply that reaches its client.
    ///
    /// # Errors
    /// The reply breaks the promise.
    pub fn check(&mut self, reply: &Reply) -> Result<(), Breach> {
        let Reply { request, value, terms, outcome, .. } = reply;
        let (key, known) = (request.key, self.keys.entry(request.key).or_default());
        self.uncommitted += u64::from(matches!(outcome, Outcome::Unknown | Outcome::Lost));
        self.late_replies += u64::from(*outcome == Outcome::Late);
        self.lost_pops += u64::from(*outcome == Outcome::Lost);
        if let (Outcome::Sent | Outcome::Late, Some(last)) = (outcome, reply.changes.last())
            && request.kind != Kind::PlainRead
        {
            last.told_in.set(Some(last.told_in.get().map_or(terms.epoch, |told| told.min(terms.epoch))));
        }

        let is_promised = match reply.has_set {
            true => self.void_below.get(&terms.shard).is_none_or(|below| terms.epoch >= *below),
            // A node that serves without its set still answers the clients of that set.
            false => known.value.is_some() && !reply.is_unaware,
        };
        if self.is_over || !is_promised || *outcome == Outcome::Unknown {
            return Ok(());
        }
        if *outcome == Outcome::Lost {
            value.last().inspect(|pop| pop.given_up_at.set(Some(known.accepted)));
            return match known.value.as_ref().is_some_and(|kept| kept.begins_with(value)) {
                true => Err(Breach::Lost(format!("gives up a pop of key {key} that is kept"))),
                false => Ok(()),
            };
        }
        if request.round != known.round {
            // The reply might as well have been sent before the writes were lost.
            return Ok(());
        }

        self.replies += 1;
        let longest = known.value.get_or_insert_default();
        if value.begins_with(longest) {
            let had = std::mem::replace(longest, value.clone());
            if value.beyond(had.len()).any(|(_, write)| write.given_up_at.get() == Some(known.accepted)) {
                return Err(Breach::Lost(format!("keeps a pop of key {key} that was answered as lost")));
            }
        } else if !longest.begins_with(value) {
            return Err(Breach::Lost(format!("answers for key {key} without an acknowledged write")));
        } else if !value.begins_with(&request.known) {
            return Err(Breach::Stale(format!("reads key {key} from before an acknowledged write")));
        }
        Ok(())
    }

    /// Checks a node that drops the data that it `had`, without setting them aside, for those `by` which they are replaced. The
    /// node knows records up to `epoch`. It cannot know what a later master has told of, so it may drop such a change if that
    /// `is_left_to_set`.
    ///
    /// # Errors
    /// A client knows of a write that is dropped.
    pub fn check_drop(
        had: &Data,
        by: &Data,
        masters: Option<Data>,
        epoch: u64,
        is_left_to_set: impl Fn(&Chain) -> bool,
    ) -> Result<(), Breach> {
        // A node that goes back further than it has to gets those writes again, from the data that are its `masters`.
        if masters.is_some_and(|data| data.changes.begins_with(&had.changes)) {
            return Ok(());
        }
        for (changes, change) in had.changes.beyond(had.changes.shared_with(&by.changes).len()) {
            if change.told_in.get().is_some_and(|told_in| told_in <= epoch || !is_left_to_set(changes)) {
                return Err(Breach::Lost("drops an acknowledged write".into()));
            }
        }
        Ok(())
    }

    /// Lets a promise that was over hold again, for what clients are told from now on.
    pub fn resume(&mut self) {
        self.exceptions.push(Exception::NoSet);
        self.is_over = false;
        for known in self.keys.values_mut() {
            *known = Known { value: None, round: known.round + 1, accepted: known.accepted + 1 };
        }
    }

    /// Lets the promise for `keys` begin anew, since a master with these `data` was told a record with these `terms`. The
    /// acknowledged writes that it has stay promised.
    pub fn begin_anew(&mut self, why: Exception, terms: Terms, keys: impl Iterator<Item = Key>, data: &Data) {
        self.exceptions.push(why);
        if why != Exception::PowerCut {
            // Nothing can stop a master that was given up, as long as it is cut off.
            self.void_below.insert(terms.shard, terms.epoch);
        }
        for key in keys {
            let known = self.keys.entry(key).or_default();
            known.round += 1;
            known.accepted += u32::from(why != Exception::PowerCut);
            known.value = match (why, &known.value) {
                (Exception::NoSet, _) | (_, None) => None,
                (_, Some(value)) => Some(value.shared_with(&data.value(key)).clone()),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn terms(epoch: u64) -> Terms {
        Terms { epoch, ..Terms::default() }
    }

    fn written(data: &Data) -> Data {
        let mut after = Data::default();
        after.changes = data.changes.grown();
        after.set(0, data.value(0).grown());
        after
    }

    fn answer(
        promise: &mut Promise,
        kind: Kind,
        data: &Data,
        epoch: u64,
        outcome: Outcome,
    ) -> Result<(), Breach> {
        promise.check(&Reply::new(promise.request(0, kind), data, terms(epoch), true).with(outcome))
    }

    #[test]
    fn after_an_accepted_loss_the_promise_holds_again_but_not_for_the_master_that_was_given_up() {
        let (mut promise, first) = (Promise::default(), written(&Data::default()));
        let (lost, kept) = (written(&first), written(&first));
        assert_eq!(answer(&mut promise, Kind::Write, &lost, 1, Outcome::Sent), Ok(()));
        std::assert_matches!(
            answer(&mut promise, Kind::Write, &kept, 2, Outcome::Sent),
            Err(Breach::Lost(_))
        );
        promise.begin_anew(Exception::AcceptedLoss, terms(2), [0].into_iter(), &first);
        assert!(promise.is_whole(0, &first) && !promise.is_whole(0, &Data::default()));
        assert_eq!(answer(&mut promise, Kind::Write, &kept, 2, Outcome::Sent), Ok(()));
        assert_eq!(answer(&mut promise, Kind::Write, &written(&lost), 1, Outcome::Sent), Ok(()));
        std::assert_matches!(
            answer(&mut promise, Kind::Read, &first, 2, Outcome::Sent),
            Err(Breach::Stale(_))
        );
        assert!(Promise::check_drop(&lost, &kept, Some(kept.clone()), 1, |_| true).is_err());
    }

    #[test]
    fn a_reply_that_has_waited_through_a_recovery_may_tell_of_the_history_before_it() {
        for kind in [Kind::Read, Kind::Write, Kind::Pop] {
            let (mut promise, first) = (Promise::default(), written(&Data::default()));
            assert_eq!(answer(&mut promise, Kind::Write, &first, 1, Outcome::Sent), Ok(()));
            let waiting = Reply::new(promise.request(0, kind), &written(&first), terms(1), true);
            promise.begin_anew(Exception::PowerCut, terms(2), [0].into_iter(), &Data::default());
            assert_eq!(
                answer(&mut promise, Kind::Write, &written(&Data::default()), 2, Outcome::Sent),
                Ok(())
            );
            assert_eq!(promise.check(&waiting), Ok(()));
            assert!(answer(&mut promise, kind, &first, 1, Outcome::Sent).is_err(), "no later one may");
        }
    }

    #[test]
    fn only_a_person_may_bring_back_a_pop_that_was_answered_as_lost() {
        for why in [Exception::PowerCut, Exception::AcceptedLoss] {
            let (mut promise, pop) = (Promise::default(), written(&Data::default()));
            assert_eq!(answer(&mut promise, Kind::Pop, &pop, 1, Outcome::Lost), Ok(()));
            promise.begin_anew(why, terms(3), [0].into_iter(), &pop);
            assert_eq!(
                answer(&mut promise, Kind::Read, &pop, 3, Outcome::Sent).is_ok(),
                why != Exception::PowerCut
            );
        }
    }

    #[test]
    fn each_exception_is_a_row_of_the_manuals_table_of_losses() {
        let manual = include_str!("../../../docs/concepts.md");
        for why in [
            Exception::PowerCut,
            Exception::LyingDisk,
            Exception::AcceptedLoss,
            Exception::NoSet,
            Exception::NoCopy,
        ] {
            let row = match why {
                Exception::PowerCut => "| All hosts of the in-sync set lose their power",
                Exception::LyingDisk => "| A host loses its power, and its disk loses writes",
                Exception::AcceptedLoss => "| You accept a loss",
                Exception::NoCopy => "| All nodes of an automatic set restart without their data",
                Exception::NoSet => "| You turn the in-sync set off",
            };
            assert!(manual.contains(row), "{why:?}");
        }
    }
}
