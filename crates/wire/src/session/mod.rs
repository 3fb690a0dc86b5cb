//! What a node and a Sentinel know of a connection in the same way: the arguments of commands about connections, their rules and
//! texts, without sockets and without clocks.
//!
//! Functions here take the words of a call as they came, and return the error reply's text where they refuse them.

pub mod hello;
pub mod kill;
pub mod line;
pub mod options;
pub mod tracking;
