//! Which history of writes a node holds: its replication ids and how far it is in them.
//!
//! A history is named by a random id and measured in bytes of the replication stream. A
//! node that is promoted starts a new history that shares its beginning with the old one:
//! the old id stays valid as `replid2`, up to the offset at which the two part. That is what
//! lets the other replicas of a failed master, and later that master itself, continue with
//! the promoted node without a full synchronization. The rules are those of PSYNC version 2.
//!
//! Redis keeps that one former id. This node keeps a list, and takes over its master's, so it also knows the histories that it
//! has skipped or copied. A node that returns several handovers later then still finds the last point that the two share.
//! A full list keeps its oldest entry, which shows any node of the deployment that their data have the same origin.

use std::fmt;

use rand::Rng;

use super::backlog::Backlog;

/// The length of a replication id in characters.
pub const REPLID_LEN: usize = 40;

/// The number of former histories that are remembered. A node's notes on disk hold as many.
const MOST_FORMERS: usize = 16;

/// A replication id, which names one history: 40 printable characters, random hexadecimal digits if Redoubt made it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct ReplId([u8; REPLID_LEN]);

impl ReplId {
    /// The placeholder for a missing replication id: forty zeros.
    pub const NONE: ReplId = ReplId([b'0'; REPLID_LEN]);

    /// Generates a random replication id.
    pub fn random(rng: &mut impl Rng) -> ReplId {
        ReplId(random_hex(rng))
    }

    /// Parses an id from a peer or an RDB file; `None` unless it is 40 printable characters.
    pub fn parse(text: &[u8]) -> Option<ReplId> {
        let id: [u8; REPLID_LEN] = text.try_into().ok()?;
        id.iter().all(u8::is_ascii_graphic).then_some(ReplId(id))
    }

    /// The id as text.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("only printable ASCII gets in")
    }

    /// Whether a peer that wrote `text` means this id. The case of letters does not matter.
    pub fn matches(&self, text: &[u8]) -> bool {
        self.0.eq_ignore_ascii_case(text)
    }
}

impl fmt::Display for ReplId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for ReplId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Forty random hexadecimal digits, for ids and for the marks that end a streamed payload.
pub fn random_hex(rng: &mut impl Rng) -> [u8; REPLID_LEN] {
    let mut raw = [0; REPLID_LEN];
    rng.fill_bytes(&mut raw);
    raw.map(|byte| b"0123456789abcdef"[usize::from(byte & 15)])
}

/// The replication ids and offset of the history that a node holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lineage {
    replid: ReplId,
    offset: u64,
    /// The offset after the last change of the data, or a later one. Pings and messages move only `offset`.
    changed_at: u64,
    /// The history that this node itself has left last, and the offset at which it did. INFO shows that.
    second: Option<(ReplId, u64)>,
    /// The histories that the current one continues, oldest first, each with the offset at which it was left. A replica
    /// that is catching up has not reached all of these offsets.
    formers: Vec<(ReplId, u64)>,
    /// Another node has learnt the current replication id.
    told: bool,
}

/// The reason why a partial sync is refused; it decides between two log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mismatch {
    /// The requested replication id is not one of ours.
    UnknownId,
    /// The requested replication id is a former one of ours, but the histories had diverged before the requested
    /// offset.
    BeyondSecond {
        /// The highest offset from which a replica can continue under the former replication id.
        limit: u64,
    },
    /// The replication id is ours, but the requested bytes are not in the backlog.
    NotInBacklog,
}

impl Lineage {
    /// Starts a new replication history at offset zero.
    pub fn new(rng: &mut impl Rng) -> Lineage {
        Lineage::at(ReplId::random(rng), 0, false)
    }

    fn at(replid: ReplId, offset: u64, told: bool) -> Lineage {
        Lineage { replid, offset, changed_at: offset, second: None, formers: Vec::new(), told }
    }

    /// The current replication id.
    pub fn replid(&self) -> ReplId {
        self.replid
    }

    /// `master_repl_offset`: bytes of the stream so far; on a replica, those it has applied.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The former replication id, or forty zeros.
    pub fn replid2(&self) -> ReplId {
        self.second.map_or(ReplId::NONE, |(id, _)| id)
    }

    /// `second_repl_offset`: the highest PSYNC offset served under the former id, -1 if there is none.
    pub fn second_offset(&self) -> i64 {
        self.second.map_or(-1, |(_, end)| end as i64 + 1)
    }

    /// Advances the offset over bytes that were appended to the stream.
    pub fn advance(&mut self, bytes: u64) {
        self.offset += bytes;
    }

    /// Records that the bytes last appended to the stream have changed the data.
    pub fn note_change(&mut self) {
        self.changed_at = self.offset;
    }

    /// The offset after the last change of the data.
    pub fn changed_at(&self) -> u64 {
        self.changed_at
    }

    /// The former replication id, and the offset at which the current history branched off from it.
    pub fn former(&self) -> Option<(ReplId, u64)> {
        self.second
    }

    /// Whether `replid` is the current id or a former one.
    pub fn knows(&self, replid: ReplId) -> bool {
        self.end_of(replid).is_some()
    }

    /// The offset up to which this node holds the history `replid`.
    pub fn end_of(&self, replid: ReplId) -> Option<u64> {
        let mut histories = self.formers().chain([(self.replid, self.offset)]);
        histories.find(|(held, _)| *held == replid).map(|(_, end)| end)
    }

    /// The bytes of the stream, up to the last change, that a node lacks which holds each of `histories` up to its
    /// offset. `None` if none of them is ours.
    pub fn bytes_beyond(&self, histories: impl Iterator<Item = (ReplId, u64)>) -> Option<u64> {
        self.last_common_point(histories).map(|(_, end)| self.changed_at.saturating_sub(end))
    }

    /// The last point that this node shares with one which holds each of `histories` up to its offset.
    pub fn last_common_point(&self, histories: impl Iterator<Item = (ReplId, u64)>) -> Option<(ReplId, u64)> {
        let points = histories.filter_map(|(replid, end)| Some((replid, self.end_of(replid)?.min(end))));
        points.max_by_key(|(replid, end)| (*end, *replid == self.replid))
    }

    /// Whether histories that this node shares with one whose former ones are `theirs` may have followed `replid`, and
    /// were dropped from a full list.
    pub fn may_share_more(&self, replid: ReplId, theirs: &[(ReplId, u64)]) -> bool {
        let precedes_gap = |list: &[(ReplId, u64)]| list.len() >= MOST_FORMERS && list[0].0 == replid;
        replid != self.replid && (precedes_gap(&self.formers) || precedes_gap(theirs))
    }

    /// The former replication ids, each with the offset up to which this node holds that history, the oldest first.
    pub fn formers(&self) -> impl Iterator<Item = (ReplId, u64)> {
        self.formers.iter().map(|(replid, end)| (*replid, self.offset.min(*end)))
    }

    /// Takes over the former histories of a master whose data this node has just continued or copied.
    pub fn inherit(&mut self, theirs: &[(ReplId, u64)]) {
        let own = std::mem::take(&mut self.formers);
        for &(replid, end) in theirs.iter().chain(&own).filter(|(replid, _)| *replid != self.replid) {
            match self.formers.iter_mut().find(|(former, _)| *former == replid) {
                // One of the two may have continued under a later id before it reached the end of this history.
                Some((_, known)) => *known = end.max(*known),
                None => self.formers.push((replid, end)),
            }
        }
        self.formers.sort_by_key(|(_, end)| *end);
        self.trim();
    }

    /// Forgets all former histories but the last that this node has left itself, since it cannot vouch for their data.
    pub fn disinherit(&mut self) {
        self.formers = Vec::from_iter(self.second);
    }

    /// Adds the [`formers`](Lineage::formers) that the node knew before its restart. Its files may end before they do.
    pub fn recall_formers(&mut self, formers: &[(ReplId, u64)]) {
        let loaded = self.second.map_or(self.offset, |(_, end)| end);
        self.inherit(&Vec::from_iter(formers.iter().map(|(replid, end)| (*replid, loaded.min(*end)))));
    }

    /// Goes back to `offset` in the history `replid`, and forgets the later histories. Returns false if that is not one of
    /// ours.
    pub fn go_back(&mut self, replid: ReplId, offset: u64) -> bool {
        if let Some(position) = self.formers.iter().position(|(former, _)| *former == replid) {
            self.formers.truncate(position);
            (self.replid, self.second) = (replid, None);
        } else if replid != self.replid {
            return false;
        }
        (self.offset, self.changed_at, self.told) = (offset, self.changed_at.min(offset), true);
        self.end_formers();
        true
    }

    /// Ends the former histories at the current offset, if they went further: what follows is not theirs.
    fn end_formers(&mut self) {
        self.formers.iter_mut().chain(&mut self.second).for_each(|(_, end)| *end = self.offset.min(*end));
    }

    fn trim(&mut self) {
        if self.formers.len() > MOST_FORMERS {
            self.formers.drain(1..=self.formers.len() - MOST_FORMERS);
        }
    }

    /// Starts a new replication history on promotion, which shares everything up to the current offset with the old
    /// one.
    pub fn shift(&mut self, rng: &mut impl Rng) {
        self.rename(ReplId::random(rng));
        self.told = false;
    }

    fn rename(&mut self, replid: ReplId) {
        self.end_formers();
        self.second = Some((self.replid, self.offset));
        self.formers.retain(|(former, _)| *former != replid);
        self.formers.extend(self.second);
        self.trim();
        self.replid = replid;
    }

    /// Records that the current replication id was sent to a replica.
    pub fn tell(&mut self) {
        self.told = true;
    }

    /// Whether a new history was begun but is still unused: nothing was written since, and no other node knows its id.
    pub fn is_unused(&self) -> bool {
        !self.told && self.second.is_some_and(|(_, end)| end == self.offset)
    }

    /// The replication id under which other nodes know our data: the former one while the new history is unused.
    pub fn known_replid(&self) -> ReplId {
        if self.is_unused() { self.replid2() } else { self.replid }
    }

    /// Reverts to the former history if the new one is unused. So a master that was restarted, or promoted for a
    /// moment, can do a partial sync with a node that continues under the id that all know. Returns whether it
    /// reverted.
    pub fn take_back(&mut self) -> bool {
        let unused = self.is_unused();
        if unused {
            (self.replid, self.second, self.told) = (self.replid2(), None, true);
            self.formers.retain(|(former, _)| *former != self.replid);
        }
        unused
    }

    /// Starts a new history that shares nothing with the old one. The offset is kept, as it only ever grows.
    pub fn renew(&mut self, rng: &mut impl Rng) {
        self.replid = ReplId::random(rng);
        self.second = None;
        self.formers.clear();
        self.told = false;
    }

    /// Adopts the master's history after a full synchronization, at the offset of its snapshot.
    pub fn adopt(&mut self, replid: ReplId, offset: u64) {
        *self = Lineage::at(replid, offset, true);
    }

    /// Records that the master continues our history under `replid`. Returns whether that is a new id, in which case
    /// our own replicas have to be disconnected so that they learn it.
    pub fn continue_as(&mut self, replid: ReplId) -> bool {
        if replid == self.replid {
            return false;
        }
        self.rename(replid);
        self.told = true;
        true
    }

    /// Restores a restarted replica's id and offset from its RDB file, so that it may try to continue from there.
    pub fn restore_replica(&mut self, replid: ReplId, offset: u64) {
        self.adopt(replid, offset);
    }

    /// Restores the history of a restarted master. Its data may have been changed by the restart (keys that expired),
    /// so that it starts a new history; replicas that were at the saved offset can continue. `self.offset()` counts
    /// what loading has put into the stream already, and is rebased.
    pub fn restore_master(&mut self, saved: ReplId, saved_offset: u64) {
        self.second = Some((saved, saved_offset));
        self.formers = vec![(saved, saved_offset)];
        self.offset += saved_offset;
        self.changed_at = self.offset;
        self.told = false;
    }

    /// Dates the last change back to `changed_at`, unless the node has left the given end of its files.
    pub fn recall_last_change(&mut self, (replid, end): (ReplId, u64), changed_at: u64) {
        if self.knows(replid) && self.offset == end {
            self.changed_at = changed_at;
        }
    }

    /// Decides PSYNC `<id> <wanted>`, where `wanted` is the 1-based offset of the next byte that the
    /// replica lacks. Returns the position (bytes already held by the replica) to stream from.
    pub fn can_continue(&self, id: &[u8], wanted: i64, backlog: Option<&Backlog>) -> Result<u64, Mismatch> {
        if !self.replid.matches(id) {
            let (_, end) =
                self.formers().find(|(former, _)| former.matches(id)).ok_or(Mismatch::UnknownId)?;
            let limit = end + 1;
            if wanted > limit as i64 {
                return Err(Mismatch::BeyondSecond { limit });
            }
        }
        let position = u64::try_from(wanted).ok().and_then(|w| w.checked_sub(1));
        match (position, backlog.map(Backlog::span)) {
            (Some(position), Some(span)) if span.start <= position && position <= span.end => Ok(position),
            _ => Err(Mismatch::NotInBacklog),
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    fn backlog(start: u64, len: usize) -> Backlog {
        let backlog = Backlog::new(start, 16 * 1024);
        backlog.append(&vec![b'x'; len]);
        backlog
    }

    #[test]
    fn an_id_is_forty_printable_characters() {
        let id = ReplId::random(&mut StdRng::seed_from_u64(1));
        assert!(id.as_str().bytes().all(|b| b.is_ascii_hexdigit() && !b.is_ascii_uppercase()));
        assert_eq!(ReplId::parse(id.as_str().as_bytes()), Some(id));
        assert!(id.matches(id.as_str().to_uppercase().as_bytes()));
        assert_eq!(ReplId::parse(&[b'a'; 39]), None);
        assert_eq!(ReplId::parse(&[b'\n'; 40]), None);
        assert_eq!(ReplId::parse(&[0xff; 40]), None);
    }

    #[test]
    fn the_backlog_bounds_what_can_be_continued() {
        let rng = &mut StdRng::seed_from_u64(2);
        let mut lineage = Lineage::new(rng);
        lineage.advance(150);
        let held = backlog(100, 50);
        let id = lineage.replid().to_string().into_bytes();
        let ask = |offset| lineage.can_continue(&id, offset, Some(&held));
        assert_eq!(ask(100), Err(Mismatch::NotInBacklog));
        assert_eq!(ask(101), Ok(100));
        assert_eq!(ask(151), Ok(150), "a replica that has everything continues with nothing");
        assert_eq!(ask(152), Err(Mismatch::NotInBacklog));
        assert_eq!(ask(0), Err(Mismatch::NotInBacklog));
        assert_eq!(ask(-1), Err(Mismatch::NotInBacklog));
        assert_eq!(ask(i64::MIN), Err(Mismatch::NotInBacklog));
        assert_eq!(lineage.can_continue(&id, 151, None), Err(Mismatch::NotInBacklog));
        assert_eq!(lineage.can_continue(b"?", -1, Some(&held)), Err(Mismatch::UnknownId));
    }

    #[test]
    fn after_promotion_the_old_id_is_good_up_to_the_fork() {
        let rng = &mut StdRng::seed_from_u64(3);
        let mut lineage = Lineage::new(rng);
        let old = lineage.replid();
        lineage.advance(60);
        lineage.shift(rng);
        assert_ne!(lineage.replid(), old);
        assert_eq!((lineage.replid2(), lineage.second_offset()), (old, 61));
        lineage.advance(20);
        let held = backlog(0, 80);
        let ask = |offset| lineage.can_continue(old.as_str().as_bytes(), offset, Some(&held));
        assert_eq!(ask(61), Ok(60));
        assert_eq!(ask(62), Err(Mismatch::BeyondSecond { limit: 61 }));
    }

    #[test]
    fn ids_of_earlier_handovers_are_good_up_to_their_forks_until_the_history_ends() {
        let rng = &mut StdRng::seed_from_u64(8);
        let (mut lineage, held, mut ids) = (Lineage::new(rng), backlog(0, 1000), Vec::new());
        for _ in 0..10 {
            for is_promoted in [true, false] {
                lineage.advance(10);
                ids.push((lineage.replid().to_string().into_bytes(), lineage.offset()));
                match is_promoted {
                    true => lineage.shift(rng),
                    false => assert!(lineage.continue_as(ReplId::random(rng))),
                }
            }
        }
        let (forgotten, known) = ids.split_at(ids.len() - MOST_FORMERS + 1);
        assert_eq!(lineage.can_continue(&forgotten[1].0, 1, Some(&held)), Err(Mismatch::UnknownId));
        for (id, end) in known.iter().chain(&forgotten[..1]) {
            let ask = |wanted: u64| lineage.can_continue(id, wanted as i64, Some(&held));
            assert_eq!(
                (ask(end + 1), ask(end + 2)),
                (Ok(*end), Err(Mismatch::BeyondSecond { limit: end + 1 }))
            );
        }
        let mut adopted = lineage.clone();
        adopted.adopt(ReplId::random(rng), 0);
        lineage.renew(rng);
        for ended in [lineage, adopted] {
            assert_eq!(ended.can_continue(&known[0].0, 1, Some(&held)), Err(Mismatch::UnknownId));
        }
    }

    /// The master of the third history, which has left each of the two before after 100 bytes, and a replica at offset 50 of
    /// the first.
    fn two_handovers_ahead(rng: &mut StdRng) -> (Lineage, Lineage) {
        let mut master = Lineage::new(rng);
        let replica = Lineage::at(master.replid(), 50, true);
        for _ in 0..2 {
            master.advance(100);
            master.shift(rng);
        }
        (master, replica)
    }

    fn ends(lineage: &Lineage) -> Vec<u64> {
        lineage.formers().map(|(_, end)| end).collect()
    }

    #[test]
    fn a_replica_holds_the_histories_that_it_has_skipped_as_far_as_it_has_caught_up() {
        let rng = &mut StdRng::seed_from_u64(9);
        let (master, mut replica) = two_handovers_ahead(rng);
        replica.continue_as(master.replid());
        replica.inherit(&master.formers);
        assert_eq!((ends(&replica), replica.second_offset()), (vec![50, 50], 51));
        replica.advance(100);
        let mut promoted = replica.clone();
        promoted.shift(rng);
        for (mut lineage, expected) in [(replica, &[100, 200][..]), (promoted, &[100, 150, 150])] {
            lineage.advance(500);
            assert_eq!(ends(&lineage), expected);
        }
    }

    #[test]
    fn a_restarted_master_holds_no_former_history_beyond_the_end_of_its_files() {
        let rng = &mut StdRng::seed_from_u64(10);
        let ((noted, _), mut restarted) = (two_handovers_ahead(rng), Lineage::new(rng));
        restarted.restore_master(noted.replid(), 150);
        restarted.recall_formers(&noted.formers);
        restarted.advance(500);
        assert_eq!(ends(&restarted), [100, 150, 150]);
    }

    #[test]
    fn the_absent_second_id_continues_nothing() {
        let lineage = Lineage::new(&mut StdRng::seed_from_u64(4));
        let held = backlog(0, 10);
        for offset in [-1, 0, 1, 5] {
            assert_eq!(lineage.can_continue(&[b'0'; 40], offset, Some(&held)), Err(Mismatch::UnknownId));
        }
    }

    #[test]
    fn a_new_name_from_the_master_keeps_the_old_as_second() {
        let rng = &mut StdRng::seed_from_u64(5);
        let (mut lineage, new) = (Lineage::new(rng), ReplId::random(rng));
        let old = lineage.replid();
        lineage.advance(9);
        assert!(!lineage.continue_as(old));
        assert_eq!(lineage.second_offset(), -1);
        assert!(lineage.continue_as(new));
        assert_eq!((lineage.replid(), lineage.replid2(), lineage.second_offset()), (new, old, 10));
    }

    #[test]
    fn a_new_history_that_nothing_became_of_is_taken_back() {
        let rng = &mut StdRng::seed_from_u64(7);
        let mut lineage = Lineage::new(rng);
        assert!(!lineage.take_back(), "there is nothing to go back to");
        let old = lineage.replid();
        lineage.advance(60);
        lineage.shift(rng);
        assert_eq!(lineage.known_replid(), old);
        assert!(lineage.take_back());
        assert_eq!((lineage.replid(), lineage.offset(), lineage.second_offset()), (old, 60, -1));
        lineage.shift(rng);
        lineage.advance(1);
        assert!(!lineage.take_back(), "something was written");
        lineage.shift(rng);
        lineage.tell();
        assert!(!lineage.take_back(), "somebody knows it");
        assert_eq!(lineage.known_replid(), lineage.replid());
    }

    #[test]
    fn a_restarted_master_serves_the_saved_history_only_as_its_second() {
        let rng = &mut StdRng::seed_from_u64(6);
        let (mut lineage, saved) = (Lineage::new(rng), ReplId::random(rng));
        lineage.advance(30); // Deletions of keys that had expired while it was down.
        lineage.restore_master(saved, 1000);
        assert_eq!((lineage.offset(), lineage.replid2(), lineage.second_offset()), (1030, saved, 1001));
        let held = backlog(1000, 30);
        assert_eq!(lineage.can_continue(saved.as_str().as_bytes(), 1001, Some(&held)), Ok(1000));
    }
}
