//! cjson, cmsgpack and struct read or refuse any bytes, and the first two write again what they have read. The input's first
//! line is the format for struct.

#![no_main]

use std::cell::RefCell;

use libfuzzer_sys::fuzz_target;
use redoubt_engine::testing::Harness;

const SCRIPT: &[u8] = b"
    local is_json, value = pcall(cjson.decode, ARGV[2])
    if is_json then pcall(cjson.encode, value) end
    local is_packed, value = pcall(cmsgpack.unpack, ARGV[2])
    if is_packed then pcall(cmsgpack.pack, value) end
    pcall(struct.unpack, ARGV[1], ARGV[2])
    pcall(struct.pack, ARGV[1], 1, ARGV[2], -1)
    return 1";

thread_local! {
    static NODE: RefCell<Harness> = RefCell::new({
        let mut node = Harness::new();
        node.run("CONFIG SET lua-memory-limit 64mb");
        node
    });
}

fuzz_target!(|bytes: &[u8]| {
    let mut lines = bytes.splitn(2, |byte| *byte == b'\n');
    let (format, data) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default());
    let reply =
        NODE.with_borrow_mut(|node| node.run_args(node.client, &[b"EVAL", SCRIPT, b"0", format, data]));
    assert!(reply == b":1\r\n" || String::from_utf8_lossy(&reply).contains("not enough memory"));
});
