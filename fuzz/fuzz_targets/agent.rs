//! The VIP agent reads or refuses any bytes as a frame of ARP or of neighbour discovery, and as its configuration.

#![no_main]

use libfuzzer_sys::fuzz_target;
use redoubt_vip_hook::config::Config;
use redoubt_vip_hook::platform::frames::{arp, ndp};

fuzz_target!(|bytes: &[u8]| {
    let _ = (arp::claim(bytes), ndp::claim(bytes, [2, 0, 0, 0, 0, 1]));
    // A configuration that names files would make the agent read them. An escape could spell such a key too.
    let text = String::from_utf8_lossy(bytes);
    if !["file", "dir", "\\"].iter().any(|part| text.contains(part)) {
        let _ = Config::parse(&text);
    }
});
