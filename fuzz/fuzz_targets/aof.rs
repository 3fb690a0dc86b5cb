//! Bytes that claim to be an append-only file or its manifest, in chunks of any size: commands, or what is wrong with them,
//! the same however they arrive; never a panic.
#![no_main]
use redoubt_persist::aof::Manifest;
use redoubt_persist::aof::scan::Damage;
use redoubt_persist::aof::scan::Ending;
use redoubt_persist::aof::scan::Scanner;
use redoubt_persist::aof::scan::Step;

fn scan(bytes: &[u8], size: usize) -> (Vec<Vec<u8>>, Result<Ending, Damage>, u64) {
    let mut scanner = Scanner::new(0, 0);
    let (mut found, mut chunks) = (Vec::new(), bytes.chunks(size));
    let ending = loop {
        match scanner.next() {
            Ok(Step::Command) => found.push(scanner.args().concat()),
            Ok(Step::Annotation(_)) => {}
            Ok(Step::More) => match chunks.next() {
                Some(chunk) => scanner.feed(chunk),
                None => break Ok(scanner.ending()),
            },
            Err(damage) => break Err(damage),
        }
    };
    (found, ending, scanner.whole())
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let Some((&size, bytes)) = data.split_first() else { return };
    if let Ok(manifest) = Manifest::parse("appendonly.aof", bytes)
        && !manifest.text().is_empty()
    {
        assert_eq!(Manifest::parse("appendonly.aof", manifest.text().as_bytes()), Ok(manifest));
    }
    let found = scan(bytes, usize::from(size) + 1);
    assert_eq!(found, scan(bytes, bytes.len().max(1)));
    let whole = found.2 as usize;
    // The prefix that the scanner reports as whole must also be whole when it is scanned alone.
    assert_eq!(scan(&bytes[..whole], 4096).1, Ok(Ending::Whole));
});
