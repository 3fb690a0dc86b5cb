//! The verbs that copy one deployment into another, and compare the two.

pub mod moving;
pub mod record;
pub mod verify;
