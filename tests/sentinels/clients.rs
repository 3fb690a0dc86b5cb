//! Sentinel-aware clients that nobody here wrote: each follows several failovers under load without
//! being restarted, and has at the end every write that was acknowledged to it.
//!
//! The tests named `…_twenty_failovers` take minutes and run on demand:
//! `cargo test -p redoubt-tests --test sentinels -- --ignored`.

use std::time::{Duration, Instant};

use redoubt_harness::binaries::Binaries;
use redoubt_harness::client::{self, Role};
use redoubt_harness::deployment::{Deployment, MASTER_NAME, Shape};
use redoubt_harness::scratch::Scratch;
use redoubt_harness::wait;

use crate::writers::{Outcome, Script, Task, Writer};

const LIMIT: Duration = Duration::from_secs(40);
/// How many failovers the usual tests ask for.
const FEW: usize = 3;
const MANY: usize = 20;
/// How many writes a master takes before it fails.
const STEADY: u64 = 200;

async fn follows<W: Writer>(failovers: usize, start: impl AsyncFnOnce(&Deployment) -> W) {
    let shape = Shape { down_after_ms: 1_000, ..Shape::usual(Binaries::locate(None, None).unwrap()) };
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut deployment = Deployment::start(&shape, scratch).await.unwrap();
    for sentinel in &deployment.sentinels {
        // A returning master is corrected after four hello periods and the next INFO, so shorten both.
        let hastened = ["SENTINEL", "DEBUG", "publish-period", "250", "info-period", "1000"];
        assert_eq!(sentinel.ask::<String>(&hastened).await.unwrap(), "OK");
    }
    let writer = start(&deployment).await;
    for round in 0..failovers {
        let old = deployment.settled(LIMIT).await.unwrap();
        writes_arrive(&deployment, None, STEADY).await;
        let kills = round % 2 == 0;
        if kills { deployment.nodes[old].kill() } else { deployment.nodes[old].freeze() }.unwrap();
        writes_arrive(&deployment, Some(old), 1).await;
        if kills { deployment.nodes[old].restart().await } else { deployment.nodes[old].thaw() }.unwrap();
    }
    fail_over_before_a_long_synchronisation(&mut deployment).await;
    let outcome = writer.stop().await;
    let Outcome { acknowledged, missing, errors } = outcome;
    println!(
        "{failovers} failovers: {acknowledged} writes acknowledged, {missing} of them missing, {errors} failed"
    );
    assert_eq!(missing, 0, "acknowledged writes are gone");
    assert!(acknowledged > STEADY * failovers as u64, "it wrote between the failovers");
}

/// The client finds the new master while the other replica still needs ten seconds or more for its dataset.
async fn fail_over_before_a_long_synchronisation(deployment: &mut Deployment) {
    let old = deployment.settled(LIMIT).await.unwrap();
    let behind = (old + 1) % deployment.nodes.len();
    let keys: u64 = deployment.nodes[old].ask(&["DBSIZE"]).await.unwrap();
    for node in &deployment.nodes {
        let () = node
            .ask(&["CONFIG", "SET", "rdb-key-save-delay", &(10_000_000 / keys).to_string()])
            .await
            .unwrap();
    }
    // A read-only replica would refuse the write below when it is queued.
    let () = deployment.nodes[behind].ask(&["CONFIG", "SET", "replica-read-only", "no"]).await.unwrap();
    // A write of its own keeps the lagging replica from continuing any master's history, so it needs a full sync.
    let mut astray = redis::pipe();
    astray.atomic().cmd("CONFIG").arg(&["SET", "replica-priority", "0"]);
    astray.cmd("REPLICAOF").arg(&["NO", "ONE"]).set("own", 1);
    astray.cmd("REPLICAOF").arg("127.0.0.1").arg(deployment.nodes[old].port());
    let mut connection = client::connect(deployment.nodes[behind].addr(), LIMIT).await.unwrap();
    astray.exec_async(&mut connection).await.unwrap();
    writes_arrive(deployment, None, STEADY).await;

    deployment.nodes[old].kill().unwrap();
    let killed = Instant::now();
    writes_arrive(deployment, Some(old), 1).await;
    println!(
        "beside a long synchronisation: writes again {} ms after the kill",
        killed.elapsed().as_millis()
    );
    let role = deployment.nodes[behind].role().await.unwrap();
    assert!(matches!(role, Role::Replica { link_up: false, .. }), "the client waited for {role:?}");
}

/// Waits until some master other than the node `except` has taken `count` of the client's writes.
async fn writes_arrive(deployment: &Deployment, except: Option<usize>, count: u64) {
    let what = match except {
        Some(old) => format!("the client writes to another master than {}", deployment.nodes[old].name()),
        None => "the client writes".into(),
    };
    let mut first = None;
    wait::until(&what, LIMIT, async || {
        for (index, node) in deployment.nodes.iter().enumerate().filter(|(index, _)| Some(*index) != except) {
            if matches!(node.role().await, Ok(Role::Master { .. })) {
                let now = node.ask::<Option<u64>>(&["GET", "progress"]).await.map_err(|e| e.to_string())?;
                let now = now.unwrap_or(0);
                match first {
                    Some((same, then)) if same == index && now >= then + count => return Ok(()),
                    Some((same, _)) if same == index => {}
                    _ => first = Some((index, now)),
                }
                return Err(format!("{} has {now}", node.name()));
            }
        }
        Err("there is no such master".to_string())
    })
    .await
    .unwrap();
}

mod with_python {
    use super::*;

    async fn redis_package(failovers: usize) {
        follows(failovers, async |deployment: &Deployment| {
            Script::python(MASTER_NAME, &deployment.sentinels)
        })
        .await;
    }

    #[tokio::test]
    async fn the_redis_package_follows_failovers() {
        redis_package(FEW).await;
    }

    #[tokio::test]
    #[ignore = "takes minutes"]
    async fn the_redis_package_follows_twenty_failovers() {
        redis_package(MANY).await;
    }
}

mod with_node_js {
    use super::*;

    async fn ioredis(failovers: usize) {
        follows(failovers, async |deployment: &Deployment| {
            Script::node_js(MASTER_NAME, &deployment.sentinels)
        })
        .await;
    }

    #[tokio::test]
    async fn ioredis_follows_failovers() {
        ioredis(FEW).await;
    }

    #[tokio::test]
    #[ignore = "takes minutes"]
    async fn ioredis_follows_twenty_failovers() {
        ioredis(MANY).await;
    }
}

mod with_rust {
    use redis::sentinel::{SentinelClient, SentinelServerType};
    use redis::{AsyncConnectionConfig, RedisResult};
    use tokio::sync::watch;

    use super::*;

    async fn connect(client: &mut SentinelClient) -> RedisResult<redis::aio::MultiplexedConnection> {
        let limit = Some(Duration::from_millis(500));
        let config = AsyncConnectionConfig::new().set_connection_timeout(limit).set_response_timeout(limit);
        client.get_async_connection_with_config(&config).await
    }

    async fn write(mut client: SentinelClient, stop: watch::Receiver<bool>) -> Outcome {
        let (mut acknowledged, mut errors, mut number) = (Vec::new(), 0, 0_u64);
        let mut connection = None;
        while !*stop.borrow() {
            // A number is never used twice: a failed write may still have been executed.
            number += 1;
            let attempt = async {
                let connection = match &mut connection {
                    Some(connection) => connection,
                    none => none.insert(connect(&mut client).await?),
                };
                let () = redis::cmd("SET")
                    .arg(format!("write:{number}"))
                    .arg(number)
                    .query_async(connection)
                    .await?;
                let () = redis::cmd("SET").arg("progress").arg(number).query_async(connection).await?;
                RedisResult::Ok(())
            };
            if attempt.await.is_ok() {
                acknowledged.push(number);
                tokio::time::sleep(Duration::from_millis(1)).await;
            } else {
                errors += 1;
                connection = None;
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
        let mut connection = connect(&mut client).await.unwrap();
        let mut missing = 0;
        for batch in acknowledged.chunks(500) {
            let keys: Vec<String> = batch.iter().map(|n| format!("write:{n}")).collect();
            let found: Vec<Option<u64>> =
                redis::cmd("MGET").arg(keys).query_async(&mut connection).await.unwrap();
            missing += batch.iter().zip(found).filter(|(n, value)| *value != Some(**n)).count() as u64;
        }
        Outcome { acknowledged: acknowledged.len() as u64, missing, errors }
    }

    async fn redis_crate(failovers: usize) {
        follows(failovers, async |deployment: &Deployment| {
            let sentinels = deployment.sentinel_addrs().iter().map(|a| format!("redis://{a}/")).collect();
            let client =
                SentinelClient::build(sentinels, MASTER_NAME.into(), None, SentinelServerType::Master)
                    .unwrap();
            Task::start(|stop| write(client, stop))
        })
        .await;
    }

    #[tokio::test]
    async fn the_redis_crate_follows_failovers() {
        redis_crate(FEW).await;
    }

    #[tokio::test]
    #[ignore = "takes minutes"]
    async fn the_redis_crate_follows_twenty_failovers() {
        redis_crate(MANY).await;
    }
}
