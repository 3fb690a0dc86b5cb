//! The first tier's tests of real nodes. They need nothing but this workspace's programs, and pass on a busy machine.

mod configuration;
mod declared;
mod demo;
mod memory;
mod snapshots;
mod unasked;
