//! The replies that arrive on a link.

pub use redoubt_wire::resp::value::Value;
