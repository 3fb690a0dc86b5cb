//! Tests of the report that `init` prints after it has written or changed a folder.

use redoubt_harness::scratch::Scratch;

use crate::{Run, program, run, scratch};

async fn init(scratch: &Scratch, line: &str) -> Run {
    run(program().current_dir(scratch.path()).arg("init").args(line.split(' '))).await
}

#[tokio::test]
async fn a_change_asks_to_copy_the_files_for_applications_only_if_they_have_changed() {
    let (scratch, copy) = (scratch(), "to your applications again");
    init(&scratch, "--mode sentinel --memory 1gb 10.0.0.1 10.0.0.2 10.0.0.3").await.ends(0, &[]);
    let change = init(&scratch, "--change redoubt-hosts --memory 2gb").await;
    change.ends(0, &["redoubtctl deploy"]);
    assert!(!change.out.contains(copy), "{}", change.out);
    init(&scratch, "--change redoubt-hosts --vip 10.0.0.100/24").await.ends(0, &[copy]);
}

#[tokio::test]
async fn sites_and_zones_are_called_by_their_names() {
    let hosts =
        "10.0.1.1=north 10.0.1.2=north 10.0.1.3=north 10.0.2.1=south/a 10.0.2.2=south/b 10.0.2.3=south/c";
    init(&scratch(), &format!("--mode sentinel --memory 1gb --serving-site north {hosts}"))
        .await
        .ends(0, &["Site north has 10.0.1.1, 10.0.1.2, 10.0.1.3.", "Zone south/a has 10.0.2.1."]);
}
