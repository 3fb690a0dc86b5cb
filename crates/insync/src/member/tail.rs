//! What a node knows of the records that have lost nothing, by which a replica may drop its *tail* (rule 11, `replace/`).

use super::Member;
use crate::Lossless;
use crate::mistakes::Mistake;
use crate::record::has_leapt;

impl Member {
    /// The records of which this node knows that they have lost nothing.
    pub fn lossless(&self) -> Option<Lossless> {
        self.membership.lossless
    }

    /// Takes in what a master has said about the records, or what this node had noted before its restart.
    pub fn learn_lossless(&mut self, lossless: Lossless) {
        self.membership.lossless = Some(lossless.after(self.membership.lossless));
    }

    /// The records that this node can vouch for to a replica: it has all that was acknowledged before the last of them.
    pub fn vouches_for(&self) -> Option<Lossless> {
        self.membership.lossless.filter(|lossless| {
            self.is_on() && !self.is_waiting() && self.membership.data_epoch == lossless.until
        })
    }

    /// Notes the record of `epoch`, whose leader knows of no loss `since` an epoch.
    pub(super) fn note_losses(&mut self, epoch: u64, since: Option<u64>) {
        let told = self.lossless_up_to(epoch, since);
        let was_asked = self.membership.asked_lossless.is_some_and(|asked| asked.until == epoch);
        self.learn_lossless(if was_asked && told.since < epoch {
            told.after(self.membership.asked_lossless)
        } else {
            told
        });
    }

    /// Notes the same for a record that the node is only asked about. If its leader writes it and then breaks off, no
    /// later leader can tell that it has lost nothing.
    pub(super) fn note_asked(&mut self, epoch: u64, since: Option<u64>) {
        let asked = self.lossless_up_to(epoch, since);
        // Only its very epoch shows that the record of the last question exists, and that no other came in its place.
        let was_written = self.membership.asked_lossless.is_some_and(|earlier| earlier.until == asked.since);
        self.membership.asked_lossless = Some(asked.after(if was_written {
            self.membership.asked_lossless
        } else {
            self.membership.lossless
        }));
    }

    fn lossless_up_to(&self, epoch: u64, since: Option<u64>) -> Lossless {
        let assumed = if self.planted.is(Mistake::OverlooksLoss) { 1 } else { epoch };
        // A leader without a majority may have made records in between, of which this one's leader knows nothing.
        let since = since.filter(|since| !has_leapt(*since, epoch)).unwrap_or(assumed);
        Lossless { since, until: epoch }
    }
}
