//! `config-read-only` in a single node and a single Sentinel. `tests/ctl/setup/declared.rs` has whole deployments.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redoubt_harness::client::{self, LONG_TIMEOUT};
use redoubt_harness::ports::PortLease;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_harness::{binaries, wait};

const LIMIT: Duration = Duration::from_secs(60);
const NODE: &str = "redoubt-node";
const SENTINEL: &str = "redoubt-sentinel";
const MONITOR: &str = "sentinel monitor m 127.0.0.1 1 2";

/// A program whose file includes `declared.conf`.
struct Member {
    server: Server,
    file: PathBuf,
    scratch: Scratch,
}

impl Member {
    /// Starts a program on these files, in which `@/` stands for their folder.
    async fn start(program: &str, declared: &str, others: &[(&str, &str)]) -> Member {
        let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
        others
            .iter()
            .chain(&[("declared.conf", declared)])
            .for_each(|(name, text)| write(&scratch, name, text));
        let spec =
            ServerSpec::with_file("member", &binaries::built(program).unwrap(), &["config-read-only yes"]);
        let include = format!("include {}/declared.conf", scratch.path().display());
        let server = spec.line(include).start(&scratch).await.unwrap();
        let file = server.info("server").await.unwrap()["config_file"].clone().into();
        Member { server, file, scratch }
    }

    /// Reloads with this declaration, and returns INFO.
    async fn reload(&self, declared: &str) -> HashMap<String, String> {
        write(&self.scratch, "declared.conf", declared);
        let before = self.field("config_reloads").await;
        kill(Pid::from_raw(self.server.pid().unwrap() as i32), Signal::SIGHUP).unwrap();
        let is_done = async || (self.field("config_reloads").await != before).then_some(()).ok_or("not yet");
        wait::until("the reload ends", LIMIT, is_done).await.unwrap();
        self.server.info("server").await.unwrap()
    }

    async fn restart(&mut self, declared: &str) {
        write(&self.scratch, "declared.conf", declared);
        self.server.restart().await.unwrap();
    }

    async fn field(&self, name: &str) -> String {
        self.server.info("default").await.unwrap()[name].clone()
    }

    async fn order(&self, lines: &[&str]) {
        for line in lines {
            self.server.ask::<()>(&Vec::from_iter(line.split(' '))).await.unwrap();
        }
    }

    /// The values of these names in a command's reply.
    async fn values(&self, line: &str, names: &str) -> String {
        let all: HashMap<String, String> = self.server.ask(&Vec::from_iter(line.split(' '))).await.unwrap();
        Vec::from_iter(names.split(' ').map(|name| all[name].as_str())).join(" ")
    }

    async fn admits(&self, user: &str, password: &str) -> bool {
        self.server.ask::<()>(&["AUTH", user, password]).await.is_ok()
    }

    /// Runs the program on a file in the member's folder, and requires this exit code and text.
    #[track_caller]
    fn run(&self, file: &Path, options: &[&str], code: i32, text: &str) {
        let mut command = std::process::Command::new(self.server.program());
        let output = command.arg(file).args(options).current_dir(self.server.dir()).output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(code) && said.contains(text), "{}: {said}", output.status);
    }
}

fn write(scratch: &Scratch, name: &str, text: &str) {
    fs::write(scratch.path().join(name), text.replace("@/", &format!("{}/", scratch.path().display())))
        .unwrap();
}

#[tokio::test]
async fn only_appendonly_no_turns_off_a_file_that_is_on_by_default() {
    let node = Member::start(NODE, "hz 20", &[]).await;
    for (declared, is_on) in
        [("save 60 1", "1"), ("maxmemory-policy allkeys-lru", "1"), ("appendonly no", "0")]
    {
        node.reload(declared).await;
        assert_eq!(node.field("aof_enabled").await, is_on, "{declared}");
    }
}

#[tokio::test]
async fn on_a_node_the_later_change_wins_and_the_role_is_no_setting() {
    let first = "hz 20\ntimeout 500\nsave 900 1\nreplicaof 127.0.0.1 1";
    let mut node = Member::start(NODE, first, &[]).await;
    let own = fs::read(&node.file).unwrap();
    node.restart("hz 20\ntimeout 500\nsave 900 1").await;
    assert_eq!((node.field("role").await, node.field("config_differs").await), ("slave".into(), "".into()));
    node.order(&[
        "REPLICAOF NO ONE",
        "CONFIG SET hz 30 timeout 0 save ",
        "CONFIG REWRITE",
        "CONFIG SET lfu-log-factor 3",
    ])
    .await;
    assert_eq!(node.field("config_differs").await, "hz,lfu-log-factor,save,timeout");
    node.restart(first).await;
    assert_eq!(node.field("role").await, "master");
    assert_eq!(node.values("CONFIG GET *", "hz timeout save lfu-log-factor").await, "30 0  10");

    let second = "hz 40\ntimeout 500\nsave 900 1\nappendonly yes\ndatabases 4\nrename-command keys k";
    let info = node.reload(second).await;
    assert_eq!(
        [&info["config_differs"], &info["config_awaits_restart"]],
        ["save,timeout", "databases,rename-command"]
    );
    assert_eq!(node.values("CONFIG GET *", "hz timeout databases").await, "40 0 16");
    let manifest = node.server.dir().join("appendonlydir/appendonly.aof.manifest");
    wait::until("the append-only file begins", LIMIT, async || fs::metadata(&manifest)).await.unwrap();
    node.order(&["CONFIG REWRITE"]).await;
    node.restart(&second.replace("500", "600")).await;
    assert_eq!(node.values("CONFIG GET *", "hz timeout databases").await, "40 600 4");
    // What was kept does not come back with the declaration that it once overrode.
    node.restart(first).await;
    assert_eq!(node.values("CONFIG GET *", "hz timeout").await, "20 500");
    assert_eq!(fs::read(&node.file).unwrap(), own);
}

#[tokio::test]
async fn on_a_sentinel_the_later_change_wins_and_the_address_is_no_setting() {
    let first = format!(
        "{MONITOR}\nsentinel config-epoch m 7\nsentinel parallel-syncs m 5\nsentinel monitor gone 127.0.0.1 2 2"
    );
    let mut sentinel = Member::start(SENTINEL, &first, &[]).await;
    let own = fs::read(&sentinel.file).unwrap();
    let changes = [
        "SENTINEL SET m quorum 3 parallel-syncs 1",
        "SENTINEL REMOVE gone",
        "SENTINEL MONITOR come 127.0.0.1 3 2",
    ];
    sentinel.order(&changes).await;
    let second = first.replace("127.0.0.1 1", "127.0.0.1 4").replace("m 7", "m 0");
    sentinel.restart(&second).await;
    let fields = "port config-epoch quorum parallel-syncs";
    assert_eq!(sentinel.values("SENTINEL MASTER m", fields).await, "1 7 3 1");
    assert_eq!(
        sentinel.field("config_differs").await,
        "sentinel parallel-syncs m,sentinel quorum come,sentinel quorum gone,sentinel quorum m"
    );
    let third = second.replace("m 5", "m 6") + "\ntimeout 500\nsentinel monitor new 127.0.0.1 5 2";
    assert_eq!(sentinel.reload(&third).await["config_awaits_restart"], "timeout");
    assert_eq!(sentinel.values("SENTINEL MASTER m", fields).await, "1 7 3 6");
    assert_eq!(sentinel.values("SENTINEL MASTER new", "port").await, "5");
    assert_eq!(sentinel.reload(MONITOR).await["config_awaits_restart"], "sentinel quorum new");
    sentinel.order(&["SENTINEL FLUSHCONFIG"]).await;
    sentinel.restart(MONITOR).await;
    let (_, names): (String, Vec<String>) = sentinel.server.ask(&["ROLE"]).await.unwrap();
    assert_eq!(names, ["m", "come"]);
    assert_eq!(fs::read(&sentinel.file).unwrap(), own);
}

#[tokio::test]
async fn a_start_with_a_mistyped_name_costs_a_sentinel_no_state() {
    let first = "sentinel monitor m 127.0.0.1 4 2\nsentinel config-epoch m 7";
    let mut sentinel = Member::start(SENTINEL, first, &[]).await;
    for reloads in [false, true] {
        sentinel.restart("sentinel monitor n 127.0.0.1 1 2").await;
        sentinel.order(&["SENTINEL FLUSHCONFIG"]).await;
        if reloads {
            drop(sentinel.reload(MONITOR).await)
        } else {
            sentinel.restart(MONITOR).await
        }
        assert_eq!(sentinel.values("SENTINEL MASTER m", "port config-epoch").await, "4 7");
    }
}

#[tokio::test]
async fn a_node_does_not_start_without_its_role_after_a_change_of_dbfilename() {
    let mut node = Member::start(NODE, "", &[]).await;
    node.server.kill().unwrap();
    node.run(&node.file, &["--dbfilename", "new.rdb"], 1, "dump.rdb.state has a node's role");
}

#[tokio::test]
async fn a_wrong_file_changes_nothing_and_a_port_that_is_taken_holds_up_no_password() {
    for (program, save) in [(NODE, "CONFIG REWRITE"), (SENTINEL, "SENTINEL FLUSHCONFIG")] {
        let app = "user app on password-file=secret +ping";
        let member =
            Member::start(program, &format!("{app}\nuser gone on >old +ping"), &[("secret", "old\n")]).await;
        let mut connections = Vec::new();
        for user in ["app", "gone"] {
            let mut connection = client::connect(member.server.addr(), LONG_TIMEOUT).await.unwrap();
            client::cmd(&["AUTH", user, "old"]).query_async::<()>(&mut connection).await.unwrap();
            connections.push((user, connection));
        }
        write(&member.scratch, "secret", "new one");
        for (wrong, told) in [
            ("requirepas hush", "declared.conf:2"),
            ("user b hush", "line 2"),
            ("config-read-only no", "is gone"),
        ] {
            let error = &member.reload(&format!("{app}\n{wrong}")).await["config_reload_error"];
            assert!(error.contains(told) && !error.contains("hush"), "{error}");
            assert!(member.admits("app", "old").await);
        }
        let port = PortLease::take().unwrap();
        let (taken, declared) =
            (std::net::TcpListener::bind(port.addr()).unwrap(), format!("{app}\nhttp-port {}", port.port()));
        assert_eq!(member.reload(&declared).await["config_refused"], "http-port");
        assert!(member.admits("app", "new one").await && !member.admits("app", "old").await);
        for (user, mut connection) in connections {
            assert_eq!(
                client::cmd(&["PING"]).query_async::<()>(&mut connection).await.is_ok(),
                user == "app"
            );
        }
        member.order(&[save]).await;
        drop(taken);
        let info = member.reload(&declared).await;
        assert_eq!([&info["config_refused"], &info["config_reload_error"], &info["config_differs"]], [""; 3]);
        std::net::TcpStream::connect(port.addr()).unwrap();
    }
}

#[tokio::test]
async fn acl_save_leaves_the_acl_file_alone_until_the_state_is_exported() {
    for program in [NODE, SENTINEL] {
        let (declared, users) = ("aclfile @/users", "user a on >first\nuser b on >first\nuser c on >first\n");
        let mut member = Member::start(program, declared, &[("users", users)]).await;
        member
            .order(&[
                "ACL SETUSER a resetpass >kept",
                "ACL SETUSER b resetpass >kept",
                "ACL DELUSER c",
                "ACL SAVE",
            ])
            .await;
        assert_eq!(fs::read_to_string(member.scratch.path().join("users")).unwrap(), users);
        member.restart(declared).await;
        assert!(member.admits("a", "kept").await);
        write(&member.scratch, "users", &users.replacen("first", "later", 1));
        member.order(&["ACL LOAD"]).await;
        assert_eq!(member.field("config_differs").await, "user b,user c");
        member.server.kill().unwrap();
        member.run(&member.file, &["--export-state"], 0, "has the state now");
        member.restart("").await;
        assert!(member.admits("a", "later").await && member.admits("b", "kept").await);
        assert!(!member.admits("a", "kept").await && !member.admits("c", "first").await);
    }
}

#[tokio::test]
async fn no_start_goes_past_a_state_that_is_in_use_damaged_or_not_asked_for() {
    for (program, state) in [(NODE, "dump.rdb.state"), (SENTINEL, "sentinel.state")] {
        let mut member = Member::start(program, "", &[]).await;
        member.run(&member.file, &[], 1, "A running process");
        member.run(&member.file, &["--export-state"], 1, "A running process");
        member.run(&member.file, &["--check-config"], 0, "no problem");
        member.server.kill().unwrap();
        fs::write(member.server.dir().join(state), "").unwrap();
        for options in [&[][..], &["--check-config"]] {
            member.run(&member.file, options, 1, "its last line is not 'end'");
            member.run(
                &member.file,
                &[options, &["--config-read-only", "no"]].concat(),
                1,
                "lacks 'config-read-only yes'",
            );
        }
    }
}

#[tokio::test]
async fn a_sentinel_that_lists_its_nodes_sets_a_damaged_state_aside_and_tells_of_it() {
    let declared = format!("{MONITOR}\nsentinel node m 127.0.0.1 1");
    let mut member = Member::start(SENTINEL, &declared, &[]).await;
    let id = async |member: &Member| member.server.ask::<String>(&["SENTINEL", "MYID"]).await.unwrap();
    let (before, folder) = (id(&member).await, member.server.dir().to_owned());
    member.server.kill().unwrap();
    let text = fs::read_to_string(folder.join("sentinel.state")).unwrap().replace(&before, &"8".repeat(40));
    fs::write(folder.join("sentinel.state"), &text).unwrap();

    write(&member.scratch, "declared.conf", &format!("{declared}\nsentinel myid {before}"));
    member.run(&member.file, &[], 1, "its checksum is wrong");
    member.restart(&declared).await;
    assert_ne!(id(&member).await, before);
    assert_eq!(member.field("damaged_files").await, "1");
    let is_recorded = async || {
        let history = fs::read_to_string(folder.join("sentinel.state.history")).unwrap_or_default();
        history.find("its checksum is wrong").ok_or(history)
    };
    wait::until("the history has the damage", LIMIT, is_recorded).await.unwrap();

    let mut files = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path());
    let kept = files.find(|path| path.to_string_lossy().contains("sentinel.state.damaged-")).unwrap();
    assert_eq!(fs::read_to_string(&kept).unwrap(), text);
    fs::remove_file(kept).unwrap();
    let is_over = async || (member.field("damaged_files").await == "0").then_some(()).ok_or("not yet");
    wait::until("the report ends", LIMIT, is_over).await.unwrap();
}

#[tokio::test]
#[ignore = "waits for half a minute: tests/run --full"]
async fn a_running_sentinel_replaces_a_damaged_state_and_stays_the_same_voter() {
    let mut member = Member::start(SENTINEL, MONITOR, &[]).await;
    let id = async |member: &Member| member.server.ask::<String>(&["SENTINEL", "MYID"]).await.unwrap();
    let (before, path) = (id(&member).await, member.server.dir().join("sentinel.state"));
    let is_replaced = async || {
        if member.field("damaged_files").await == "0" {
            // A write of the Sentinel's own may mend the file before it is reread.
            fs::write(&path, "").unwrap();
        }
        fs::read_to_string(&path).unwrap().find(&before).ok_or("not yet")
    };
    wait::calmly_until("the state is written again", 2 * LIMIT, is_replaced).await.unwrap();
    member.restart(MONITOR).await;
    assert_eq!((id(&member).await, &*member.field("damaged_files").await), (before, "1"));
}

#[tokio::test]
async fn the_stored_states_load_and_go_into_a_file_of_any_syntax() {
    let node = (
        NODE,
        "node",
        "dump.rdb.state",
        "CONFIG GET *",
        "replicaof maxmemory hz",
        "127.0.0.1 1 2147483648 30",
    );
    let sentinel =
        (SENTINEL, "sentinel", "sentinel.state", "SENTINEL MASTER m", "port config-epoch quorum", "1 7 3");
    for (program, package, state, command, names, values) in [node, sentinel] {
        let mut member = Member::start(program, "", &[]).await;
        let stored =
            Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../{package}/tests/stored/declared/{state}"));
        let (key, value) = if program == NODE { ("hz", "20") } else { MONITOR.split_once(' ').unwrap() };
        for (name, text) in [
            ("a.conf", format!("{key} {value}")),
            ("a.yaml", format!("{key}: {value}")),
            ("a.json", format!("{{{key:?}: {value:?}}}")),
        ] {
            member.server.kill().unwrap();
            fs::copy(&stored, member.server.dir().join(state)).unwrap();
            write(&member.scratch, name, &text);
            member.run(
                &member.scratch.path().join(name),
                &["--export-state", "--timeout", "8", "--timeout", "9"],
                0,
                "has the state now",
            );
            member.run(&member.scratch.path().join(name), &["--export-state"], 1, "exported already");
            fs::write(
                &member.file,
                format!(
                    "bind 127.0.0.1\nport {}\ninclude {}",
                    member.server.port(),
                    member.scratch.path().join(name).display()
                ),
            )
            .unwrap();
            member.restart("").await;
            assert_eq!(member.values(command, names).await, values, "{name}");
            assert!(member.admits("app", "kept").await, "{name}");
        }
    }
}

/// The state file without its notes, as release 0.3 has it.
fn drop_notes(path: &Path) {
    let text = fs::read_to_string(path).unwrap();
    fs::write(path, String::from_iter(text.split_inclusive('\n').filter(|line| !line.starts_with("#="))))
        .unwrap();
}

#[tokio::test]
async fn a_copy_stays_one_after_its_original_has_ended_until_its_note_is_deleted() {
    for (program, declared, state) in [(NODE, "", "dump.rdb.state"), (SENTINEL, MONITOR, "sentinel.state")] {
        let mut original = Member::start(program, declared, &[]).await;
        original.order(&[if program == NODE { "CONFIG REWRITE" } else { "SENTINEL FLUSHCONFIG" }]).await;
        let mut copy = Member::start(program, declared, &[]).await;
        let (from, to) = (original.server.dir().join(state), copy.server.dir().join(state));
        copy.server.kill().unwrap();
        fs::copy(&from, &to).unwrap();
        if program == NODE {
            let pid = Pid::from_raw(original.server.pid().unwrap() as i32);
            kill(pid, Signal::SIGSTOP).unwrap();
            copy.run(&copy.file, &[], 1, "may be a copy");
            kill(pid, Signal::SIGCONT).unwrap();
        }
        copy.run(&copy.file, &[], 1, "is a copy");
        original.server.kill().unwrap();
        copy.run(&copy.file, &[], 1, "delete this file's lines '#= home' and '#= sum'");
        drop_notes(&to);
        copy.restart(declared).await;
        // Without its original, the same state is that of a member which has moved.
        copy.server.kill().unwrap();
        fs::copy(&from, &to).unwrap();
        copy.restart(declared).await;
        copy.run(
            &copy.file,
            &["--config-read-only", "no", "--start-apart", "x"],
            1,
            "needs 'config-read-only yes'",
        );
    }
}

#[tokio::test]
async fn the_stored_state_of_a_pod_stops_it_in_another_namespace() {
    let (there, here) = ("redoubt-1.shop.svc.invalid", "redoubt-0.drill.svc.invalid");
    let (id, node) = ("a".repeat(40), format!("replica-announce-ip {here}"));
    let noted =
        fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../node/tests/stored/home/dump.rdb.state"))
            .unwrap();
    for (program, declared, name, state) in [
        (NODE, node.clone(), "dump.rdb.state", noted),
        (NODE, node, "dump.rdb.state", format!("replicaof {there} 6379\nend\n")),
        (
            NODE,
            format!("cluster-enabled yes\ncluster-port 1\ncluster-announce-hostname {here}"),
            "nodes.conf",
            format!(
                "{id} 127.0.0.1:1@2,{there} myself,master - 0 0 0 connected\nvars currentEpoch 0 lastVoteEpoch 0\n"
            ),
        ),
        (
            SENTINEL,
            format!(
                "sentinel resolve-hostnames yes\nsentinel announce-ip {here}\nsentinel monitor m {here} 1 2\nsentinel node m {here} 1"
            ),
            "sentinel.state",
            format!("sentinel monitor m {there} 1 2\nsentinel known-sentinel m {there} 2 {id}\nend\n"),
        ),
    ] {
        let mut member = Member::start(program, "", &[]).await;
        member.server.kill().unwrap();
        if program == NODE {
            drop_notes(&member.server.dir().join("dump.rdb.state"));
        }
        fs::write(member.server.dir().join(name), state).unwrap();
        write(&member.scratch, "declared.conf", &declared);
        member.run(&member.file, &[], 1, "is a copy from redoubt in shop.svc");
    }
}

#[tokio::test]
async fn a_copy_from_before_a_change_of_passwords_stops_and_starts_apart_without_kept_addresses() {
    let original = Member::start(NODE, "", &[]).await;
    original
        .order(&[
            "CONFIG SET replica-announce-ip 127.0.0.9 hz 30",
            "CONFIG REWRITE",
            "CONFIG SET requirepass new",
        ])
        .await;
    let mut copy = Member::start(NODE, "", &[]).await;
    copy.server.kill().unwrap();
    fs::copy(original.server.dir().join("dump.rdb.state"), copy.server.dir().join("dump.rdb.state")).unwrap();
    copy.run(&copy.file, &[], 1, "is a copy");
    copy.restart("start-apart drill").await;
    assert_eq!(copy.field("config_differs").await, "hz");
    for member in [copy, Member::start(SENTINEL, "start-apart drill", &[]).await] {
        assert_eq!(member.reload("").await["config_awaits_restart"], "");
    }
}
