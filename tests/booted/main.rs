//! Packages, containers and services as a machine runs them: under a systemd that was booted for the test, in namespaces of its own. Only
//! here it shows whether what a unit allows is enough for what the program does.
//!
//! Needs root, and the right to mount and to make control groups; without them `tests/run --system` leaves these
//! tests out.

/// Makes a test of this name, whose body runs as root in namespaces of its own.
macro_rules! booted {
    ($(#[$attribute:meta])* $name:ident, $body:expr) => {
        #[test]
        $(#[$attribute])*
        fn $name() {
            let path = concat!(module_path!(), "::", stringify!($name));
            crate::machine::as_root(path.trim_start_matches("booted::"), $body);
        }
    };
}

mod adoption;
mod agent;
mod archive;
mod company;
mod containers;
mod deploy;
mod groups;
#[path = "../interpreters/mod.rs"]
mod interpreters;
mod joining;
mod layouts;
mod load;
mod machine;
mod oldest;
mod packages;
mod plans;
mod recipe;
mod release;
#[path = "../repeats/mod.rs"]
mod repeats;
mod routed;
mod services;
mod site;
mod soak;
mod terminal;
mod trials;
mod units;
mod virtual_ip;
