//! The results of `make deb` and `cargo install`, judged without booting a machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use redoubt_harness::scratch::Scratch;

use super::machine::{programs, sources};
use super::terminal::{commands, section};

/// Runs a command that has to succeed, and returns its standard output.
#[track_caller]
pub fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(output.status.success(), "{command:?}:\n{}{}", text(&output.stdout), text(&output.stderr));
    text(&output.stdout)
}

/// Packs the programs of this build into a folder, and returns the packages.
pub fn make_deb(folder: &Path, compression: &str) -> Vec<PathBuf> {
    output_of(Command::new("make").arg("-C").arg(sources()).arg("deb").args([
        format!("BUILD={}", programs().display()),
        format!("PACKAGES={}", folder.display()),
        format!("COMPRESSION={compression}"),
    ]));
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect()
}

/// Packs the programs of this build as a later release. The packages go to `target/debian/next`.
pub fn pack_next(scratch: &Scratch) {
    output_of(
        Command::new("make").arg("-C").arg(sources()).args(["deb", "VERSION=99", "COMPRESSION=-Znone"]).args(
            [
                format!("BUILD={}", programs().display()),
                format!("PACKAGES={}", scratch.path().join("packages/next").display()),
            ],
        ),
    );
}

/// Makes the packages of the release whose programs are in this folder beside ours. They go to `target/debian/old`.
pub fn pack_release(scratch: &Scratch, folder: &str) {
    // A release packs nothing without a lab, so it gets ours. No host installs it.
    let pack = r#"git -C "$0" archive "$(cat "$1/../$2/commit")" | tar -x
        mkdir released; ln -s "$1/../$2"/redoubt* "$1/redoubt-lab" released
        make deb BUILD=released PACKAGES=../packages/old COMPRESSION=-Znone"#;
    let mut make = Command::new("sh");
    make.args(["-ec", pack]).arg(sources()).arg(programs()).arg(folder);
    output_of(make.current_dir(scratch.subdir("old").unwrap()));
}

#[test]
#[ignore = "takes minutes"]
fn with_dpkg_and_with_lintian_the_packages_are_complete_and_have_no_error() {
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let packages = make_deb(scratch.path(), "-Zgzip -z1");
    assert_eq!(packages.len(), 5, "{packages:?}");
    let files_of = |name: &str| {
        let package = packages.iter().find(|path| path.to_str().unwrap().contains(&format!("/{name}_")));
        output_of(Command::new("dpkg-deb").arg("--contents").arg(package.unwrap()))
    };
    for (package, program) in [
        ("redoubt", "redoubt-node"),
        ("redoubt", "redoubt-sentinel"),
        ("redoubt", "redoubt-vip-hook"),
        ("redoubtctl", "redoubtctl"),
        ("redoubt-proxy", "redoubt-proxy"),
        ("redoubt-lab", "redoubt-lab"),
    ] {
        let files = files_of(package);
        for file in [
            format!("bin/{program}"),
            format!("share/man/man1/{program}.1.gz"),
            format!("share/bash-completion/completions/{program}"),
            format!("share/zsh/vendor-completions/_{program}"),
            format!("share/fish/vendor_completions.d/{program}.fish"),
        ] {
            assert!(files.contains(&format!(" ./usr/{file}\n")), "{package} lacks {file}:\n{files}");
        }
    }
    assert!(files_of("redoubtctl").contains("doc/redoubtctl/licences.gz"));
    let files = files_of("redoubt");
    for file in ["system/redoubt-node@.service", "system/redoubt-backup.timer", "sysusers.d/redoubt.conf"] {
        assert!(files.contains(file), "{file}:\n{files}");
    }
    assert!(!files.contains("/etc/redoubt"), "dpkg would ask about these files, and purge them:\n{files}");
    output_of(Command::new("lintian").args(["--no-cfg", "--fail-on", "error"]).args(&packages));
}

/// Runs the demo of the programs in `bin`, away from the sources.
pub fn demo(bin: &Path) {
    let mut lab = Command::new(bin.join("redoubt-lab"));
    // These are the variables of a user's own project, whose `cargo test` starts the lab.
    lab.env_clear().envs([("CARGO", "false"), ("CARGO_PKG_NAME", "shop"), ("CARGO_MANIFEST_DIR", "/")]);
    let said = output_of(lab.arg("demo").current_dir(bin));
    assert!(said.contains(" acknowledged, 0 lost"), "{said}");
}

#[test]
fn copies_of_the_programs_run_the_demo() {
    let scratch = Scratch::new(false).unwrap();
    // Another thread's child could inherit a file that this process writes, and then it could not be executed.
    let names = ["redoubt-lab", "redoubt-node", "redoubt-sentinel"];
    output_of(Command::new("cp").args(names.map(|name| programs().join(name))).arg(scratch.path()));
    demo(scratch.path());
}

#[test]
#[ignore = "takes minutes"]
fn cargo_install_of_the_last_commit_gives_programs_that_run_the_demo() {
    let scratch = Scratch::new(false).unwrap();
    let text = section("docs/installing.md", "With cargo");
    let line = commands(&text).find(|line| line.starts_with("cargo install")).unwrap();
    let url = format!("file://{}", sources().display());
    let words = line.split(' ').skip(1).map(|word| if word == "URL" { &url } else { word });
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(words).arg("--debug").arg("--root").arg(scratch.path());
    output_of(cargo.env("CARGO_TARGET_DIR", scratch.path().join("target")).current_dir(scratch.path()));
    let bin = scratch.path().join("bin");
    for program in ["redoubtctl", "redoubt-vip-hook"] {
        output_of(Command::new(bin.join(program)).arg("--version"));
    }
    demo(&bin);
}
