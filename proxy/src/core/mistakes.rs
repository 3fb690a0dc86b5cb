//! Mistakes that the simulator must notice: each breaks one rule of the proxy. Only tests can plant one.

/// A rule that is deliberately broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// A write is sent again although it may have run.
    RepeatsInDoubt,
    /// The refusal of one command is taken for that of all behind it.
    TrustsFirstRefusal,
    /// The proxy confirms replies that it has not received.
    ConfirmsUnanswered,
    /// The commands of an open transaction go on without their MULTI.
    ForgetsTransaction,
    /// EXEC runs although its WATCH was on a former link.
    ForgetsWatch,
    /// A new link stays in database 0.
    ForgetsSettings,
}

/// The planted mistake, if any.
pub(super) type Planted = redoubt_planted::Planted<Mistake>;
