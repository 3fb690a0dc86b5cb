//! Packages, containers and services as a machine runs them: under a systemd that was booted for the test, in namespaces of its own. Only
//! here it shows whether what a unit allows is enough for what the program does.
//!
//! Needs root, and the right to mount and to make control groups; without them `tests/run --system` leaves these
//! tests out.

mod agent;
mod archive;
mod containers;
mod deploy;
mod layouts;
mod load;
mod machine;
mod packages;
mod plans;
mod recipe;
mod release;
mod services;
mod site;
mod terminal;
mod trials;
mod units;
mod virtual_ip;
