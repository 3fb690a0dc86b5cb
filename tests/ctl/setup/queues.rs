//! BullMQ, Celery and RQ with the files of `init`, through a stall, a switchover and a kill.
//!
//! Each application prints `sent N` when the job with that number is acknowledged, and `ok N` when it has run.

use std::fs;

use nix::sys::signal::Signal;
use redoubt_harness::wait;

use super::libraries::{Application, Running, all_go_on, host_of, master, set_up};
use super::{LIMIT, Site, on_a_site};

/// Its locks are short, so that the test need not wait a minute for a job whose worker never heard of it.
const BULLMQ: Application = (
    "jobs_bullmq.js",
    "const { Queue, Worker } = require('bullmq'), { options } = require('./bullmq.js');
const patience = { lockDuration: 2000, stalledInterval: 1000, maxStalledCount: 100 };
new Worker('k', async (job) => console.log('ok', job.data), { ...options(), ...patience }).on('error', console.log);
const queue = new Queue('k', options()).on('error', console.log);
count((n) => queue.add('job', n), 'sent');",
);

/// A script of Celery with the task `echo` and the function `produce`, which sends it again and again. `$rest` follows.
macro_rules! with_celery {
    ($pause_secs:literal, $rest:literal) => {
        concat!(
            "import celery, itertools, os, threading, time
app = celery.Celery(config_source='celery_config')
@app.task(name='echo', ignore_result=True)
def echo(n): os.write(1, b'ok %d\\n' % n)
def produce():
    for n in itertools.count(1):
        try: echo.delay(n); os.write(1, b'sent %d\\n' % n)
        except Exception as error: os.write(1, b'%a\\n' % error)
        time.sleep(",
            $pause_secs,
            ")\n",
            $rest
        )
    };
}
pub(super) use with_celery;

/// The worker hands an unacknowledged message out again after seconds, not after an hour.
const CELERY: Application = (
    "jobs_celery.py",
    with_celery!(
        0.2,
        "app.conf.broker_transport_options['visibility_timeout'] = 2
threading.Thread(target=produce, daemon=True).start()
app.worker_main('worker --pool solo --without-mingle --without-gossip'.split())"
    ),
);

/// The loop around the worker stands for the supervisor that RQ needs.
const RQ: Application = (
    "jobs_rq.py",
    "import itertools, os, threading, time, redis_py, rq
def produce():
    queue = rq.Queue(connection=redis_py.connect())
    for n in itertools.count(1):
        try:
            if len(queue) < 3: queue.enqueue(os.write, 1, b'ok %d\\n' % n, job_id=f'n{n}'); os.write(1, b'sent %d\\n' % n)
        except Exception as error: os.write(1, b'%a\\n' % error)
        time.sleep(0.05)
threading.Thread(target=produce, daemon=True).start()
while True:
    try: rq.SimpleWorker(['default'], connection=redis_py.connect(socket_timeout=None)).work(logging_level='ERROR')
    except Exception as error: os.write(1, b'%a\\n' % error)
    time.sleep(0.2)",
);

/// The jobs that were acknowledged so far, and have neither run nor been left where their library keeps a job in progress.
async fn missing(site: &Site, application: &Running, sent: &[String], is_cluster: bool) -> Vec<String> {
    let done = application.acknowledged();
    let mut missing = Vec::from_iter(sent.iter().filter(|job| !done.contains(job)).cloned());
    let master = master(site, is_cluster).await;
    if application.name == RQ.0 {
        let left = site.answer(&master, "LRANGE rq:queue:default:intermediate 0 -1").await;
        let mut lost = Vec::new();
        for job in missing {
            let status = site.answer(&master, &format!("HGET rq:job:n{job} status")).await;
            let is_left = left.split(' ').any(|id| id == format!("n{job}"));
            lost.extend((!is_left && !matches!(&*status, "started" | "failed")).then_some(job));
        }
        missing = lost;
    } else if application.name == CELERY.0 {
        let unacknowledged = site.answer(&master, "HVALS unacked").await;
        missing.retain(|job| !unacknowledged.contains(&format!("\"argsrepr\": \"({job},)\"")));
    }
    missing
}

async fn no_job_is_lost(site: &Site, applications: &mut [Running], is_cluster: bool, when: &str) {
    all_go_on(applications, when).await;
    for application in applications {
        let sent = application.printed_after("sent ");
        let is_complete = async || match missing(site, application, &sent, is_cluster).await {
            missing if missing.is_empty() => Ok(()),
            missing => {
                Err(format!("{missing:?} are missing:\n{}", fs::read_to_string(&application.log).unwrap()))
            }
        };
        wait::calmly_until(&format!("{} has all jobs {when}", application.name), LIMIT, is_complete)
            .await
            .unwrap();
    }
}

fn signal_hosts(site: &Site, hosts: &[usize], signal: Signal) {
    let programs = hosts.iter().flat_map(|host| site.programs[host].values());
    programs.for_each(|program| program.signal(signal).unwrap());
}

async fn go_through_faults(site: &mut Site, mode: &str, applications: &[Application]) {
    let is_cluster = mode == "cluster";
    set_up(site, mode, "10s").await;
    let mut applications = Vec::from_iter(applications.iter().map(|each| Running::start(site, *each)));
    all_go_on(&mut applications, "at first").await;

    let first = master(site, is_cluster).await;
    let others = Vec::from_iter((0..3).filter(|host| *host != host_of(site, &first)));
    signal_hosts(site, &others, Signal::SIGSTOP);
    let is_stalled = async || match site.ask(&first, "INFO replication") {
        Ok(info) if info.contains("insync_state:stalled") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::calmly_until("the master has lost its set", LIMIT, is_stalled).await.unwrap();
    signal_hosts(site, &others, Signal::SIGCONT);
    no_job_is_lost(site, &mut applications, is_cluster, "after a stall").await;

    site.healthy().await;
    site.until(&format!("switchover --from {} --yes", master(site, is_cluster).await), 0, "").await;
    no_job_is_lost(site, &mut applications, is_cluster, "after a switchover").await;

    site.healthy().await;
    let host = host_of(site, &master(site, is_cluster).await);
    signal_hosts(site, &[host], Signal::SIGKILL);
    no_job_is_lost(site, &mut applications, is_cluster, "after a kill").await;
}

#[test]
fn with_netns_with_python_with_node_js_jobs_outlive_faults_under_sentinels() {
    on_a_site(
        "setup::queues::with_netns_with_python_with_node_js_jobs_outlive_faults_under_sentinels",
        async |site| go_through_faults(site, "sentinel", &[BULLMQ, CELERY, RQ]).await,
    );
}

#[test]
fn with_netns_with_node_js_jobs_outlive_faults_in_a_cluster() {
    on_a_site("setup::queues::with_netns_with_node_js_jobs_outlive_faults_in_a_cluster", async |site| {
        go_through_faults(site, "cluster", &[BULLMQ]).await;
    });
}

#[test]
fn with_netns_with_python_a_worker_of_celery_leaves_a_dead_host() {
    on_a_site("setup::queues::with_netns_with_python_a_worker_of_celery_leaves_a_dead_host", async |site| {
        set_up(site, "sentinel", "3s").await;
        let mut applications = [Running::start(site, CELERY)];
        all_go_on(&mut applications, "at first").await;
        site.healthy().await;
        site.net.unplug(host_of(site, &master(site, false).await)).unwrap();
        no_job_is_lost(site, &mut applications, false, "without the master's host").await;
    });
}
