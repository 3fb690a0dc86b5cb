//! `probe`: whether another machine has an address.

use std::error::Error;
use std::net::IpAddr;

use super::{DONE, RETRY};
use crate::core::mac;
use crate::core::types::NO_INTERFACE;
use crate::platform::inquiry;
use crate::platform::interfaces::Interfaces;

/// The exit code if another machine answers.
const IN_USE: u8 = 3;

#[derive(clap::Args, Debug)]
pub(super) struct Args {
    /// An IPv4 or IPv6 address
    address: IpAddr,
    /// Where to ask; without it, on the interface whose network contains the address
    #[arg(long, value_name = "NAME")]
    interface: Option<String>,
}

pub(super) fn run(args: &Args) -> u8 {
    ask(args).unwrap_or_else(|error| {
        eprintln!("{error}");
        RETRY
    })
}

fn ask(Args { address, interface }: &Args) -> Result<u8, Box<dyn Error>> {
    let all = Interfaces::read()?;
    let link = match interface {
        Some(name) => {
            all.named(name).ok_or_else(|| format!("interface {name} is not there: see `ip link`"))?
        }
        None => all.choose(*address, NO_INTERFACE).ok_or_else(|| {
            format!("no interface is on a network that contains {address}: name one with --interface")
        })?,
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (who, code) = match runtime.block_on(inquiry::who_has(*address, link, &all))? {
        Some(by) => (mac(by), IN_USE),
        None => ("no other machine".into(), DONE),
    };
    println!("{who} answers for {address} on {}", link.name);
    Ok(code)
}
