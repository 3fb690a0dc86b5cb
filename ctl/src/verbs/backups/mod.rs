//! The verbs that save all data, and bring them back.

pub mod backup;
pub mod restore;
