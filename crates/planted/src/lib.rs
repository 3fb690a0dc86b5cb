//! Mistakes that tests plant in a state machine, to show that its simulator would find them.
//!
//! A crate lists its mistakes in an enum in `mistakes.rs`. Its state machine holds a [`Planted`], and asks [`Planted::is`] at each rule
//! that a mistake leaves out. Only dev-dependencies turn this crate's feature `enabled` on. Without it every answer is a constant,
//! so an optimised program contains none of the mistaken code.

/// Whether mistakes can be planted in this build.
pub const ENABLED: bool = cfg!(feature = "enabled");

/// The planted mistake of a state machine; by default none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Planted<M>(Option<M>);

impl<M> Default for Planted<M> {
    fn default() -> Self {
        Planted(None)
    }
}

impl<M: Copy + PartialEq> Planted<M> {
    /// Plants a mistake, or none.
    ///
    /// # Panics
    /// Panics if this build cannot plant mistakes, because a run would then seem to survive the mistake.
    pub fn new(mistake: Option<M>) -> Self {
        assert!(
            ENABLED || mistake.is_none(),
            "to plant a mistake, build with the feature redoubt-planted/enabled"
        );
        Planted(mistake)
    }

    /// The planted mistake.
    pub fn get(self) -> Option<M> {
        if ENABLED { self.0 } else { None }
    }

    /// Whether `mistake` is the planted one.
    pub fn is(self, mistake: M) -> bool {
        ENABLED && self.0 == Some(mistake)
    }
}
