//! The data node of the simulators, and the checker of the promise that no acknowledged write is lost.
//!
//! A [`Node`] runs the real start (`judge` and `conclude`), the real `Member` and the real `Replication`, which exchange
//! the real bytes. Only the [`Data`], the [`Disk`] and the driver between these parts are models. The Sentinel's
//! simulator, the cluster's, and that of replication alone (`tests/replication/`) each put such nodes into a world.
//!
//! A node is a state machine itself. Its world:
//!
//! - calls [`Node::work`] at the time that [`Node::next_wake`] names, and when a route opens or the process goes on;
//! - gives it orders and clients' requests, kills it, and damages its disk;
//! - takes its [`Output`]s after each call: packets go to [`Node::post`] of another node, and replies to [`Promise::check`].

mod clients;
mod config;
mod data;
mod disk;
mod feeding;
mod following;
mod inbox;
mod node;
mod promise;
mod start;
mod syncing;

pub use config::{Config, Persistence};
pub use data::{Chain, Data, Datasets, Key};
pub use disk::{Damage, Disk, Point};
pub use inbox::{Packet, Word};
pub use node::{Node, Output};
pub use promise::{Breach, Exception, Kind, Promise, Reply, Request};
