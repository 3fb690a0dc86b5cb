//! Bytes that claim to be an RDB file or a DUMP payload, in chunks of any size: an error or a
//! value, never a panic.
#![no_main]
use redoubt_persist::rdb::RdbReader;
use redoubt_persist::rdb::ReadOptions;
use redoubt_persist::rdb::Step;
use redoubt_persist::rdb::ValueLimits;
use redoubt_persist::rdb::parse_payload;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let options = ReadOptions { checksum: false, ..ReadOptions::with_limits(ValueLimits::with_seed(1)) };
    let Some((&size, bytes)) = data.split_first() else { return };
    let _ = parse_payload(bytes, &options);
    let mut reader = RdbReader::new(&options);
    let mut chunks = bytes.chunks(size as usize + 1);
    loop {
        match reader.next() {
            Ok(Step::Item(_)) => {}
            Ok(Step::NeedMore) => match chunks.next() {
                Some(chunk) => drop(reader.feed(chunk.to_vec())),
                None => return,
            },
            Ok(Step::End) | Err(_) => return,
        }
    }
});
