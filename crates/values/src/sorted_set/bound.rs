//! Bounds: positions in the order of a sorted set.

use std::cmp::Ordering;

/// A position between two members of a sorted set, in the order of score, then bytes.
///
/// A part that is not given is ignored: a bound with only a score lies before or after all members of that score, and
/// one with only bytes before or after these bytes, as in the BYLEX commands, which expect equal scores. A bound with
/// neither is the beginning or the end.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Bound<'a> {
    score: Option<f64>,
    member: Option<&'a [u8]>,
    /// Whether the bound lies after the members that are equal to it.
    after: bool,
}

impl<'a> Bound<'a> {
    /// The bound before all members.
    pub const START: Self = Bound { score: None, member: None, after: false };
    /// The bound after all members.
    pub const END: Self = Bound { score: None, member: None, after: true };

    /// The bound before or after all members with a score.
    pub fn of_score(score: f64, after: bool) -> Self {
        Bound { score: Some(score), member: None, after }
    }

    /// The bound before or after a member, if all scores are equal.
    pub fn of_bytes(member: &'a [u8], after: bool) -> Self {
        Bound { score: None, member: Some(member), after }
    }

    /// The bound just before this member with this score.
    pub fn before(score: f64, member: &'a [u8]) -> Self {
        Bound { score: Some(score), member: Some(member), after: false }
    }

    /// The bound just after this member with this score.
    pub fn behind(score: f64, member: &'a [u8]) -> Self {
        Bound { after: true, ..Self::before(score, member) }
    }

    /// The bound's score, unless it compares only bytes.
    pub(super) fn score(&self) -> Option<f64> {
        self.score
    }

    /// Whether the bound lies after a member. The member's bytes are requested only if its score does not decide.
    #[inline]
    pub fn is_after<'m>(&self, score: f64, member: impl FnOnce() -> &'m [u8]) -> bool {
        if let Some(own) = self.score
            && own != score
        {
            return score < own;
        }
        match self.member.map(|own| member().cmp(own)) {
            None | Some(Ordering::Equal) => self.after,
            Some(order) => order == Ordering::Less,
        }
    }
}
