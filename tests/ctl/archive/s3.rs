//! The archive in SeaweedFS, which runs in a network namespace of the test's own.

use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};

use redoubt_lab::compare::results::Mode;
use redoubt_lab::netns::isolated;
use redoubt_lab::tool::output_of;
use redoubt_lab::wait;
use redoubt_net::tls::authority::Authority;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::deployments::story;
use super::{LIMIT, Vault, to};
use crate::scratch;

const KEYS: &str = "aws_access_key_id made-up-id\naws_secret_access_key made-up-key";
/// The server has sockets in /tmp, so it gets its own.
const SERVER: &str = "exec 3<\"$0\" && mount -t tmpfs none /tmp && exec /proc/self/fd/3 server -dir=/tmp -ip=127.0.0.1 \
    -master.telemetry=false -master.peers=none -volume.max=50 -master.volumeSizeLimitMB=64 -s3 -s3.port=9000 \
    -s3.port.https=9443 -s3.cert.file=s3.crt -s3.key.file=s3.key";

/// Runs a test beside a server with one bucket. `body` gets the settings of an archive there, over TLS.
fn with_server(test: &str, body: impl AsyncFnOnce(&str)) {
    let run = async {
        output_of(Command::new("ip").args(["link", "set", "lo", "up"]), "").unwrap();
        let (scratch, authority) = (scratch(), Authority::new("store").unwrap());
        let (folder, issued) = (scratch.path(), authority.issue("s3", &["127.0.0.1"]).unwrap());
        for (name, text) in
            [("s3.crt", issued.certificate), ("s3.key", issued.key), ("ca.crt", authority.certificate())]
        {
            std::fs::write(folder.join(name), text).unwrap();
        }
        let weed = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("seaweedfs/bin/weed");
        let (mut server, log) =
            (tokio::process::Command::new("unshare"), std::fs::File::create(folder.join("log")).unwrap());
        server.args(["--mount", "sh", "-c", SERVER]).arg(weed).current_dir(folder).kill_on_drop(true);
        server.env("AWS_ACCESS_KEY_ID", "made-up-id").env("AWS_SECRET_ACCESS_KEY", "made-up-key");
        let _server = server.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        wait::calmly_until("the bucket is made", LIMIT, async || make_bucket().await).await.unwrap();
        body(&format!(
            "url s3://bucket/a/b?endpoint=https://127.0.0.1:9443\ncacert \"{}/ca.crt\"\n{KEYS}",
            folder.display()
        ))
        .await;
    };
    isolated(test, || {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(run)
    });
}

/// A bucket is a folder of the server's file service.
async fn make_bucket() -> std::io::Result<()> {
    let (mut link, mut reply) = (TcpStream::connect("127.0.0.1:8888").await?, String::new());
    link.write_all(b"POST /buckets/bucket/ HTTP/1.0\r\nContent-Length: 0\r\n\r\n").await?;
    link.read_to_string(&mut reply).await?;
    if reply.contains(" 201 ") { Ok(()) } else { Err(std::io::Error::other(reply)) }
}

/// Passes port 9001 on to the server, and returns all that clients have sent.
async fn overhear() -> Arc<Mutex<String>> {
    let (listener, heard) =
        (TcpListener::bind("127.0.0.1:9001").await.unwrap(), Arc::<Mutex<String>>::default());
    let shared = heard.clone();
    tokio::spawn(async move {
        loop {
            let (mut from_client, mut to_client) = listener.accept().await.unwrap().0.into_split();
            let (mut from_server, mut to_server) =
                TcpStream::connect("127.0.0.1:9000").await.unwrap().into_split();
            let (heard, mut buffer) = (shared.clone(), vec![0; 1 << 16]);
            tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });
            tokio::spawn(async move {
                while let Ok(len @ 1..) = from_client.read(&mut buffer).await {
                    heard.lock().unwrap().push_str(&String::from_utf8_lossy(&buffer[..len]));
                    drop(to_server.write_all(&buffer[..len]).await);
                }
            });
        }
    });
    heard
}

/// Uploads cause no listings, a key that is refused for a while costs nothing, and old objects are deleted.
async fn single_node() {
    let lines = |endpoint: &str| format!("url s3://bucket/single?endpoint={endpoint}\n{KEYS}");
    let (direct, heard) = (lines("http://127.0.0.1:9000"), overhear().await);
    let vault = Vault::new(&direct).await;
    let overheard = lines("http://127.0.0.1:9001");
    vault.configure(&overheard);
    // Nothing listens at the proxy's port.
    let _archiver = vault.start(vault.command("archive run").env("ALL_PROXY", "http://127.0.0.1:9002"));
    vault.has_begun().await;
    let count = |text: &str| heard.lock().unwrap().matches(text).count();
    let write_until = async |text: &str, least: usize| {
        let write = async || {
            vault.say("INCR ticks").await;
            (count(text) >= least).then_some(()).ok_or("too few")
        };
        wait::calmly_until(text, LIMIT, write).await.unwrap();
    };
    heard.lock().unwrap().clear();
    write_until("PUT /", 4).await;
    assert!(count("list-type") <= 1);

    vault.configure(&overheard.replace("made-up-key", "made-up-wrong"));
    vault.say("SET key plain-value").await;
    vault.finds(&["archive-failing", "403 SignatureDoesNotMatch"]).await;
    vault.configure(&overheard);
    let time_ms = vault.archived("PING").await;
    assert_eq!(vault.reaches(time_ms).await["spans"].as_array().unwrap().len(), 1);
    vault.ctl(&format!("restore --yes --no-backup {}", to(time_ms))).await.ends(0, &["Restored 2 keys"]);

    vault.configure(&format!("{overheard}\nkeep 1s\nbase-interval 1s"));
    write_until("DELETE /", 2).await;
    vault
        .until("archive list --json", |run| run.json()["spans"][0]["from_ms"].as_u64() > Some(time_ms))
        .await;
    assert_eq!(count("plain-value") + count("made-up-key"), 0);
    vault.hides(&["made-up", "X-Amz"]);
    vault.configure(&lines("https://127.0.0.1:9443"));
    vault.ctl("archive list").await.ends(1, &["certificate", "`cacert`"]);
}

#[test]
fn with_netns_and_seaweedfs_a_cluster_and_a_single_node_are_archived() {
    with_server(
        "archive::s3::with_netns_and_seaweedfs_a_cluster_and_a_single_node_are_archived",
        async |lines| {
            tokio::join!(story(Mode::Cluster, lines), single_node());
        },
    );
}

#[test]
#[ignore = "each mode and each store has a test that always runs"]
fn with_netns_and_seaweedfs_sentinels_are_archived() {
    with_server("archive::s3::with_netns_and_seaweedfs_sentinels_are_archived", async |lines| {
        story(Mode::Sentinel, lines).await
    });
}
