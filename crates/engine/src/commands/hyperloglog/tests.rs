use crate::testing::Harness;

#[test]
fn the_bytes_are_those_of_redis() {
    let mut h = Harness::new();
    assert_eq!(h.run("PFADD k a b c d e f g"), ":1\r\n");
    assert_eq!(
        h.run_args(h.client, &[b"GET", b"k"]),
        b"$38\r\nHYLL\x01\0\0\0\0\0\0\0\0\0\0\x80Fm\x80V\x0c\x80D<\x848\x80P\xb1\x84I\x8c\x80Bm\x80BZ\r\n"
    );
    assert_eq!(h.run("PFCOUNT k"), ":7\r\n");
    assert_eq!(h.run("PFADD k a"), ":0\r\n");
}

#[test]
fn an_estimate_is_kept_until_a_register_changes() {
    let mut h = Harness::new();
    h.engine.effects.set_wanted(true);
    h.run("PFADD k a b c");
    h.engine.effects.clear();
    assert_eq!(h.run("PFCOUNT k"), ":3\r\n");
    assert!(!h.engine.effects.is_empty(), "replicas keep it as well");
    h.engine.effects.clear();
    assert_eq!(h.run("PFCOUNT k"), ":3\r\n");
    assert!(h.engine.effects.is_empty());
    assert_eq!(h.run("PFADD k d"), ":1\r\n");
    assert_eq!(h.run("PFCOUNT k"), ":4\r\n");
}

#[test]
fn sparse_sketches_become_dense_where_they_grow_too_long() {
    let mut h = Harness::new();
    let mut n = 0;
    while h.run("PFDEBUG ENCODING k") != "+dense\r\n" {
        h.run(&format!("PFADD k {n}"));
        n += 1;
    }
    assert!((1000..3000).contains(&n), "{n}");
    assert_eq!(h.run("STRLEN k"), ":12304\r\n");
    h.run("PFADD k more");
    let Ok(counted) = h.run("PFCOUNT k")[1..].trim_end().parse::<i64>() else { panic!("no number") };
    assert!((counted - n).abs() < n / 20, "{counted} of {n}");
    assert_eq!(h.run("PFADD small x"), ":1\r\n");
    assert_eq!(h.run("PFMERGE small k"), "+OK\r\n");
    assert_eq!(h.run("PFDEBUG ENCODING small"), "+dense\r\n");
    assert_eq!(h.run("PFSELFTEST"), "+OK\r\n");
}

#[test]
fn strings_that_are_no_sketches_are_refused() {
    let mut h = Harness::new();
    h.run("PFADD k a b c");
    h.run("SET n 12345678901234567");
    for call in ["PFADD n a", "PFCOUNT n", "PFMERGE k n", "PFCOUNT k n", "PFDEBUG GETREG n"] {
        assert_eq!(h.run(call), "-WRONGTYPE Key is not a valid HyperLogLog string value.\r\n", "{call}");
    }
    h.run("RPUSH l a");
    assert!(h.run("PFCOUNT l").starts_with("-WRONGTYPE Operation against a key"));
    h.run("APPEND k hello");
    for call in ["PFCOUNT k", "PFMERGE x k", "PFDEBUG GETREG k"] {
        assert_eq!(h.run(call), "-INVALIDOBJ Corrupted HLL object detected\r\n", "{call}");
    }
}
