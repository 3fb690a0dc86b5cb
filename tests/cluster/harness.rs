//! The lab's own cluster, on which the other modules rely.

use redoubt_harness::cluster::key_in;

#[tokio::test]
async fn a_cluster_forms_fails_over_and_settles_again() {
    let mut cluster = crate::cluster(3, 1).await;
    let key = key_in(0);
    let () = cluster.nodes[0].ask(&["SET", &key, "kept"]).await.unwrap();
    assert_eq!(cluster.synced_replicas(0).await.unwrap(), [3]);
    cluster.nodes[0].kill().unwrap();
    assert_eq!(cluster.owner(0).await.unwrap(), 3);
    cluster.nodes[0].revive().await.unwrap();
    cluster.settled().await.unwrap();
    assert_eq!(cluster.synced_replicas(3).await.unwrap(), [0]);
    assert_eq!(cluster.nodes[3].ask::<String>(&["GET", &key]).await.unwrap(), "kept");
}
