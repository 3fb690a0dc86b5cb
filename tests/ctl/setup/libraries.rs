//! The files that `init` writes for client libraries and job queues, run unchanged through a switchover and a kill.
//!
//! Each application counts upwards, and prints `ok N` once a write or a job with that number has succeeded. The writes go
//! to a list of the application's own, and all lists are in one slot.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;
use redoubt_harness::process::Process;
use redoubt_harness::{binaries, wait};

use super::{DESK, LIMIT, Site, on_a_site};
use crate::interpreters;

/// The ending of the file's name chooses the interpreter. A name that begins with `jobs` is a job queue's.
pub(super) type Application = (&'static str, &'static str);

pub(super) const PYTHON_AND_NODE_JS: &[Application] = &[
    (
        "writes.py",
        "import itertools, time, redis_py
client = redis_py.connect()
for n in itertools.count(1):
    try: client.rpush('{k}writes.py', n); print('ok', n, flush=True)
    except Exception as error: print(repr(error), flush=True)
    time.sleep(0.05)",
    ),
    (
        "writes_ioredis.js",
        "const client = require('./ioredis.js').connect().on('error', console.log);
count((n) => client.rpush('{k}writes_ioredis.js', n));",
    ),
    (
        "writes_node_redis.js",
        "const client = require('./node_redis.js').create().on('error', console.log);
client.connect().then(() => count((n) => client.rPush('{k}writes_node_redis.js', n)));",
    ),
    BULLMQ,
];

const BULLMQ: Application = (
    "jobs_bullmq.js",
    "const { Queue, Worker } = require('bullmq'), { options } = require('./bullmq.js');
new Worker('k', async (job) => console.log('ok', job.data), options()).on('error', console.log);
const queue = new Queue('k', options()).on('error', console.log);
count((n) => queue.add('job', n), 'sent');",
);

/// Hears its own messages through a duplicate, and ends if a connection inherits the timeout of the one before, or if a
/// listener would stay away from its Sentinel for more than two seconds.
pub(super) const IOREDIS_SUBSCRIBER: Application = (
    "jobs_ioredis_subscriber.js",
    "const { prototype } = require('ioredis'), { subscribe } = prototype;
prototype.subscribe = function (...words) {
  if (words[0] === '+switch-master' && this.options.retryStrategy(100) > 2000) process.exit(1);
  return subscribe.apply(this, words);
};
const client = require('./ioredis.js').connect().on('error', console.log);
let timer;
client.on('close', () => (timer = client.socketTimeoutTimer));
client.on('connect', () => timer && !timer._destroyed && process.exit(1));
const subscriber = client.duplicate().on('error', console.log).on('message', (_, n) => console.log('ok', n));
subscriber.subscribe('k').then(() => count((n) => client.publish('k', n), 'sent'));",
);

/// The loops of the applications in JavaScript. Their timers keep Node.js running while a client has no socket.
const COUNT: &str = "
async function count(write, word = 'ok') {
  setInterval(() => {}, 1000);
  for (let n = 1; ; n++) {
    await write(String(n)).then(() => console.log(word, n), console.log);
    await new Promise((resume) => setTimeout(resume, 50));
  }
}
function many(write) {
  let next = 0;
  for (let loop = 0; loop < 5; loop++) {
    (async () => {
      for (setInterval(() => {}, 1000); ; await new Promise((resume) => setTimeout(resume, 20))) {
        const n = String(++next);
        await write(n).then(() => console.log('ok', n), (error) => console.log('failed', n, error.message));
      }
    })();
  }
}";

const CELERY: &[Application] = &[
    (
        "jobs_worker.py",
        "import celery, os
app = celery.Celery(config_source='celery_config')
@app.task(name='echo')
def echo(n): os.write(1, b'ok %d\\n' % n); return n
app.worker_main('worker --pool solo --without-mingle --without-gossip'.split())",
    ),
    (
        "jobs_caller.py",
        "import celery, itertools, time
app = celery.Celery(config_source='celery_config')
for n in itertools.count(1):
    try: print('ok', app.send_task('echo', [n]).get(timeout=10), flush=True)
    except Exception as error: print(repr(error), flush=True)
    time.sleep(0.05)",
    ),
];

const PHP_AND_RUBY: &[Application] = &[
    (
        "writes.php",
        "<?php require __DIR__ . '/phpredis.php';
for ($n = 1; ; $n++, usleep(50000)) {
    try {
        $client ??= redoubt_connect();
        $client->rPush('{k}writes.php', $n) or throw new Exception((string) $client->getLastError());
        echo \"ok $n\\n\";
    } catch (Exception $error) {
        echo $error->getMessage(), \"\\n\";
        $client = null;
    }
}",
    ),
    (
        "writes.rb",
        "require_relative 'redis_rb'
$stdout.sync = true
client = nil
1.step do |n|
  sleep 0.05
  (client ||= RedoubtRedis.connect).rpush('{k}writes.rb', n)
  puts \"ok #{n}\"
rescue Redis::BaseError => e
  puts e.inspect
  client&.close
  client = nil
end",
    ),
];

const SIDEKIQ: &[Application] = &[(
    "jobs_sidekiq.rb",
    "require 'sidekiq/cli'
require_relative 'sidekiq'
$stdout.sync = true
class Echo
  include Sidekiq::Worker
  def perform(n) = puts(\"ok #{n}\")
end
Thread.new { 1.step { |n| sleep 0.05; (Echo.perform_async(n) rescue puts $!.inspect) } }
Sidekiq::CLI.instance.tap { |cli| cli.parse(['-r', './sidekiq.rb', '-c', '1']) }.run",
)];

const RUST: &[Application] = &[("writes.rs", include_str!("../../rust/writes.rs"))];

/// Stand-ins for the libraries that only Maven and NuGet have. The name chooses the library.
const REPLAY: &str = include_str!("../../python/replays.py");
const REPLAYS: &[Application] = &[("lettuce.py", REPLAY), ("stackexchange.py", REPLAY)];
/// These two go on only with the nodes' help, which needs no setting.
const REDISSON: Application = ("redisson.py", REPLAY);
const STACKEXCHANGE_UNCHECKED: &[Application] = &[("stackexchange_unchecked.py", REPLAY)];

/// Builds the application in Rust, and returns its program.
fn build_rust(folder: &Path) -> PathBuf {
    for name in ["Cargo.toml", "Cargo.lock"] {
        fs::copy(interpreters::script("rust", name), folder.join(name)).unwrap();
    }
    // The tests of both modes share the built dependencies, but each needs its own program.
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("rust-application");
    let turn = fs::File::create(target.with_extension("lock")).unwrap();
    turn.lock().unwrap();
    for verb in [&["clean", "-p", "writes"][..], &["build"]] {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(verb).arg("--frozen").env("CARGO_TARGET_DIR", &target).current_dir(folder);
        assert!(cargo.status().unwrap().success(), "tests/run --long fetches the dependencies");
    }
    fs::copy(target.join("debug/writes"), folder.join("writes")).unwrap();
    folder.join("writes")
}

/// Builds the application in Go, with the file of `init` as a package of its own, and returns its program.
fn build_go(folder: &Path) -> PathBuf {
    let tools = interpreters::go();
    for name in ["go.mod", "go.sum"] {
        fs::copy(tools.join(name), folder.join(name)).unwrap();
    }
    fs::create_dir(folder.join("redoubt")).unwrap();
    fs::rename(folder.join("go_redis.go"), folder.join("redoubt/go_redis.go")).unwrap();
    for words in [&["vet", "./..."][..], &["build", "-buildvcs=false", "-o", "many"]] {
        let mut go = Command::new(tools.join("bin/go"));
        assert!(go.args(words).env("GOPROXY", "off").current_dir(folder).status().unwrap().success());
    }
    folder.join("many")
}

/// Compiles an application in Java with the files of `init` that it uses, and returns the arguments that run it.
fn build_java(folder: &Path, name: &str) -> Vec<String> {
    let classes = format!(".:{}/*", interpreters::jars().display());
    fs::copy(interpreters::script("java", "Many.java"), folder.join("Many.java")).unwrap();
    let mut javac = Command::new("javac");
    javac.args(["-Xlint:all,-deprecation,-path,-classfile,-processing", "-Werror", "-cp", &classes, name]);
    assert!(javac.current_dir(folder).status().unwrap().success());
    ["-XX:TieredStopAtLevel=1", "-cp", &classes, name.trim_end_matches(".java")].map(String::from).into()
}

pub(super) struct Running {
    pub name: &'static str,
    pub log: PathBuf,
    process: Process,
}

impl Running {
    pub fn start(site: &Site, (name, text): Application) -> Running {
        let folder = site.out().join("application");
        let on_path = |name| binaries::find_in_path(name).unwrap_or_else(|| panic!("there is no {name}"));
        fs::write(folder.join(name), [text, if name.ends_with(".js") { COUNT } else { "" }].concat())
            .unwrap();
        let mut arguments = vec![name.to_owned()];
        let interpreter = match name.rsplit('.').next().unwrap() {
            "py" => interpreters::python(),
            "js" => {
                if !folder.join("node_modules").exists() {
                    std::os::unix::fs::symlink(interpreters::node_modules(), folder.join("node_modules"))
                        .unwrap();
                }
                on_path("node")
            }
            "php" => on_path("php"),
            "rs" => build_rust(&folder),
            "go" => build_go(&folder),
            "java" => {
                arguments = build_java(&folder, name);
                on_path("java")
            }
            _ => on_path("ruby"),
        };
        let log = site.scratch.path().join(format!("{name}.log"));
        Running {
            name,
            process: site.net.host(DESK).start(&interpreter, &arguments, &folder, &log).unwrap(),
            log,
        }
    }

    pub fn acknowledged(&self) -> Vec<String> {
        self.printed_after("ok ")
    }

    pub fn printed_after(&self, word: &str) -> Vec<String> {
        let log = fs::read_to_string(&self.log).unwrap();
        log.split_inclusive('\n')
            .filter_map(|line| Some(line.strip_prefix(word)?.strip_suffix('\n')?.into()))
            .collect()
    }
}

/// Waits until each application has succeeded a few more times.
pub(super) async fn all_go_on(applications: &mut [Running], when: &str) {
    let before = Vec::from_iter(applications.iter().map(|application| application.acknowledged().len()));
    for (application, before) in applications.iter_mut().zip(before) {
        let what = format!("{} goes on {when}", application.name);
        let goes_on = async || {
            let log = fs::read_to_string(&application.log).unwrap();
            assert_eq!(
                application.process.exit_status().unwrap(),
                None,
                "{} has ended:\n{log}",
                application.name
            );
            let last = Vec::from_iter(log.lines().rev().take(20)).join("\n");
            if application.acknowledged().len() >= before + 5 { Ok(()) } else { Err(last) }
        };
        wait::calmly_until(&what, LIMIT, goes_on).await.unwrap();
    }
}

/// Requires that each acknowledged write is in its list exactly once.
pub(super) async fn all_is_kept(site: &Site, applications: &[Running], master: &str) {
    for application in applications.iter().filter(|application| !application.name.starts_with("jobs")) {
        let acknowledged = application.acknowledged();
        let list = site.answer(master, &format!("LRANGE {{k}}{} 0 -1", application.name)).await;
        for number in acknowledged {
            let count = list.split(' ').filter(|stored| *stored == number).count();
            assert_eq!(count, 1, "the times that {} has {number}", application.name);
        }
    }
}

/// The address of the master that has the lists.
pub(super) async fn master(site: &Site, is_cluster: bool) -> String {
    let find = async || {
        let ports: &[u16] = if is_cluster { &[6379, 6380] } else { &[6379] };
        let mut nodes =
            (1..=3).flat_map(|host| ports.iter().map(move |port| format!("10.0.0.{host}:{port}")));
        nodes
            .find(|node| site.ask(node, "SET {k}probe 1").is_ok())
            .ok_or("no node takes the write".to_owned())
    };
    wait::calmly_until("there is a master", LIMIT, find).await.unwrap()
}

pub(super) async fn set_up(site: &mut Site, mode: &str, down_after: &str) {
    let made = site
        .init(&format!("--mode {mode} --down-after {down_after} --json 10.0.0.1 10.0.0.2 10.0.0.3 --out"))
        .await
        .json();
    (0..3).for_each(|host| site.start(host));
    if mode == "cluster" {
        let create = made["commands"]["at_last"][0].as_str().unwrap();
        site.until(create.strip_prefix("sudo redoubtctl ").unwrap(), 0, "").await;
    }
    site.healthy().await;

    // While an authority is replaced, the one that has signed the hosts' certificates may be the second in the file.
    let other = site.scratch.path().join("other");
    let line = ["init", "--mode", mode, "10.0.0.1", "10.0.0.2", "10.0.0.3", "--out", other.to_str().unwrap()];
    crate::ctl(line).await.ends(0, &[]);
    let files = [other, site.out()].map(|folder| folder.join("application/ca.crt"));
    fs::write(&files[1], files.each_ref().map(|file| fs::read(file).unwrap()).concat()).unwrap();
}

pub(super) fn host_of(site: &Site, node: &str) -> usize {
    (0..3).find(|host| node.starts_with(&format!("{}:", site.net.host(*host).address))).unwrap()
}

/// Prints the longest pause of each replayed library after each fault, with `init`'s own failover timeout.
async fn replay_each_fault(site: &mut Site, mode: &str) {
    let is_cluster = mode == "cluster";
    set_up(site, mode, "3s").await;
    all_go_on(&mut [Running::start(site, REDISSON)], "at first").await;
    let mut applications = Vec::from_iter(REPLAYS.iter().map(|each| Running::start(site, *each)));
    for fault in ["a switchover", "a lost host", "a kill"] {
        site.healthy().await;
        all_go_on(&mut applications, &format!("before {fault}")).await;
        let before = Vec::from_iter(applications.iter().map(|each| each.printed_after("pause ").len()));
        let old = master(site, is_cluster).await;
        let host = host_of(site, &old);
        match fault {
            "a switchover" => drop(site.until(&format!("switchover --from {old} --yes"), 0, "").await),
            "a lost host" => site.net.unplug(host).unwrap(),
            _ => site.programs[&host].values().for_each(|program| program.signal(Signal::SIGKILL).unwrap()),
        }
        all_go_on(&mut applications, &format!("after {fault}")).await;
        for (application, before) in applications.iter().zip(before) {
            let pauses = application.printed_after("pause ");
            let longest_ms = pauses[before..].iter().map(|ms| ms.parse::<u64>().unwrap()).max().unwrap();
            println!("{mode}: {} pauses for {longest_ms} ms after {fault}", application.name);
        }
        site.net.plug(host).unwrap();
    }
    all_is_kept(site, &applications, &master(site, is_cluster).await).await;
}

async fn go_through_a_switchover_and_a_kill(site: &mut Site, mode: &str, applications: &[&[Application]]) {
    go_through_a_switchover_and(Signal::SIGKILL, site, mode, applications).await;
}

async fn go_through_a_switchover_and(
    signal: Signal,
    site: &mut Site,
    mode: &str,
    applications: &[&[Application]],
) {
    let is_cluster = mode == "cluster";
    // The clients' timeout follows --down-after. A dead master is noticed at once all the same, by its refusals.
    set_up(site, mode, "10s").await;
    let mut applications =
        Vec::from_iter(applications.concat().into_iter().map(|each| Running::start(site, each)));
    all_go_on(&mut applications, "at first").await;

    let first = master(site, is_cluster).await;
    site.until(&format!("switchover --from {first} --yes"), 0, "").await;
    all_go_on(&mut applications, "after the switchover").await;
    let second = master(site, is_cluster).await;
    assert_ne!(first, second);
    all_is_kept(site, &applications, &second).await;
    if !is_cluster {
        let refused = refusals(site);
        assert!(refused.is_empty(), "the Sentinels have refused {refused:?}");
    }

    site.healthy().await;
    let host = host_of(site, &second);
    site.programs[&host].values().for_each(|program| program.signal(signal).unwrap());
    let third = master(site, is_cluster).await;
    all_go_on(&mut applications, &format!("after {signal}")).await;
    all_is_kept(site, &applications, &third).await;
}

/// What the Sentinels' ACL LOG has after healthy use, and after the greeting of rueidis, which no test can run.
fn refusals(site: &Site) -> Vec<String> {
    for line in ["CLIENT TRACKING ON OPTIN", "CLIENT SETINFO LIB-NAME rueidis", "UNSUBSCRIBE +switch-master"]
    {
        site.ask("10.0.0.1:26379", line).unwrap();
    }
    let login = site.login_at("sentinels");
    let logs =
        (1..=3).map(|host| site.ask_after(&format!("10.0.0.{host}:26379"), &login, "ACL LOG 128").unwrap());
    let entries = logs.flat_map(|log| log.as_slice().unwrap().to_vec());
    let texts = entries.map(|entry| {
        let words = entry.as_slice().unwrap().iter().filter_map(|word| word.as_bytes());
        Vec::from_iter(words.map(String::from_utf8_lossy)).join(" ")
    });
    texts.collect()
}

/// Cuts the master's host off, and requires that the failover has not waited for its timeout.
async fn go_through_a_dead_host(site: &mut Site, mode: &str, applications: &[&[Application]]) {
    let is_cluster = mode == "cluster";
    set_up(site, mode, "10s").await;
    let mut applications =
        Vec::from_iter(applications.concat().into_iter().map(|each| Running::start(site, each)));
    all_go_on(&mut applications, "at first").await;
    site.healthy().await;
    let host = host_of(site, &master(site, is_cluster).await);
    site.net.unplug(host).unwrap();
    all_go_on(&mut applications, "without the master's host").await;
    site.net.plug(host).unwrap();
    site.healthy().await;
    site.until("history", 0, "whose host had stopped answering").await;
    all_is_kept(site, &applications, &master(site, is_cluster).await).await;
}

/// Stops the programs of the master's host for longer than a silent host gets, while redis-py sends it more than its socket holds.
async fn send_much_to_a_stopped_master(site: &mut Site, mode: &str) {
    const LARGE: Application = (
        "large.py",
        "import os, redis_py, signal, threading
client = redis_py.connect()
client.set('{k}large', 'small')
for pid in map(int, open('pids').read().split()):
    os.kill(pid, signal.SIGSTOP)
    threading.Timer(4, os.kill, [pid, signal.SIGCONT]).start()
try: print('done', client.set('{k}large', b'x' * 1_000_000), flush=True)
except Exception as error: print('done', repr(error), flush=True)",
    );
    set_up(site, mode, "20s").await;
    let host = host_of(site, &master(site, mode == "cluster").await);
    let pids = Vec::from_iter(site.programs[&host].values().map(|program| program.pid().to_string()));
    fs::write(site.out().join("application/pids"), pids.join(" ")).unwrap();
    let application = Running::start(site, LARGE);
    let result = async || application.printed_after("done ").pop().ok_or("it has printed nothing");
    assert_eq!(wait::calmly_until("the write ends", LIMIT, result).await.unwrap(), "True");
}

#[test]
fn with_netns_with_python_a_busy_master_gets_a_large_request_under_sentinels() {
    on_a_site(
        "setup::libraries::with_netns_with_python_a_busy_master_gets_a_large_request_under_sentinels",
        async |site| {
            send_much_to_a_stopped_master(site, "sentinel").await;
        },
    );
}

#[test]
fn with_netns_with_python_a_busy_master_gets_a_large_request_in_a_cluster() {
    on_a_site(
        "setup::libraries::with_netns_with_python_a_busy_master_gets_a_large_request_in_a_cluster",
        async |site| {
            send_much_to_a_stopped_master(site, "cluster").await;
        },
    );
}

#[test]
fn with_netns_with_python_with_node_js_a_dead_host_under_sentinels() {
    on_a_site(
        "setup::libraries::with_netns_with_python_with_node_js_a_dead_host_under_sentinels",
        async |site| {
            go_through_a_dead_host(site, "sentinel", &[PYTHON_AND_NODE_JS, &[IOREDIS_SUBSCRIBER]]).await;
        },
    );
}

#[test]
fn with_netns_with_python_celery_gets_tasks_and_results_after_a_dead_host() {
    on_a_site(
        "setup::libraries::with_netns_with_python_celery_gets_tasks_and_results_after_a_dead_host",
        async |site| {
            go_through_a_dead_host(site, "sentinel", &[CELERY]).await;
        },
    );
}

#[test]
fn with_netns_with_python_with_node_js_a_dead_host_in_a_cluster() {
    on_a_site(
        "setup::libraries::with_netns_with_python_with_node_js_a_dead_host_in_a_cluster",
        async |site| {
            go_through_a_dead_host(site, "cluster", &[PYTHON_AND_NODE_JS]).await;
        },
    );
}

#[test]
fn with_netns_with_python_with_node_js_under_sentinels() {
    on_a_site("setup::libraries::with_netns_with_python_with_node_js_under_sentinels", async |site| {
        go_through_a_switchover_and_a_kill(site, "sentinel", &[PYTHON_AND_NODE_JS, CELERY, REPLAYS]).await;
    });
}

#[test]
fn with_netns_with_python_with_node_js_in_a_cluster() {
    on_a_site("setup::libraries::with_netns_with_python_with_node_js_in_a_cluster", async |site| {
        go_through_a_switchover_and_a_kill(
            site,
            "cluster",
            &[PYTHON_AND_NODE_JS, REPLAYS, STACKEXCHANGE_UNCHECKED],
        )
        .await;
    });
}

#[test]
#[ignore = "waits for many timeouts"]
fn with_netns_with_python_replays_under_sentinels() {
    on_a_site("setup::libraries::with_netns_with_python_replays_under_sentinels", async |site| {
        replay_each_fault(site, "sentinel").await;
    });
}

#[test]
#[ignore = "waits for many timeouts"]
fn with_netns_with_python_replays_in_a_cluster() {
    on_a_site("setup::libraries::with_netns_with_python_replays_in_a_cluster", async |site| {
        replay_each_fault(site, "cluster").await;
    });
}

#[test]
#[ignore = "needs PHP and Ruby, which only tests/run --long installs"]
fn with_netns_with_php_and_ruby_under_sentinels() {
    on_a_site("setup::libraries::with_netns_with_php_and_ruby_under_sentinels", async |site| {
        go_through_a_switchover_and_a_kill(site, "sentinel", &[PHP_AND_RUBY, SIDEKIQ]).await;
    });
}

#[test]
#[ignore = "needs PHP and Ruby, which only tests/run --long installs"]
fn with_netns_with_php_and_ruby_in_a_cluster() {
    on_a_site("setup::libraries::with_netns_with_php_and_ruby_in_a_cluster", async |site| {
        go_through_a_switchover_and_a_kill(site, "cluster", &[PHP_AND_RUBY]).await;
    });
}

#[test]
#[ignore = "builds redis-rs with TLS"]
fn with_netns_with_redis_rs_under_sentinels() {
    on_a_site("setup::libraries::with_netns_with_redis_rs_under_sentinels", async |site| {
        go_through_a_switchover_and_a_kill(site, "sentinel", &[RUST]).await;
    });
}

#[test]
#[ignore = "builds redis-rs with TLS"]
fn with_netns_with_redis_rs_in_a_cluster() {
    on_a_site("setup::libraries::with_netns_with_redis_rs_in_a_cluster", async |site| {
        go_through_a_switchover_and_a_kill(site, "cluster", &[RUST]).await;
    });
}

#[test]
#[ignore = "waits for many timeouts"]
fn with_netns_with_python_with_node_js_past_a_hang_under_sentinels() {
    on_a_site(
        "setup::libraries::with_netns_with_python_with_node_js_past_a_hang_under_sentinels",
        async |site| {
            go_through_a_switchover_and(Signal::SIGSTOP, site, "sentinel", &[PYTHON_AND_NODE_JS]).await;
        },
    );
}

#[test]
#[ignore = "waits for many timeouts"]
fn with_netns_with_python_with_node_js_past_a_hang_in_a_cluster() {
    on_a_site(
        "setup::libraries::with_netns_with_python_with_node_js_past_a_hang_in_a_cluster",
        async |site| {
            go_through_a_switchover_and(Signal::SIGSTOP, site, "cluster", &[PYTHON_AND_NODE_JS]).await;
        },
    );
}

#[test]
#[ignore = "waits for many timeouts"]
fn with_netns_with_node_js_a_worker_goes_on_after_the_cluster_was_down() {
    /// BullMQ reconnects after six seconds without a reply, which has to happen during the hang.
    const HANG: Duration = Duration::from_secs(20);
    on_a_site(
        "setup::libraries::with_netns_with_node_js_a_worker_goes_on_after_the_cluster_was_down",
        async |site| {
            set_up(site, "cluster", "3s").await;
            // Only some workers reconnect at the wrong moment.
            let names = ["jobs_a.js", "jobs_b.js", "jobs_c.js", "jobs_d.js", "jobs_e.js"];
            let mut applications = names.map(|name| Running::start(site, (name, BULLMQ.1)));
            all_go_on(&mut applications, "at first").await;
            let master = master(site, true).await;
            let spared = usize::from(master.starts_with("10.0.0.1:"));
            let signal_others = |signal| {
                let programs =
                    (0..3).filter(|host| *host != spared).flat_map(|host| site.programs[&host].values());
                programs.for_each(|program| program.signal(signal).unwrap());
            };
            signal_others(Signal::SIGSTOP);
            tokio::time::sleep(HANG).await;
            signal_others(Signal::SIGCONT);
            all_go_on(&mut applications, "after the hang").await;
        },
    );
}
