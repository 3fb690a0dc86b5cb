//! Trials on a host that is a temporary folder. The calls are the real ones, but services and packages are made up.

use std::fs;
use std::process::{Command, Output};

use tempfile::TempDir;

use super::*;

const NODE: &str = "redoubt-node@6379";
/// A package is the text of its version, and the file `installed` has that of the host. The files `active` and `failed`
/// list the units in those states.
const STAND_INS: &str = r#"
etc=etc trial=trial hook=units/hook taken_back=taken-back work=work
sync() { :; }
systemctl() { echo "$*" >>asked; [[ $2 != is-enabled || ! -e disabled ]]; }
units() { for state in ${1//,/ }; do cat $state 2>/dev/null || true; done; }
program_of() { cat program; }
place() { [[ ! -e full ]] && install -D "$1" "etc/$2"; }
check_member_file() { ! grep -r wrong etc; }
package_kind() { echo deb; }
deb_installed_version() { cat installed; }
deb_version_of() { cat "$1"; echo; }
deb_save() { cp installed "$2/$1.deb"; }
deb_install() { rm -f installed; ! grep broken "$1" && cp "$1" installed; }
"#;

struct Host(TempDir);

fn units() -> [Unit; 1] {
    [Unit { name: NODE.into(), file: "a".into(), port: Some(6379) }]
}

impl Host {
    fn new() -> Host {
        let host = Host(tempfile::tempdir().unwrap());
        host.write(&[("etc/a", "proven"), ("installed", "1"), ("active", NODE), ("program", "node")]);
        host
    }

    fn write(&self, files: &[(&str, &str)]) {
        for (name, text) in files {
            let path = self.0.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap_or("nothing".into())
    }

    fn shell(&self, text: &str) -> Output {
        let script = [FUNCTIONS, STAND_INS, text].concat();
        Command::new("bash").args(["-ec", &script]).current_dir(&self.0).output().unwrap()
    }

    #[track_caller]
    fn run(&self, text: &str) -> String {
        let ended = self.shell(text);
        assert!(ended.status.success(), "{ended:?}");
        String::from_utf8(ended.stdout).unwrap()
    }

    fn state(&self) -> State {
        State::parse(&self.run(&format!("state {NODE} a b tls/c"))).unwrap()
    }

    fn perform(&self, calls: Calls) -> bool {
        for (at, file) in calls.files.iter().enumerate() {
            self.write(&[(&format!("work/{at}"), str::from_utf8(file).unwrap())]);
        }
        self.write(&[("work/calls", &calls.text)]);
        self.shell("rm -f work/takes-back; perform calls").status.success()
    }

    fn put(&self, files: &[(&str, &str)]) -> bool {
        self.perform(self.state().put(files, &units()))
    }

    fn install(&self, version: &str) -> bool {
        self.perform(self.state().install(vec![version.into(); 2], &[]))
    }

    /// The files `a` and `b`, and the version.
    fn contents(&self) -> [String; 3] {
        ["etc/a", "etc/b", "installed"].map(|name| self.read(name))
    }
}

#[test]
fn a_rehearsal_on_a_host_without_a_folder_lets_the_members_read_its_copy() {
    let stand_ins = "etc=$PWD/missing; mktemp() { mkdir copy; echo copy; }; unshare() { :; }";
    assert_eq!(Host::new().run(&format!("{stand_ins}; in_copy calls; stat -c %a copy/etc")), "755\n");
}

#[test]
fn several_unproven_changes_go_back_to_the_last_proven_state() {
    let (host, odd) = (Host::new(), "-it's $(an) odd\nname");
    for text in ["2", "3"] {
        assert!(host.put(&[("a", text), ("b", text), (odd, text)]) && host.install(text));
        assert_eq!(host.contents(), [text; 3]);
    }
    assert!(host.run("take_back").contains("old files and programs again"));
    assert_eq!(host.contents(), ["proven", "nothing", "1"]);
    assert_eq!(host.run("ls etc"), "a\n");
    assert!(!host.state().has_trial && host.read("units/hook") == "nothing");
}

#[test]
fn a_refused_file_and_a_failed_installation_are_taken_back_at_once() {
    let host = Host::new();
    assert!(!host.put(&[("a", "wrong"), ("b", "2")]) && !host.install("broken"));
    assert_eq!(host.contents(), ["proven", "nothing", "1"]);
    assert!(!host.state().has_trial);
}

#[test]
fn a_host_that_cannot_go_back_keeps_its_old_files() {
    let host = Host::new();
    assert!(host.put(&[("a", "2")]));
    host.write(&[("full", "")]);
    assert!(!host.put(&[("b", "2")]) && host.read("etc/a") == "2");
    host.run("rm full; take_back");
    assert_eq!(host.read("etc/a"), "proven");
}

#[test]
fn what_somebody_else_has_replaced_stays() {
    let host = Host::new();
    assert!(host.put(&[("a", "2"), ("b", "2")]) && host.install("2"));
    host.write(&[("etc/a", "theirs"), ("etc/b", "theirs"), ("installed", "theirs")]);
    host.run("take_back");
    assert_eq!(host.contents(), ["theirs"; 3]);
}

#[test]
fn a_fallback_replaces_only_a_proven_text() {
    let host = Host::new();
    for text in ["commanded", "unproven"] {
        assert!(host.perform(host.state().fall_back_to(&[("a".into(), text.into())].into())));
        assert!(host.put(&[("a", "2")]));
    }
    host.run("take_back");
    assert_eq!(host.read("etc/a"), "commanded");
}

#[test]
fn certificates_go_back_at_once_or_never() {
    let host = Host::new();
    assert!(host.put(&[("tls/c", "1")]) && !host.state().has_trial);
    assert!(!host.put(&[("tls/c", "wrong")]) && host.read("etc/tls/c") == "1");
    assert!(host.put(&[("a", "2")]) && host.put(&[("tls/c", "2")]));
    host.run("take_back");
    assert_eq!([host.read("etc/a"), host.read("etc/tls/c")], ["proven", "2"]);
}

#[test]
fn a_first_installation_has_no_trial_and_one_that_was_cut_short_keeps_its_own() {
    let host = Host::new();
    host.run("rm installed");
    assert!(host.install("1") && !host.state().has_trial && host.install("2"));
    host.run("rm installed");
    assert!(host.install("3"));
    host.run("take_back");
    assert_eq!(host.read("installed"), "1");
}

#[test]
fn a_host_that_has_gone_back_refuses_what_was_decided_before() {
    let host = Host::new();
    assert!(host.put(&[("a", "2")]));
    let late = host.state().put(&[("a", "3")], &[]);
    host.run("take_back_unasked");
    assert!(!host.perform(late) && host.read("etc/a") == "proven");
}

/// The files of a trial as `23d8c0bd` leaves them, without its script.
const RELEASED: [(&str, &str); 10] = [
    ("trial/old/a", "proven"),
    ("trial/new/a", "2"),
    ("trial/new/b", "2"),
    ("trial/version", "2\n"),
    ("trial/redoubt.deb", "1"),
    ("trial/redoubtctl.deb", "1"),
    ("trial/excused", ""),
    ("etc/a", "2"),
    ("etc/b", "2"),
    ("installed", "2"),
];

#[test]
fn a_trial_of_release_0_4_is_resumed() {
    let host = Host::new();
    host.write(&RELEASED);
    host.write(&[("trial/script", "")]);
    assert!(host.perform(host.state().resume()));
    host.run("take_back");
    assert_eq!(host.contents(), ["proven", "nothing", "1"]);
}

#[test]
fn the_remains_of_an_ended_trial_are_no_way_back() {
    let host = Host::new();
    host.write(&RELEASED);
    assert!(host.install("3") && host.put(&[("a", "3")]));
    host.run("take_back");
    assert_eq!(host.contents(), ["2"; 3]);
}

#[test]
fn a_trial_is_passed_when_all_units_run_on_its_programs() {
    let host = Host::new();
    let has_passed = || host.state().has_passed(&units());
    host.write(&[("program", "node (deleted)")]);
    assert!(host.put(&[("a", "2")]) && has_passed());
    assert!(host.install("2") && !has_passed());
    host.write(&[("program", "node")]);
    assert!(has_passed());
    host.write(&[("active", "")]);
    assert!(!has_passed());
}

#[test]
fn going_back_restarts_only_named_and_failed_units_that_are_enabled() {
    let host = Host::new();
    host.write(&[("active", "named\nsound\n"), ("failed", "broken\n")]);
    let asked = || host.run(": >asked; take_back named; grep -v is-enabled asked").replace("-q ", "");
    assert_eq!(asked(), "reload sound\nrestart named\nrestart broken\n");
    host.write(&[("disabled", "")]);
    assert_eq!(asked(), "reload sound\nstop named\nstop broken\n");
}

#[test]
fn only_a_failure_that_the_change_may_have_caused_takes_it_back() {
    let host = Host::new();
    host.write(&[("failed", "redoubt-node@63790")]);
    assert!(host.put(&[("a", "2")]) && FUNCTIONS.contains(&format!("\ntrial={FOLDER}\n")));
    let hook =
        host.read("units/hook").replace(FOLDER, "trial").replace("systemd-run", "echo").replace("$$", "$");
    for (unit, result, status, takes_back) in [
        (NODE, "exit-code", "1", true),
        ("redoubt-sentinel", "watchdog", "ABRT", true),
        ("redoubt-vip-agent", "timeout", "KILL", true),
        (NODE, "success", "0", false),
        (NODE, "signal", "KILL", false),
        (NODE, "oom-kill", "KILL", false),
        ("redoubt-node@63790", "exit-code", "1", false),
        ("redoubt-backup", "exit-code", "1", false),
    ] {
        let command = hook.split('\'').nth(1).unwrap();
        let command = command.replace("%N", unit).replace("%p", unit.split('@').next().unwrap());
        let said = host.run(&format!("SERVICE_RESULT={result} EXIT_STATUS={status}; {command}"));
        assert_eq!(said.contains("trial/script"), takes_back, "{unit}, {result}");
    }
}
