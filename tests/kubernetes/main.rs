//! The Helm chart, on the real Kubernetes that `tests/kubernetes/cluster` starts.
//!
//! Each test starts its own, and runs again inside of its namespaces. To use one that runs already, name the folder of its
//! state in `REDOUBT_KUBERNETES`. `REDOUBT_KUBERNETES_ROUNDS` sets the number of installations and rollouts.

/// Makes a long test for each mode out of each function.
macro_rules! in_both_modes {
    ($($name:ident),*) => {$(
        mod $name {
            #[test]
            #[ignore = "takes minutes"]
            fn with_kubernetes_under_sentinels() {
                crate::on_kubernetes(|| super::$name(crate::Mode::Sentinel));
            }

            #[test]
            #[ignore = "takes minutes"]
            fn with_kubernetes_as_a_cluster() {
                crate::on_kubernetes(|| super::$name(crate::Mode::Cluster));
            }
        }
    )*};
}

mod applications;
mod archive;
mod chart;
mod drills;
mod faults;
mod install;
mod release;
mod tasks;
mod upgrades;
mod writer;

use std::env;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use redoubt_harness::binaries;
use redoubt_harness::scratch::Scratch;

const CHART: &str = "packaging/helm/redoubt";
const SCRIPT: &str = "tests/kubernetes/cluster";
const STATE: &str = "REDOUBT_KUBERNETES";
const INSIDE: &str = "REDOUBT_INSIDE_KUBERNETES";
/// The commands of Helm 3 and 4.
const HELMS: [&str; 2] = ["helm3", "helm"];
const LIMIT: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mode {
    Sentinel,
    Cluster,
}

/// The repository. Cargo runs tests in the folder of their package.
fn root() -> PathBuf {
    env::current_dir().unwrap().parent().unwrap().into()
}

fn target() -> PathBuf {
    PathBuf::from(env!("CARGO_TARGET_TMPDIR")).parent().unwrap().into()
}

fn scratch() -> Scratch {
    Scratch::for_test(target().join("tmp").to_str().unwrap()).unwrap()
}

/// Runs a command in the repository, and returns its output, or all that it has said if it fails.
fn output(command: &mut Command) -> Result<String, String> {
    let output = command.current_dir(root()).output().unwrap_or_else(|why| panic!("{command:?}: {why}"));
    let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    if output.status.success() { Ok(out) } else { Err(format!("{command:?}:\n{out}{err}")) }
}

/// Runs a command of the script, with words that have no spaces.
fn script(line: &str) -> Result<String, String> {
    output(Command::new(root().join(SCRIPT)).args(line.split_whitespace()))
}

fn containing(text: String, part: &str) -> Result<(), String> {
    text.contains(part).then_some(()).ok_or_else(|| format!("{part:?} is not in: {text}"))
}

/// The indented block of a text that has these words.
fn block<'a>(text: &'a str, words: &str) -> &'a str {
    text.split("\n\n").find(|block| block.starts_with("    ") && block.contains(words)).expect(words)
}

#[track_caller]
fn must<T>(result: Result<T, String>) -> T {
    match result {
        Ok(value) => value,
        Err(why) => panic!("{why}"),
    }
}

#[track_caller]
fn until<T>(mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let start = Instant::now();
    loop {
        match attempt() {
            Err(_) if start.elapsed() < LIMIT => {
                std::thread::sleep(Duration::from_millis(200) + start.elapsed() / 10)
            }
            result => return must(result),
        }
    }
}

fn rounds() -> usize {
    env::var("REDOUBT_KUBERNETES_ROUNDS").map_or(10, |rounds| rounds.parse().unwrap())
}

/// A process that takes Kubernetes down when its input ends, and so also if the test is killed.
struct Cleaner(Child);

impl Drop for Cleaner {
    fn drop(&mut self) {
        drop(self.0.wait());
    }
}

fn on_kubernetes(test: impl FnOnce()) {
    if env::var_os(INSIDE).is_some() {
        return test();
    }
    let (scratch, running, script) = (scratch(), env::var_os(STATE), root().join(SCRIPT));
    let state = running.clone().unwrap_or_else(|| scratch.path().join("state").into());
    let _cleaner = running.is_none().then(|| {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"read -r _; "$0" down"#]).arg(&script).env(STATE, &state);
        let cleaner = Cleaner(shell.stdin(Stdio::piped()).process_group(0).spawn().unwrap());
        let ctl = binaries::built("redoubtctl").unwrap();
        must(output(Command::new(&script).arg("up").arg(ctl.parent().unwrap()).env(STATE, &state)));
        cleaner
    });
    let mut again = Command::new(script);
    again.arg("run").arg(env::current_exe().unwrap()).env(STATE, state).env(INSIDE, "1");
    let name =
        std::thread::current().name().filter(|name| name.contains("with_kubernetes")).unwrap().to_owned();
    assert!(again.args([&name, "--exact", "--include-ignored", "--nocapture"]).status().unwrap().success());
}
