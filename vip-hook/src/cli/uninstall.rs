//! `uninstall`: takes the fence out of the kernel, once it guards nothing.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::{DONE, MISUSE, RETRY};
use crate::config::Config;
use crate::control::{self, Reply, Request};
use crate::platform::interfaces::Interfaces;
use crate::platform::{PlatformError, uninstall_fence};

/// The longest wait for addresses to expire. An agent of 0.5 may have left one for 30 s, and the kernel may be a few late.
const LONGEST_WAIT: Duration = Duration::from_secs(35);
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
    let (start, mut late) = (Instant::now(), Duration::from_millis(250));
    loop {
        let own = Interfaces::read()?.assigned.into_iter();
        let own = own.filter(|it| config.addresses().any(|own| own.address == it.address));
        let last = own.filter_map(|it| Some((it.valid_s.filter(|s| *s < DAY_S)?, it.address))).max();
        let Some((valid_s, address)) = last else { return Ok(None) };
        let pause = Duration::from_secs(valid_s.into()) + late;
        if start.elapsed() + pause > LONGEST_WAIT {
            return Ok(Some(address));
        }
        if valid_s > 0 {
            eprintln!("waiting {valid_s} s for {address} to expire, since a killed agent has left it");
        }
        std::thread::sleep(pause);
        late *= 2;
    }
}
