//! Recordings of real libraries give the answer that a run on a real cluster gives.

use std::path::Path;
use std::time::Duration;

use redoubt_harness::cluster::{Cluster, Shape};
use redoubt_harness::process::Process;
use redoubt_harness::server::Server;

use super::Recorder;
use crate::moving::alone;
use crate::{interpreters, node, scratch};

/// Records an application without hash tags and with them, and runs it on a cluster of three masters. `fits_without_tags`
/// is what both have to show. With tags, all keys share one slot.
async fn agrees(interpreter: &[String], which: &str, fits_without_tags: bool) {
    let (scratch, cluster) = (scratch(), Cluster::start(&Shape::of(&node(), 3, 0), scratch()).await.unwrap());
    let run = |server: &Server, tags: &str, mode: &str| {
        let words = [which, &server.port().to_string(), tags, mode].map(String::from);
        let (env, limit) = (Path::new("/usr/bin/env"), Duration::from_secs(120));
        Process::run_to_end(env, &[interpreter, &words].concat(), scratch.path(), limit).unwrap()
    };
    for (tags, fits) in [("plain", fits_without_tags), ("tags", true)] {
        let server = [alone(&scratch, tags, &node(), &[]).await];
        let recorder = Recorder::start(&server).await;
        let ended = run(&server[0], tags, "single");
        assert_eq!(ended.code, Some(0), "{}", ended.output);
        let (said, _) = recorder.end().await;
        let answer = if fits { "[OK] A cluster serves all requests" } else { "cannot run on a cluster" };
        assert!(said.contains(answer), "{tags}: {said}");
        assert!(!fits || said.contains("would be hot") == (tags == "tags"), "{tags}: {said}");

        let ended = run(&cluster.nodes[0], tags, "cluster");
        let is_refused = ["CROSSSLOT", "CrossSlot", "MovedError"].iter().any(|it| ended.output.contains(it));
        assert_eq!((ended.code == Some(0), is_refused), (fits, !fits), "{tags}: {}", ended.output);
        println!("{which}, {tags}:\n{said}on a cluster: {:?} {}", ended.code, ended.output);
    }
}

fn node_js() -> [String; 3] {
    let script = interpreters::script("node", "modes.js").display().to_string();
    [format!("NODE_PATH={}", interpreters::node_modules().display()), "node".into(), script]
}

#[tokio::test]
async fn with_node_js_bullmq_needs_hash_tags_as_its_recording_says() {
    agrees(&node_js(), "bullmq", false).await;
}

#[tokio::test]
async fn with_node_js_a_session_store_needs_no_hash_tags_as_its_recording_says() {
    agrees(&node_js(), "sessions", true).await;
}

#[tokio::test]
async fn with_python_celery_needs_hash_tags_as_its_recording_says() {
    let words = [interpreters::python(), interpreters::script("python", "modes.py")];
    agrees(&words.map(|path| path.display().to_string()), "celery", false).await;
}
