//! The files of `init` run no write twice, no transaction in part, and lose no task, while many requests are under way.
//!
//! A writer pushes each number once, and prints `ok N` or `failed N`. Transactions move one unit from `from` to `to`.

use std::collections::BTreeSet;

use nix::sys::signal::Signal;
use redoubt_harness::wait;

use super::cut_off::cut_off;
use super::libraries::{Application, Running, all_go_on, host_of, master, set_up};
use super::{LIMIT, Site, on_a_site};

const NODE_JS: &[Application] = &[
    (
        "many_ioredis.js",
        "const client = require('./ioredis.js').connect().on('error', console.log);
many((n) => client.rpush('{k}many_ioredis.js', n));",
    ),
    (
        "many_node_redis.js",
        "const client = require('./node_redis.js').create().on('error', console.log);
client.connect().then(() => many((n) => client.rPush('{k}many_node_redis.js', n)));",
    ),
    (
        "many_bullmq.js",
        "const { Queue, Worker } = require('bullmq'), { options } = require('./bullmq.js');
const queue = new Queue('k', options()).on('error', console.log), seen = new Map();
new Worker('k', async (job) => {
  if ((seen.get(job.data) ?? job.id) !== job.id) console.log('twice', job.data);
  seen.set(job.data, job.id);
}, { ...options(), concurrency: 50 }).on('error', console.log);
many((n) => queue.add('job', n, { removeOnComplete: true }));",
    ),
];

const GO_AND_JAVA: &[Application] = &[
    ("many.go", include_str!("../../go/many.go")),
    ("ManyJedis.java", include_str!("../../java/ManyJedis.java")),
    ("ManyLettuce.java", include_str!("../../java/ManyLettuce.java")),
];

/// Its visibility timeout is short, so that a task whose worker was sent away soon runs elsewhere.
const CELERY: Application = (
    "jobs_celery.py",
    super::queues::with_celery!(0.05, "app.conf.broker_transport_options.update(visibility_timeout=2, unacked_restore_interval=1, unacked_restore_throttle=1)
app.conf.task_acks_late = True
# Every tenth task meets what a change of the master does: its worker cannot note it, or its sender gets no reply.
from kombu.transport import redis as transport
def fails_at_times(step, is_done_first):
    calls = itertools.count(1)
    def failing(*words, **named):
        fails = next(calls) % 10 == 0
        if is_done_first or not fails: step(*words, **named)
        if fails: raise transport.redis.ConnectionError('lost')
    return failing
transport.QoS.append = fails_at_times(transport.QoS.append, False)
channel = transport.SentinelTransport.Channel
channel._put = fails_at_times(channel._put, True)
app.conf.task_routes = {'unread': {'queue': 'unread'}}
for n in range(30): app.send_task('unread', ignore_result=True)
threading.Thread(target=produce, daemon=True).start()
app.worker_main('worker -Q celery --pool solo --without-mingle --without-gossip'.split())"),
);

/// Requires that no number is stored twice, that each acknowledged one is stored, and that the transactions add up.
async fn all_ran_once(site: &Site, applications: &[Running], is_cluster: bool) {
    let master = master(site, is_cluster).await;
    for application in applications {
        let (name, acknowledged) = (application.name, application.acknowledged());
        assert_eq!(application.printed_after("twice "), [""; 0], "{name}");
        if name.contains("bullmq") {
            continue;
        }
        let list = site.answer(&master, &format!("LRANGE {{k}}{name} 0 -1")).await;
        let mut stored = BTreeSet::new();
        for number in list.split(' ') {
            assert!(stored.insert(number), "{name} has {number} twice");
        }
        for number in acknowledged {
            assert!(stored.contains(&number[..]), "{name} has lost {number}");
        }
    }
    let accounts = site.answer(&master, "MGET {k}from {k}to").await;
    let sum: i64 = accounts.split_whitespace().map(|units| units.parse::<i64>().unwrap()).sum();
    assert_eq!(sum, 0, "a transaction has run in part: {accounts}");
}

/// Kills the master at a moment when a replica has writes whose replies still wait.
async fn kill_amid_writes(site: &Site, node: &str) {
    let host = host_of(site, node);
    let others = (0..3).filter(|other| *other != host).flat_map(|other| site.programs[&other].values());
    others.clone().for_each(|program| program.signal(Signal::SIGSTOP).unwrap());
    // The stream goes into the replicas' sockets. A read of the probe's key waits, so INFO has to show that.
    let waits = async || match site.ask(node, "INFO replication") {
        Ok(info) if !info.contains("insync_unacknowledged_bytes:0\r") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::calmly_until("replies wait", LIMIT, waits).await.unwrap();
    site.programs[&host].values().for_each(|program| program.signal(Signal::SIGKILL).unwrap());
    others.for_each(|program| program.signal(Signal::SIGCONT).unwrap());
}

async fn go_through_switchovers_and_a_kill(site: &mut Site, mode: &str, applications: &[Application]) {
    let is_cluster = mode == "cluster";
    set_up(site, mode, "10s").await;
    let mut applications = Vec::from_iter(applications.iter().map(|each| Running::start(site, *each)));
    all_go_on(&mut applications, "at first").await;
    for _ in 0..3 {
        site.until(&format!("switchover --from {} --yes", master(site, is_cluster).await), 0, "").await;
        all_go_on(&mut applications, "after a switchover").await;
        site.healthy().await;
    }
    for application in
        applications.iter().filter(|each| ["many_ioredis.js", "ManyLettuce.java"].contains(&each.name))
    {
        assert_eq!(application.printed_after("failed "), [""; 0], "{} in a switchover", application.name);
    }
    kill_amid_writes(site, &master(site, is_cluster).await).await;
    master(site, is_cluster).await;
    all_go_on(&mut applications, "after the kill").await;
    all_ran_once(site, &applications, is_cluster).await;
}

/// The programs in Go and Java also publish, and print `heard N` for what their subscribers get.
async fn leave_a_bad_host(site: &mut Site, mode: &str) {
    let is_cluster = mode == "cluster";
    set_up(site, mode, "3s").await;
    let mut applications = Vec::from_iter(GO_AND_JAVA.iter().map(|each| Running::start(site, *each)));
    for fault in ["a partition", "a dead host", "a hang"] {
        site.healthy().await;
        all_go_on(&mut applications, &format!("before {fault}")).await;
        let old = master(site, is_cluster).await;
        let host = host_of(site, &old);
        let signal =
            |signal| site.programs[&host].values().for_each(|program| program.signal(signal).unwrap());
        let began = std::time::Instant::now();
        match fault {
            "a partition" => drop(cut_off(site, &old, is_cluster).await),
            "a dead host" => site.net.unplug(host).unwrap(),
            _ => signal(Signal::SIGSTOP),
        }
        master(site, is_cluster).await;
        all_go_on(&mut applications, &format!("after {fault}")).await;
        // Only Jedis's subscriber notices a hang, and in a cluster a subscriber may be at a replica that is cut off.
        if fault == "a dead host" || (fault == "a partition" && !is_cluster) {
            for application in &applications {
                let before = application.printed_after("heard ").len();
                let hears = async || match application.printed_after("heard ").len() > before + 5 {
                    true => Ok(()),
                    false => Err("it is deaf"),
                };
                wait::calmly_until(&format!("{} hears after {fault}", application.name), LIMIT, hears)
                    .await
                    .unwrap();
            }
        }
        println!("{mode}: all go on {:?} after {fault}", began.elapsed());
        match fault {
            "a partition" => (1..3).for_each(|step| site.net.unsilence(host, (host + step) % 3).unwrap()),
            "a dead host" => site.net.plug(host).unwrap(),
            _ => signal(Signal::SIGCONT),
        }
    }
    all_ran_once(site, &applications, is_cluster).await;
}

#[test]
fn with_netns_with_node_js_no_write_runs_twice_under_sentinels() {
    on_a_site("setup::resends::with_netns_with_node_js_no_write_runs_twice_under_sentinels", async |site| {
        go_through_switchovers_and_a_kill(site, "sentinel", NODE_JS).await;
    });
}

#[test]
fn with_netns_with_node_js_no_write_runs_twice_in_a_cluster() {
    on_a_site("setup::resends::with_netns_with_node_js_no_write_runs_twice_in_a_cluster", async |site| {
        go_through_switchovers_and_a_kill(site, "cluster", NODE_JS).await;
    });
}

#[test]
fn with_netns_with_python_celery_neither_loses_a_task_nor_stores_one_twice() {
    on_a_site(
        "setup::resends::with_netns_with_python_celery_neither_loses_a_task_nor_stores_one_twice",
        async |site| {
            set_up(site, "sentinel", "10s").await;
            let mut worker = [Running::start(site, CELERY)];
            for when in ["at first", "after a switchover", "after another switchover"] {
                all_go_on(&mut worker, when).await;
                site.healthy().await;
                site.until("switchover --yes", 0, "").await;
            }
            let sent = worker[0].printed_after("sent ");
            let all_have_run = async || {
                let done = worker[0].acknowledged();
                let missing = Vec::from_iter(sent.iter().filter(|task| !done.contains(task)));
                if missing.is_empty() { Ok(()) } else { Err(format!("{missing:?} are missing")) }
            };
            wait::calmly_until("all tasks have run", LIMIT, all_have_run).await.unwrap();
            let unread =
                site.ask_after(&master(site, false).await, &site.login_of_application(), "LLEN unread");
            assert_eq!(unread.unwrap().as_integer(), Some(30));
        },
    );
}

#[test]
#[ignore = "needs Go and Java, which only tests/run --long installs"]
fn with_netns_with_go_and_java_no_write_runs_twice_under_sentinels() {
    on_a_site(
        "setup::resends::with_netns_with_go_and_java_no_write_runs_twice_under_sentinels",
        async |site| {
            go_through_switchovers_and_a_kill(site, "sentinel", GO_AND_JAVA).await;
        },
    );
}

#[test]
#[ignore = "needs Go and Java, which only tests/run --long installs"]
fn with_netns_with_go_and_java_no_write_runs_twice_in_a_cluster() {
    on_a_site("setup::resends::with_netns_with_go_and_java_no_write_runs_twice_in_a_cluster", async |site| {
        go_through_switchovers_and_a_kill(site, "cluster", GO_AND_JAVA).await;
    });
}

#[test]
#[ignore = "needs Go and Java, which only tests/run --long installs"]
fn with_netns_with_go_and_java_a_bad_host_is_left_under_sentinels() {
    on_a_site(
        "setup::resends::with_netns_with_go_and_java_a_bad_host_is_left_under_sentinels",
        async |site| {
            leave_a_bad_host(site, "sentinel").await;
        },
    );
}

#[test]
#[ignore = "needs Go and Java, which only tests/run --long installs"]
fn with_netns_with_go_and_java_a_bad_host_is_left_in_a_cluster() {
    on_a_site("setup::resends::with_netns_with_go_and_java_a_bad_host_is_left_in_a_cluster", async |site| {
        leave_a_bad_host(site, "cluster").await;
    });
}
