//! `redoubt-lab up`, `status` and `down`, as a user types them.

use std::path::Path;
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redoubt_harness::cluster::LIMIT;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::wait;
use tokio::process::{Child, Command};

use crate::lab::{ends, lab};

pub fn up(scratch: &Scratch, line: &str) -> Child {
    Command::from(lab(scratch, line)).stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap()
}

pub async fn status_with(scratch: &Scratch, of: &Child, words: &str) -> String {
    let probe = async || {
        let output = lab(scratch, &format!("status {}", of.id().unwrap())).output().unwrap();
        let said = String::from_utf8(output.stdout).unwrap();
        if said.contains(words) { Ok(said) } else { Err(said) }
    };
    wait::until(&format!("status says {words}"), LIMIT, probe).await.unwrap()
}

fn pid_of(server: &str, status: &str) -> i32 {
    let line = status.lines().find(|line| line.starts_with(server)).unwrap();
    line.split_whitespace().nth(2).unwrap().parse().unwrap()
}

#[test]
fn directives_reach_the_nodes_of_both_modes() {
    for mode in ["sentinel", "cluster"] {
        let line = format!("up --mode {mode} --node-config");
        let said = ends(1, lab(&crate::scratch(), &line).arg("no-such-directive 1"));
        assert!(said.contains("no-such-directive"), "{said}");
    }
}

#[tokio::test]
async fn status_follows_a_failover_and_down_leaves_nothing() {
    let scratch = crate::scratch();
    let typed = |status, line: &str| ends(status, &mut lab(&scratch, line));
    assert!(typed(1, "status").contains("`redoubt-lab up` starts one"));
    let mut watched = up(&scratch, "up --replicas 1 --sentinels 1");
    let mut cluster = up(&scratch, "up --mode cluster --masters 1 --replicas 0");

    let before = status_with(&scratch, &watched, "replica of node-1, link up").await;
    assert_eq!(before.lines().count(), 2 + 3, "{before}");
    kill(Pid::from_raw(pid_of("node-1", &before)), Signal::SIGKILL).unwrap();
    let after = status_with(&scratch, &watched, "names node-2 as master").await;
    assert!(after.contains("  down\n") && !after.contains('\x1b'), "{after}");
    status_with(&scratch, &cluster, "master of 16384 slots").await;

    assert!(typed(1, "down").contains("--all"));
    assert!(typed(1, "down 0").contains("running now: deployment"));
    let mut third = up(&scratch, "up --mode cluster --masters 1 --replicas 0");
    status_with(&scratch, &third, "master of 16384 slots").await;
    let id = third.id().unwrap();
    third.kill().await.unwrap();
    assert!(typed(0, &format!("down {id}")).contains("a killed `up`"));
    cluster.kill().await.unwrap();
    let said = typed(0, "down");
    assert!(said.contains("(Sentinel mode) has ended") && said.contains("a killed `up`"), "{said}");
    assert!(!Path::new(&format!("/proc/{}", pid_of("node-2", &before))).exists());
    assert!(watched.wait().await.unwrap().success());
    let folders = std::fs::read_dir(scratch.path()).unwrap().map(|entry| entry.unwrap().path());
    assert_eq!(folders.filter(|folder| folder.join("node-1").exists()).count(), 0);
}
