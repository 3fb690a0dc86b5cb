//! The verbs that show a deployment, and change nothing.

pub mod can_stop;
pub mod history;
pub mod status;
