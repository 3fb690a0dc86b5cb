//! The in-sync set's messages and records are read or refused, and what is read comes back from its own text.

#![no_main]

use std::fmt::{Debug, Display};

use libfuzzer_sys::fuzz_target;
use redoubt_insync::record::Record;
use redoubt_insync::{Order, Receipt, Set, Terms};

fn comes_back<T: Debug + Display + PartialEq>(parse: fn(&str) -> Option<T>, text: &str) {
    if let Some(read) = parse(text) {
        assert_eq!(parse(&read.to_string()), Some(read));
    }
}

fuzz_target!(|bytes: &[u8]| {
    for line in String::from_utf8_lossy(bytes).lines() {
        comes_back(Order::parse, line);
        comes_back(Receipt::parse, line);
        comes_back(Record::<(String, u16)>::parse, line);
        comes_back(Set::parse, line);
        comes_back(Terms::parse, line);
    }
});
