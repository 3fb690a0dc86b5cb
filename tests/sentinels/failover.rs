//! Failover under load, as clients live through it: no acknowledged write is lost, there
//! is one failover, and the old master comes back as a replica.

use std::time::Duration;

use redoubt_harness::binaries::{Binaries, is_ours};
use redoubt_harness::compare::passes::Pass;
use redoubt_harness::deployment::{Deployment, MASTER_NAME, Shape};
use redoubt_harness::fault::Fault;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::traffic::Pace;

const WRITERS: usize = 8;

fn shape(binaries: Binaries) -> Shape {
    Shape { down_after_ms: 1_500, ..Shape::usual(binaries) }
}

async fn fail_over(binaries: Binaries, fault: Fault) -> Pass {
    fail_over_with(shape(binaries), fault).await
}

async fn fail_over_with(shape: Shape, fault: Fault) -> Pass {
    // Redis may acknowledge a write before sending it to its replicas, so a kill in between loses the write.
    let may_lose = fault != Fault::Coordinated && !is_ours(&shape.binaries.node);
    let allowed_loss = if may_lose { WRITERS } else { 0 };
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let deployment = Deployment::start(&shape, scratch).await.unwrap();
    let pace = Pace { writers: WRITERS, interval: Duration::from_millis(1) };
    let (_deployment, figures) = deployment.round(fault, pace).await.unwrap();
    assert!(figures.lost <= allowed_loss, "acknowledged writes are gone: {figures:?}");
    let down_is_told = figures.sdown_ms.is_some() == (fault != Fault::Coordinated);
    assert!(down_is_told && figures.switch_ms.is_some(), "events are missing or too many: {figures:?}");
    assert_eq!(figures.spurious, 0, "{figures:?}");
    figures
}

fn ours() -> Binaries {
    Binaries::locate(None, None).unwrap()
}

#[tokio::test]
async fn a_killed_master_is_replaced_and_nothing_acknowledged_is_lost() {
    fail_over(ours(), Fault::Sigkill).await;
}

#[tokio::test]
async fn a_hanging_master_is_replaced_and_nothing_acknowledged_is_lost() {
    let figures = fail_over(ours(), Fault::Sigstop).await;
    // Down-after counts from the master's last reply, so a master that just hung cannot be down any earlier.
    assert!(figures.outage_ms > 500.0, "{figures:?}");
}

#[tokio::test]
async fn a_killed_master_is_replaced_early_where_refusal_counts() {
    // Only `down-on-refused` can trigger the failover: the round would give up long before `down-after-milliseconds`.
    let shape = Shape { down_after_ms: 600_000, down_on_refused_ms: Some(100), ..Shape::usual(ours()) };
    fail_over_with(shape, Fault::Sigkill).await;
}

#[tokio::test]
async fn a_coordinated_failover_loses_nothing() {
    fail_over(ours(), Fault::Coordinated).await;
}

#[tokio::test]
async fn sentinels_remember_the_new_master_over_their_own_restart() {
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut deployment = Deployment::start(&shape(ours()), scratch).await.unwrap();
    let () = deployment.sentinels[0].ask(&["SENTINEL", "FAILOVER", MASTER_NAME]).await.unwrap();
    let what = "the Sentinels name another master than the first";
    redoubt_harness::wait::until(what, Duration::from_secs(30), async || {
        match deployment.settled(Duration::from_secs(5)).await {
            Ok(0) => Err("still the first".to_string()),
            Ok(_) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    })
    .await
    .unwrap();
    let new = deployment.settled(Duration::from_secs(30)).await.unwrap();
    for sentinel in &mut deployment.sentinels {
        sentinel.kill().unwrap();
    }
    for sentinel in &mut deployment.sentinels {
        sentinel.restart().await.unwrap();
    }
    assert_eq!(deployment.settled(Duration::from_secs(30)).await.unwrap(), new);
}

mod with_redis_server {
    use super::*;

    #[tokio::test]
    async fn redis_sentinel_fails_our_nodes_over() {
        let binaries = Binaries { sentinel: Binaries::redis().unwrap().sentinel, ..ours() };
        fail_over(binaries, Fault::Sigkill).await;
    }

    #[tokio::test]
    async fn our_sentinels_fail_redis_nodes_over() {
        let binaries = Binaries { node: Binaries::redis().unwrap().node, ..ours() };
        fail_over(binaries, Fault::Sigkill).await;
    }

    #[tokio::test]
    async fn our_sentinels_hand_redis_nodes_over_without_losing_a_write() {
        let binaries = Binaries { node: Binaries::redis().unwrap().node, ..ours() };
        fail_over(binaries, Fault::Coordinated).await;
    }
}
