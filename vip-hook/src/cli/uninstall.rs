//! `uninstall`: takes the fence out of the kernel, once it guards nothing.

use std::net::IpAddr;
use std::time::Duration;

use super::{DONE, MISUSE, RETRY};
use crate::config::Config;
use crate::control::{self, Reply, Request};
use crate::platform::interfaces::Interfaces;
use crate::platform::{PlatformError, uninstall_fence};

/// The growing pauses of the wait for addresses to expire, in ms. A suspended address lives for half a minute.
const PAUSES_MS: [u64; 7] = [0, 500, 1000, 2000, 4000, 8000, 20_000];
/// An agent gives its addresses shorter lifetimes. Other programs and `without-agent: move` give longer ones.
const DAY_S: u32 = 86_400;

pub fn run(config: &Config) -> u8 {
    if let Ok(Reply::Pong { pid, .. }) = control::call(&config.socket, &Request::Ping) {
        eprintln!("an agent runs (process {pid}) and needs the fence; end it first");
        return MISUSE;
    }
    remove_fence(config).unwrap_or_else(|error| {
        let as_root = if nix::unistd::geteuid().is_root() { "" } else { "; run this as root" };
        eprintln!("{error}{as_root}");
        RETRY
    })
}

fn remove_fence(config: &Config) -> Result<u8, PlatformError> {
    if let Some(address) = lingering_address(config)? {
        eprintln!("{address} has not expired on this host, so the fence stays; try again later, or reboot");
        return Ok(RETRY);
    }
    println!("{}", if uninstall_fence()? { "the fence was removed" } else { "there was no fence" });
    Ok(DONE)
}

/// Waits for the end of the addresses that a killed agent has left, and returns one that stays. Without the fence, it
/// would answer beside its new holder.
fn lingering_address(config: &Config) -> Result<Option<IpAddr>, PlatformError> {
    let mut lingering = None;
    for pause_ms in PAUSES_MS {
        std::thread::sleep(Duration::from_millis(pause_ms));
        let leased =
            Interfaces::read()?.assigned.into_iter().filter(|it| it.valid_s.is_some_and(|s| s < DAY_S));
        lingering = leased.map(|it| it.address).find(|ip| config.addresses().any(|own| own.address == *ip));
        if lingering.is_none() {
            break;
        }
    }
    Ok(lingering)
}
