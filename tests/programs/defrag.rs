//! `activedefrag` with the real allocator, which only the program has.

use std::time::Duration;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::loadgen::{Request, fill};
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::wait;

async fn figure(node: &Server, field: &str) -> u64 {
    node.info("everything").await.unwrap()[field].parse().unwrap()
}

#[tokio::test]
async fn the_pages_of_deleted_keys_are_given_back_and_the_other_keys_stay_the_same() {
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let lines = [
        "save \"\"",
        "enable-debug-command yes",
        "active-defrag-ignore-bytes 1mb",
        "active-defrag-cycle-min 25",
    ];
    let spec = ServerSpec::with_file("node", &Binaries::locate(None, None).unwrap().node, &lines);
    let node = spec.start(&scratch).await.unwrap();
    // Strings in their objects, strings beside them, and the leaves of one large hash: one in four stays.
    for line in [
        "MSET a:# $700 b:# $700 c:# $700 d:# $700 e:# $1100 f:# $1100 g:# $1100 h:# $1100",
        "HSET large a:# $2500 b:# $2500 c:# $2500 d:# $2500",
        "DEL b:# c:# d:# f:# g:# h:#",
        "HDEL large b:# c:# d:#",
    ] {
        fill(node.addr(), Request { line, value_size: 0 }, 3000).unwrap();
    }
    let digest: String = node.ask(&["DEBUG", "DIGEST"]).await.unwrap();
    let wasted = figure(&node, "allocator_frag_bytes").await;
    assert!(wasted > 20 << 20 && figure(&node, "active_defrag_hits").await == 0, "{wasted}");

    let () = node.ask(&["CONFIG", "SET", "activedefrag", "yes"]).await.unwrap();
    let fallen = wait::calmly_until("most of the waste is gone", Duration::from_secs(60), async || {
        let left = figure(&node, "allocator_frag_bytes").await;
        if left < wasted / 6 { Ok(()) } else { Err(format!("{left} of {wasted} bytes")) }
    });
    fallen.await.unwrap();
    assert!(figure(&node, "active_defrag_key_hits").await > 3000);
    assert_eq!(node.ask::<String>(&["DEBUG", "DIGEST"]).await.unwrap(), digest);
}
