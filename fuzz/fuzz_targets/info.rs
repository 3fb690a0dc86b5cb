//! A Sentinel reads any text as a node's INFO, with the fields of the in-sync set.

#![no_main]

use libfuzzer_sys::fuzz_target;
use redoubt_insync::Status;
use redoubt_sentinel::core::info::Info;

fuzz_target!(|bytes: &[u8]| {
    let text = String::from_utf8_lossy(bytes);
    let _ = (Info::parse(&text), Status::parse(&text));
});
