//! A node as a member of a cluster: where it sends clients, how it passes messages on, and what it keeps in `nodes.conf`.

use redoubt_harness::cluster::{Cluster, LIMIT, Shape};
use redoubt_harness::server::Server;
use redoubt_harness::wait;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::{node, scratch};

/// A connection on which replies are read as text, with blanks for the ends of lines.
struct Client(TcpStream);

impl Client {
    async fn of(server: &Server) -> Client {
        Client(TcpStream::connect(server.addr()).await.unwrap())
    }

    /// Sends commands, separated by semicolons, and expects these replies.
    async fn check(&mut self, commands: &str, replies: &str) {
        self.0.write_all(format!("{}\n", commands.replace(';', "\n")).as_bytes()).await.unwrap();
        self.expect(replies).await;
    }

    async fn expect(&mut self, wanted: &str) {
        let mut text = String::new();
        while text.trim_end() != wanted {
            let mut line = Vec::new();
            while !line.ends_with(b"\r\n") {
                line.push(tokio::time::timeout(LIMIT, self.0.read_u8()).await.expect(wanted).unwrap());
            }
            text += &String::from_utf8_lossy(&line).replace("\r\n", " ");
            assert!(wanted.starts_with(text.trim_end()), "wanted {wanted}, got {text}");
        }
    }
}

/// A cluster in which no node times out, however busy the machine is. Of two masters the first has `bar` (slot 5061)
/// and `hello` (866), and the second `foo` (12182).
async fn without_timeouts(masters: usize, replicas_each: usize) -> Cluster {
    let shape = Shape { node_timeout_ms: 60_000, ..Shape::of(&node(), masters, replicas_each) };
    Cluster::start(&shape.line("cluster-ping-interval 100"), scratch()).await.unwrap()
}

#[tokio::test]
async fn commands_and_transactions_are_sent_to_the_owner_of_their_keys() {
    let cluster = without_timeouts(2, 1).await;
    let (first, second) = (cluster.nodes[0].addr(), cluster.nodes[1].addr());
    let cross = "-CROSSSLOT Keys in request don't hash to the same slot";
    let mut master = Client::of(&cluster.nodes[0]).await;
    for (commands, replies) in [
        ("SET bar 1; GET foo", format!("+OK -MOVED 12182 {second}")),
        ("MGET bar hello; SINTERCARD 2 bar hello", format!("{cross} {cross}")),
        (
            "MULTI; GET bar; GET hello; EXEC; EXEC",
            format!("+OK +QUEUED +QUEUED {cross} -ERR EXEC without MULTI"),
        ),
        (
            "MULTI; GET foo; EXEC",
            format!("+OK -MOVED 12182 {second} -EXECABORT Transaction discarded because of previous errors."),
        ),
        ("SELECT 0; SELECT 1", "+OK -ERR SELECT is not allowed in cluster mode".into()),
        ("SORT {bar}list BY w*", "-ERR BY option of SORT denied in Cluster mode.".into()),
        ("REPLICAOF NO ONE", "-ERR REPLICAOF not allowed in cluster mode.".into()),
        ("CLUSTER GETKEYSINSLOT 5061 9; CLUSTER COUNTKEYSINSLOT 16384", "*1 $3 bar -ERR Invalid slot".into()),
        ("CLUSTER SLOT-STATS ORDERBY key-count LIMIT 1", "*1 *2 :5061 *2 $9 key-count :1".into()),
        ("CONFIG SET cluster-slot-stats-enabled yes; GET hello; WAIT 1 0", "+OK $-1 :1".into()),
    ] {
        master.check(commands, &replies).await;
    }
    let busiest = ["CLUSTER", "SLOT-STATS", "ORDERBY", "network-bytes-in", "LIMIT", "1"];
    let stats: Vec<(u16, std::collections::HashMap<String, u64>)> =
        cluster.nodes[0].ask(&busiest).await.unwrap();
    let (slot, costs) = &stats[0];
    assert_eq!((*slot, costs["network-bytes-in"], costs["network-bytes-out"]), (866, 24, 5));

    let mut replica = Client::of(&cluster.nodes[2]).await;
    let moved = format!("-MOVED 5061 {first}");
    replica.check("GET bar; READONLY; GET bar; DEL bar", &format!("{moved} +OK $1 1 {moved}")).await;
    replica.check("READWRITE; GET bar", &format!("+OK {moved}")).await;
}

#[tokio::test]
async fn a_slot_that_moves_takes_its_clients_along() {
    let cluster = without_timeouts(2, 0).await;
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    let (source_id, target_id) = (cluster.id(0).await.unwrap(), cluster.id(1).await.unwrap());
    let (mut from, mut to) = (Client::of(source).await, Client::of(target).await);
    let (mut waiting, mut listening) = (Client::of(source).await, Client::of(source).await);
    waiting.check("PING; BLPOP {bar}list 0", "+PONG").await;
    listening.check("SSUBSCRIBE bar", "*3 $10 ssubscribe $3 bar :1").await;
    to.check(&format!("CLUSTER SETSLOT 5061 IMPORTING {source_id}"), "+OK").await;
    from.check(&format!("SET bar 1; CLUSTER SETSLOT 5061 MIGRATING {target_id}"), "+OK +OK").await;

    from.check("GET bar; GET {bar}2", &format!("$1 1 -ASK 5061 {}", target.addr())).await;
    from.check("MGET bar {bar}2", "-TRYAGAIN Multiple keys request during rehashing of slot").await;
    to.check("ASKING; SET {bar}2 2; GET {bar}2", &format!("+OK +OK -MOVED 5061 {}", source.addr())).await;
    to.check("ASKING; MULTI; INCR {bar}2; EXEC", "+OK +OK +QUEUED *1 :3").await;

    to.check(&format!("CLUSTER SETSLOT 5061 NODE {target_id}; GET {{bar}}2"), "+OK $1 3").await;
    waiting.expect(&format!("-MOVED 5061 {}", target.addr())).await;
    listening.expect("*3 $12 sunsubscribe $3 bar :0").await;
    // The key that was left on the source is deleted by the time the source imports the slot again.
    from.check(&format!("CLUSTER SETSLOT 5061 IMPORTING {target_id}; DBSIZE"), "+OK :0").await;
}

#[tokio::test]
async fn a_message_reaches_every_node_once_and_a_sharded_one_its_shard() {
    let cluster = without_timeouts(2, 1).await;
    let (mut near, mut far) = (Client::of(&cluster.nodes[2]).await, Client::of(&cluster.nodes[3]).await);
    far.check("SSUBSCRIBE bar", &format!("-MOVED 5061 {}", cluster.nodes[0].addr())).await;
    near.check("SSUBSCRIBE bar", "*3 $10 ssubscribe $3 bar :1").await;
    for client in [&mut near, &mut far] {
        client.check("SUBSCRIBE bar", "*3 $9 subscribe $3 bar :1").await;
    }
    let publish = "PUBLISH bar a; SET bar 1; WAIT 1 0; SPUBLISH bar b; PUBLISH bar c";
    Client::of(&cluster.nodes[0]).await.check(publish, ":0 +OK :1 :0 :0").await;
    near.expect("*3 $7 message $3 bar $1 a *3 $8 smessage $3 bar $1 b *3 $7 message $3 bar $1 c").await;
    far.expect("*3 $7 message $3 bar $1 a *3 $7 message $3 bar $1 c").await;
}

#[tokio::test]
async fn roles_change_by_hand_without_a_lost_write_and_survive_a_crash() {
    let mut cluster = without_timeouts(1, 1).await;
    let (mut acknowledged, began) = (0, std::time::Instant::now());
    let write = async {
        while cluster.nodes[0].ask::<u64>(&["INCR", "n"]).await.is_ok() {
            acknowledged += 1;
            assert!(began.elapsed() < LIMIT, "the old master still takes writes");
        }
    };
    tokio::join!(cluster.hand_over(0, 1), write).0.unwrap();
    cluster.settled().await.unwrap();
    assert_eq!(cluster.nodes[1].ask::<u64>(&["INCR", "n"]).await.unwrap(), acknowledged + 1);

    let id = cluster.id(0).await.unwrap();
    Client::of(&cluster.nodes[0]).await.check("CLUSTER SAVECONFIG; CONFIG REWRITE", "+OK +OK").await;
    cluster.nodes[0].kill().unwrap();
    cluster.nodes[0].restart().await.unwrap();
    cluster.nodes[0].follows(&cluster.nodes[1], LIMIT).await.unwrap();
    assert_eq!(cluster.id(0).await.unwrap(), id);
}

#[tokio::test]
async fn a_change_that_cannot_be_saved_is_told_and_saved_later() {
    let cluster = Cluster::unjoined(&Shape::of(&node(), 1, 0), scratch()).await.unwrap();
    let (server, save) = (&cluster.nodes[0], ["CLUSTER", "SAVECONFIG"]);
    server.ask::<()>(&save).await.unwrap();
    let file = server.dir().join("nodes.conf");
    // No file can replace a folder. The node may write its file again between the two steps.
    let block = async || std::fs::remove_file(&file).and_then(|()| std::fs::create_dir(&file));
    wait::until("a folder is in the way", LIMIT, block).await.unwrap();
    let error = server.ask::<()>(&["CLUSTER", "ADDSLOTS", "5061"]).await.unwrap_err().to_string();
    assert!(
        error.contains("error saving the cluster node config") && error.contains("nodes.conf"),
        "{error}"
    );
    Client::of(server).await.check("SET bar 1", "-CLUSTERDOWN Hash slot not served").await;
    std::fs::remove_dir(&file).unwrap();
    server.ask::<()>(&save).await.unwrap();
    assert!(std::fs::read_to_string(&file).unwrap().contains("connected 5061\n"));
}
