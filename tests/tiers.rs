//! The scripts that run the tests: what they install, what they leave out, and what they report.
//!
//! They run in a copy, where cargo and every installer is a stub that notes its call.

use std::process::Stdio;

use redoubt_harness::scratch::Scratch;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

/// Copies the scripts from the folder `$0`, and makes the stubs. Each stub evaluates the variable `STUB`.
const PREPARE: &str = r#"
    mkdir -p bin .ci crates/none tests/kubernetes target/tools-npm/node_modules/.bin
    cp "$0"/{run,setup,inner-ring,Cargo.toml} tests
    cp "$0/../.ci/run" .ci
    touch calls crates/none/Cargo.toml
    printf '%s\n' '#!/bin/bash' 'call="${0##*/} $*"; echo "$call" >>calls; eval "$STUB"' >stub
    chmod +x stub
    for name in tests/{packages,peers,released,sanitize,kubernetes/cluster} target/tools-npm/node_modules/.bin/{eslint,tsc} \
        bin/{actionlint,apt-get,cargo{,-deny,-machete},cc,git,lychee,make,mdbook,micromamba,node,npm,python3,ruff,shellcheck,yamllint}
    do ln stub "$name"; done"#;

/// The calls that install something begin like this.
const INSTALLERS: [&str; 8] =
    ["apt-get", "packages", "peers", "released", "cluster fetch", "micromamba", "npm", "python3"];

/// A cargo without nextest, whose tests pass.
const PASSES: &str = "case $call in
    'cargo nextest'*) exit 1 ;;
    'cargo test'*) echo '  Running tests'; echo 'test result: ok. 3 passed; 0 failed' ;;
esac";

/// The options that leave only the needs `peers` and `python`. The copy meets neither, and each takes a download.
const TWO_NEEDS: &str =
    "$(tests/setup --needs | awk '$1 !~ /^(peers|python)$/ { print \"--without\", $1 }' | xargs)";

struct Ran {
    code: Option<i32>,
    said: String,
    calls: Vec<String>,
}

impl Ran {
    #[track_caller]
    fn ends(self, code: i32, words: &str) -> Ran {
        assert!(self.code == Some(code) && self.said.contains(words), "{:?}: {}", self.code, self.said);
        self
    }

    fn calls_of(&self, starts: &[&str]) -> Vec<&str> {
        let calls = self.calls.iter().map(|call| call.trim_end());
        calls.filter(|call| starts.iter().any(|start| call.starts_with(start))).collect()
    }
}

/// Runs a shell's line in a new copy, in a process group of its own.
async fn run(line: &str, stub: &str) -> Ran {
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let script = format!("set -e; {PREPARE}\nPATH=$PWD/bin:$PATH; exec env {line} 2>&1");
    let mut command = Command::new("bash");
    command.args(["-c", &script, env!("CARGO_MANIFEST_DIR")]).current_dir(scratch.path());
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).env("STUB", stub);
    let output = command.stdin(Stdio::null()).process_group(0).output().await.unwrap();
    let calls = std::fs::read_to_string(scratch.path().join("calls")).unwrap();
    Ran {
        code: output.status.code(),
        said: String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into(),
        calls: calls.lines().map(String::from).collect(),
    }
}

#[tokio::test]
async fn the_first_tier_a_dry_run_and_no_install_call_no_installer() {
    for (line, words) in [
        ("CI=true tests/run".into(), "3 tests passed, 0 failed"),
        ("tests/run listpack".into(), "--full adds"),
        (format!("tests/setup --long --dry-run {TWO_NEEDS}"), "will fetch"),
        (format!("tests/run --full --no-install {TWO_NEEDS}"), "leaving out the tests named *with_peers*"),
    ] {
        assert_eq!(run(&line, PASSES).await.ends(0, words).calls_of(&INSTALLERS), [""; 0], "{line}");
    }
}

#[tokio::test]
async fn all_downloads_are_announced_before_the_first_begins() {
    let stub = "[[ $call != peers* ]] || echo 'the first download'";
    let ran = run(&format!("tests/setup --full {TWO_NEEDS}"), stub).await.ends(1, "the first download");
    let (before, _) = ran.said.split_once("the first download").unwrap();
    assert!(before.contains("Valkey 9.1, from conda-forge") && before.contains("from PyPI"), "{before}");
    assert_eq!(ran.calls_of(&["peers", "python3"]).len(), 2, "{:?}", ran.calls);
}

#[tokio::test]
async fn nothing_begins_after_an_interrupt_that_a_program_has_caught() {
    // A shell cannot trap a signal that it inherits as ignored, as this one is if the tests run in the background.
    let _caught = signal(SignalKind::interrupt()).unwrap();
    for (tiers, interrupted) in [("--full", "peers"), ("--first --full --no-install", "cargo test")] {
        let stub =
            format!("if [[ $call = '{interrupted}'* ]]; then trap '' INT; kill -INT 0; exit 1; fi; {PASSES}");
        let ran = run(&format!("tests/run {tiers} {TWO_NEEDS}"), &stub).await.ends(130, "");
        assert_eq!(ran.calls_of(&["cargo test", "peers", "python3"]).len(), 1, "{:?}", ran.calls);
    }
}

#[tokio::test]
async fn ci_leaves_out_only_what_an_option_names() {
    let line = format!("CI=true tests/run --full --no-install {TWO_NEEDS} --without python");
    let ran = run(&line, PASSES).await.ends(1, "CI runs every test");
    assert_eq!(ran.calls_of(&["cargo build", "cargo test"]), [""; 0]);
    let ran = run(&format!("{line} --without peers"), PASSES).await.ends(0, "left out were those that need");
    let tests = ran.calls_of(&["cargo test"]);
    assert!(tests.len() == 2 && tests.iter().all(|call| call.contains("--skip with_peers")), "{tests:?}");
}

#[tokio::test]
async fn a_failure_a_failed_build_and_a_run_without_tests_do_not_pass() {
    let libtest = |counts: &str, code: u8| {
        format!(
            "if [[ $call = 'cargo test'* ]]; then echo 'test result: {counts}'; exit {code}; fi; {PASSES}"
        )
    };
    run("tests/run", &libtest("2 passed; 1 failed", 101)).await.ends(1, "2 tests passed, 1 failed");
    run("tests/run typo", &libtest("0 passed; 0 failed", 0)).await.ends(1, "no test has run");
    let nextest = "if [[ $call = 'cargo nextest run'* ]]; then
        echo 'Summary [ 1s] 7 tests run: 4 passed, 2 failed, 1 timed out'; exit 100
    fi";
    run("tests/run", nextest).await.ends(1, "4 tests passed, 3 failed");
    let no_build = format!("[[ $call != 'cargo build'* ]] || exit 101; {PASSES}");
    let line = format!("tests/run --first --full --no-install {TWO_NEEDS}");
    run(&line, &no_build).await.ends(1, "but a build failed");
}

/// The lines of the inner ring: a test program, and a part of a test's name.
fn inner_ring() -> impl Iterator<Item = (&'static str, &'static str)> {
    include_str!("inner-ring")
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split_once(' '))
}

#[test]
fn each_line_of_the_inner_ring_names_a_test() {
    for (program, name) in inner_ring() {
        let (modules, function) = name.rsplit_once("::").unwrap();
        let read = |modules: &str| {
            let path = modules.replace("::", "/");
            std::fs::read_to_string(format!("{}/{program}/{path}.rs", env!("CARGO_MANIFEST_DIR")))
        };
        // The last module may stand in its parent's file, and its tests are then indented.
        let (source, indent) = match (read(modules), modules.rsplit_once("::")) {
            (Err(_), Some((parent, inner))) => {
                (read(parent).ok().filter(|source| source.contains(&format!("\nmod {inner} {{"))), "    ")
            }
            (source, _) => (source.ok(), ""),
        };
        let source = source.unwrap_or_else(|| panic!("{program} has no module {modules}"));
        let has_test = |kind| source.contains(&format!("\n{indent}{kind} {function}"));
        assert!(has_test("fn") || has_test("async fn"), "{program} has no test {name}");
    }
}

#[tokio::test]
async fn the_ci_script_runs_the_first_tier_and_the_inner_ring_or_the_sanitizer() {
    let ran = run(&format!(".ci/run {TWO_NEEDS} --without peers --without python"), PASSES).await.ends(0, "");
    let [first, inner] = ran.calls_of(&["cargo test"])[..] else { panic!("{:?}", ran.calls) };
    assert!(first.contains("--tests") && !first.contains("::"), "{first}");
    for (program, name) in inner_ring() {
        assert!(inner.contains(&format!("--test {program} ")) && inner.contains(name), "{name}: {inner}");
    }
    assert_eq!(run(".ci/run --sanitize", PASSES).await.ends(0, "").calls_of(&["sanitize"]), ["sanitize"]);
}

#[tokio::test]
async fn the_subjects_together_have_every_test_program() {
    let subjects = run("tests/run --subjects", PASSES).await.ends(0, "").said;
    let left_by_cargo = include_str!("Cargo.toml").split("[[test]]").filter(|it| it.contains("test = false"));
    assert!(
        left_by_cargo
            .into_iter()
            .all(|table| subjects.lines().any(|name| table.split('"').nth(1) == Some(name)))
    );
    for subject in subjects.lines() {
        let line = format!("tests/run --subject {subject} {TWO_NEEDS} --without peers --without python");
        let ran = run(&line, PASSES).await.ends(0, "3 tests passed");
        let [call] = ran.calls_of(&["cargo test"])[..] else { panic!("{:?}", ran.calls) };
        let wanted = if subject == "ignored" { "--ignored".into() } else { format!("--test {subject} --") };
        assert!(call.contains(&wanted), "{call}");
    }
    run("tests/run --subject none", PASSES).await.ends(2, "there is no subject 'none'");
}

#[tokio::test]
async fn the_ci_script_fails_for_each_step_that_runs_beside_another() {
    for step in ["cargo clippy", "cargo doc", "cargo test"] {
        let stub = format!("[[ $call != '{step}'* ]] || exit 101; {PASSES}");
        run(&format!(".ci/run {TWO_NEEDS} --without peers --without python"), &stub)
            .await
            .ends(1, " failed: see ");
    }
}

#[tokio::test]
async fn the_ci_script_names_the_failed_tests_at_its_end() {
    let stub = format!(
        "[[ $call != 'cargo test'*--tests* ]] || {{ echo 'test a::b ... FAILED'; exit 101; }}; {PASSES}"
    );
    let line = format!(".ci/run {TWO_NEEDS} --without peers --without python 2>&1 | tail -n 3");
    run(&line, &stub).await.ends(0, "test a::b ... FAILED");
}
