//! Places in the order of a sorted set.

use std::cmp::Ordering;

/// A place between two members in the order of score, then bytes.
///
/// What is not given does not count: a place with a score alone lies before or after all members of that score, one
/// with bytes alone before or after these bytes, as the commands BYLEX compare, which expect equal scores. A place with
/// neither is the beginning or the end.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Bound<'a> {
    score: Option<f64>,
    member: Option<&'a [u8]>,
    /// Whether the place lies behind what is equal to it.
    after: bool,
}

impl<'a> Bound<'a> {
    /// The place before all members.
    pub const START: Self = Bound { score: None, member: None, after: false };
    /// The place behind all members.
    pub const END: Self = Bound { score: None, member: None, after: true };

    /// The place before, or behind, all members of a score.
    pub fn of_score(score: f64, after: bool) -> Self {
        Bound { score: Some(score), member: None, after }
    }

    /// The place before, or behind, a member, if all scores are equal.
    pub fn of_bytes(member: &'a [u8], after: bool) -> Self {
        Bound { score: None, member: Some(member), after }
    }

    /// The place before a member of a score.
    pub fn before(score: f64, member: &'a [u8]) -> Self {
        Bound { score: Some(score), member: Some(member), after: false }
    }

    /// The place behind a member of a score.
    pub fn behind(score: f64, member: &'a [u8]) -> Self {
        Bound { after: true, ..Self::before(score, member) }
    }

    /// The score that the place lies at, if it is not one among bytes alone.
    pub(super) fn score(&self) -> Option<f64> {
        self.score
    }

    /// Whether the place lies behind a member. Its bytes are asked for only if its score does not decide.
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
