//! The command lines of the programs, as people meet them: help, pages, and pipes whose reader leaves.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, PipeWriter};
use std::path::Path;
use std::process::{Command, Stdio};

use redoubt_harness::scratch::Scratch;

const PROGRAMS: [&str; 4] = ["redoubt-node", "redoubt-sentinel", "redoubt-vip-hook", "redoubt-lab"];

fn program(name: &str) -> Command {
    let mut command = Command::new(redoubt_harness::binaries::built(name).unwrap());
    // Unset CARGO: under cargo the lab would rebuild the programs, which other tests are running.
    command.env_remove("CARGO");
    command
}

fn scratch() -> Scratch {
    Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// The writing end of a pipe that nobody reads.
fn abandoned() -> PipeWriter {
    std::io::pipe().unwrap().1
}

fn says(name: &str, args: &[&str]) -> String {
    let output = program(name).args(args).output().unwrap();
    assert!(output.status.success(), "{name} {args:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn a_reader_that_leaves_is_no_crash() {
    let scratch = scratch();
    let file = scratch.path().join("vip-hook.yaml");
    // The configuration names loopback ports on which nothing listens.
    let text = format!(
        "socket: {0}/socket\nstate-dir: {0}\nsentinels: ['127.0.0.1:1']\nmasters:\n  - name: m\n    node: 127.0.0.1:1\n    \
         host-addresses: [127.0.0.1]\n    addresses: [{{address: 10.0.0.100, interface: none0}}]\n",
        scratch.path().display()
    );
    fs::write(&file, text).unwrap();
    let notify = ["notify", "m", "leader", "start", "127.0.0.1", "1", "127.0.0.1", "2"];
    let hook: [&[&str]; 9] = [
        &["--help"],
        &["check"],
        &["check", "--json"],
        &["plan"],
        &["status"],
        &["release"],
        &["maintenance", "on"],
        &["no-verb"],
        &notify,
    ];
    let lab: [&[&str]; 5] = [
        &["--version"],
        &["demo"],
        &["up"],
        &["bench", "failover", "--rounds", "1"],
        &["sim", "--seed", "1", "--trace"],
    ];
    let hook = hook.iter().map(|args| ("redoubt-vip-hook", args));
    for (name, args) in hook.chain(lab.iter().map(|args| ("redoubt-lab", args))) {
        // Stderr has a reader of its own in the first round, and no reader in the second.
        for has_errors_read in [true, false] {
            let errors = if has_errors_read { Stdio::piped() } else { abandoned().into() };
            let output = program(name)
                .args(*args)
                .env("REDOUBT_VIP_CONFIG", &file)
                .env("TMPDIR", scratch.subdir("tmp").unwrap())
                .stdout(abandoned())
                .stderr(errors)
                .output()
                .unwrap();
            let told = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.code().is_some_and(|code| code <= 2), "{name} {args:?}: {output:?}");
            assert!(!told.contains("panicked") && !told.contains("roken pipe"), "{name} {args:?}: {told}");
        }
    }
    let left: Vec<_> = fs::read_dir(scratch.path().join("tmp")).unwrap().collect();
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn the_demo_ends_in_order_when_its_reader_has_seen_enough() {
    let scratch = scratch();
    let mut demo = program("redoubt-lab")
        .arg("demo")
        .env("TMPDIR", scratch.path())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut first = String::new();
    BufReader::new(demo.stdout.take().unwrap()).read_line(&mut first).unwrap();
    assert!(first.contains("starting a master, 2 replicas and 3 Sentinels"), "{first}");
    assert!(demo.wait().unwrap().success());
    assert_eq!(fs::read_dir(scratch.path()).unwrap().count(), 0, "its folder is gone");
}

#[test]
fn what_cannot_be_written_is_an_error() {
    let full = fs::File::options().write(true).open("/dev/full").unwrap();
    let lab = program("redoubt-lab").arg("demo").stdout(full).output().unwrap();
    let told = String::from_utf8_lossy(&lab.stderr);
    assert!(
        !lab.status.success() && told.contains("cannot write to standard output: No space left"),
        "{told}"
    );
}

#[test]
fn the_help_fits_a_terminal_of_80_columns() {
    let hook = ["agent", "notify", "status", "plan", "check", "probe", "release", "maintenance", "uninstall"];
    let bench = ["failover", "clients", "vip", "throughput", "speed", "memory", "saves"];
    let mut all: Vec<(&str, Vec<&str>)> = vec![("redoubt-vip-hook", vec![]), ("redoubt-lab", vec![])];
    all.extend(hook.map(|verb| ("redoubt-vip-hook", vec![verb])));
    all.extend(["demo", "up", "bench", "history", "sim"].map(|verb| ("redoubt-lab", vec![verb])));
    all.extend(bench.map(|verb| ("redoubt-lab", vec!["bench", verb])));
    for (name, verb) in all {
        for option in ["-h", "--help"] {
            let help = says(name, &[&verb[..], &[option]].concat());
            let long = help.lines().find(|line| line.chars().count() > 80);
            assert_eq!(long, None, "{name} {verb:?} {option}");
        }
    }
}

#[test]
fn every_program_has_a_manual_page_and_completion() {
    let scratch = scratch();
    for writer in ["redoubt-lab", "redoubt-vip-hook", "redoubtctl"] {
        says(writer, &["write-pages", scratch.path().to_str().unwrap()]);
    }
    for name in PROGRAMS.into_iter().chain(["redoubtctl", "redoubt-proxy"]) {
        for file in [
            format!("bash-completion/completions/{name}.bash"),
            format!("zsh/site-functions/_{name}"),
            format!("fish/vendor_completions.d/{name}.fish"),
        ] {
            let text = fs::read_to_string(scratch.path().join(&file)).unwrap();
            assert!(text.contains(name) && text.contains("version"), "{file}: {text}");
            assert!(!text.contains("write-pages"), "{file} offers a hidden verb");
        }
        let page = fs::read_to_string(scratch.path().join(format!("man/man1/{name}.1"))).unwrap();
        let page = page.replace('\\', "");
        for option in options(&says(name, &["--help"])) {
            assert!(page.contains(&option), "{option} is not in the page of {name}:\n{page}");
        }
    }
    assert!(Path::new(&scratch.path().join("man/man1/redoubt-vip-hook-check.1")).is_file());
    // A verb's page has the options that all verbs share, its own, and none of another verb.
    let page = |verb: &str| {
        fs::read_to_string(scratch.path().join(format!("man/man1/redoubtctl-{verb}.1")))
            .unwrap()
            .replace('\\', "")
    };
    assert!(page("status").contains("The user to log in as"), "an option that -h leaves out has no text");
    assert!(page("status").contains("--master-name") && page("status").contains("--strict"));
    let create = page("cluster-create");
    assert!(
        create.contains("--yes") && create.contains("--cluster-replicas") && !create.contains("--strict")
    );
    let shell = Command::new("bash")
        .arg("-n")
        .arg(scratch.path().join("bash-completion/completions/redoubt-lab.bash"))
        .status()
        .unwrap();
    assert!(shell.success());
}

/// The options that a help text lists, each at the beginning of its line. Descriptions are indented further.
fn options(help: &str) -> BTreeSet<String> {
    let begins = |line: &&str| line.trim_start().starts_with('-') && !line.starts_with("          ");
    let listed = help.lines().filter(begins);
    let words = listed.flat_map(|line| line.split_whitespace().take(2));
    let options = words.map(|word| word.trim_end_matches(',')).filter(|word| word.starts_with("--"));
    options.map(str::to_owned).collect()
}
