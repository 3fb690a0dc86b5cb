//! An archive's readers take any names, any object, and any content of a segment.

#![no_main]

use libfuzzer_sys::fuzz_target;
use redoubt_archive::catalog::Catalog;
use redoubt_archive::content::Content;
use redoubt_archive::cutter::Cutter;
use redoubt_archive::name::{History, Name, Point, Segment, Tag};
use redoubt_archive::seal::Secret;

fuzz_target!(|bytes: &[u8]| {
    let Ok(catalog) = Catalog::of(|take| {
        String::from_utf8_lossy(bytes).lines().filter_map(Name::parse).for_each(take);
        Ok::<_, std::convert::Infallible>(())
    });
    for path in catalog.segments.iter().filter_map(|segment| catalog.path_to(segment.to)) {
        assert!(path.legs.windows(2).all(|two| two[0].1.end == two[1].1.start));
        catalog.path_before(&path.base);
    }

    assert_eq!(Secret("secret".into()).open("name", bytes.into()), None);

    let length = bytes.iter().skip_while(|byte| **byte != b'\n').skip(1).count() as u64;
    let [from, to] = [0, length].map(|offset| Point { history: History(1), offset });
    let segment = Segment { to, from, from_ms: 0, to_ms: 0, keys: 0, tag: Tag::default() };
    if let Ok(content) = Content::parse(segment, bytes.into()) {
        let mut cutter = Cutter::at_snapshot(from);
        let _ = content.visit(|step| cutter.handle(step.args, step.end));
    }
});
