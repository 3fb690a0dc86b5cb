//! A Sentinel and `redoubtctl` read any text as a node's INFO, with the fields of the in-sync set.

#![no_main]

use libfuzzer_sys::fuzz_target;
use redoubt_insync::Status;
use redoubt_sentinel::core::info::Info;

fuzz_target!(|bytes: &[u8]| {
    let text = String::from_utf8_lossy(bytes);
    let _ = (Info::parse(&text), Status::parse(&text));
    let info = redoubt_admin::link::info::Info::parse(&text);
    let _ = (info.master(), info.total(|db| db.keys), info.wants_set());
    info.clock_ahead_ms(std::time::UNIX_EPOCH);
});
