//! The soak's applications: redis-py, ioredis and node-redis, each with the file that `init` has written for it.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use redoubt_harness::process::Process;
use redoubt_harness::{binaries, wait};

use crate::interpreters::{node_modules, python, script};
use crate::machine::LIMIT;
use crate::packages::output_of;
use crate::site::Site;

/// Each application with its log, which has a line `ok N` for each acknowledged write.
pub struct Applications(Vec<(Process, PathBuf)>);

fn folder(site: &Site) -> PathBuf {
    site.scratch.path().join("application")
}

/// Runs a verb of `soak.py` to its end.
pub fn run(site: &Site, verb: &str) -> String {
    output_of(site.net.host(3).command(python()).args(["soak.py", verb]).current_dir(folder(site)))
}

impl Applications {
    /// Writes the dataset, and starts the applications.
    pub async fn start(site: &Site) -> Applications {
        let (folder, node) = (folder(site), binaries::find_in_path("node").unwrap());
        output_of(
            Command::new("cp")
                .arg("-r")
                .args([&site.machines[3].path("/tmp/redoubt-hosts/application"), &folder]),
        );
        output_of(Command::new("cp").args([
            &script("python", "soak.py"),
            &script("node", "soak.js"),
            &folder,
        ]));
        symlink(node_modules(), folder.join("node_modules")).unwrap();
        run(site, "fill");
        let start = |library: &str, interpreter: &PathBuf, words: [&str; 2]| {
            let log = folder.join(format!("{library}.log"));
            (site.net.host(3).start(interpreter, &words.map(String::from), &folder, &log).unwrap(), log)
        };
        let mut all = Applications(vec![start("redis_py", &python(), ["soak.py", "write"])]);
        all.0.extend(["ioredis", "node_redis"].map(|library| start(library, &node, ["soak.js", library])));
        all.go_on().await;
        all
    }

    /// Waits until each application has made ten further writes without an error between them.
    pub async fn go_on(&mut self) {
        for (process, log) in &mut self.0 {
            let before = log.metadata().unwrap().len() as usize;
            let succeeds = async || {
                tokio::time::sleep(std::time::Duration::from_millis(500)).await;
                let said = fs::read_to_string(&log).unwrap();
                let last = said.lines().last().unwrap_or_default().to_owned();
                assert!(process.exit_status().unwrap().is_none(), "{}: {last}", log.display());
                let successes = said[before..].lines().rev().take_while(|line| line.starts_with("ok "));
                if successes.count() >= 10 { Ok(()) } else { Err(format!("{}: {last}", log.display())) }
            };
            wait::calmly_until("the applications go on", 2 * LIMIT, succeeds).await.unwrap();
        }
    }
}
