//! The archive in SeaweedFS, which runs in a network namespace of the test's own.

use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redoubt_harness::compare::results::Mode;
use redoubt_harness::netns::isolated;
use redoubt_harness::tool::output_of;
use redoubt_harness::wait;
use redoubt_net::tls::authority::Authority;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::deployments::{random_faults, story};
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
        wait::calmly_until("the bucket is made", LIMIT, async || in_the_bucket("POST", "").await)
            .await
            .unwrap();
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

/// Sends a request to the server's file service, in which the bucket is a folder.
async fn in_the_bucket(verb: &str, path: &str) -> std::io::Result<()> {
    let content = if verb == "PUT" { "rot" } else { "" };
    let (mut link, mut reply) = (TcpStream::connect("127.0.0.1:8888").await?, String::new());
    link.write_all(
        format!(
            "{verb} /buckets/bucket/{path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{content}",
            content.len()
        )
        .as_bytes(),
    )
    .await?;
    link.read_to_string(&mut reply).await?;
    if reply.starts_with("HTTP/1.0 20") { Ok(()) } else { Err(std::io::Error::other(reply)) }
}

/// A relay from port 9001 to the server.
#[derive(Default)]
struct Relay {
    /// All that clients have sent.
    heard: String,
    /// The requests with this verb get this status, or without one are held back.
    fault: Option<(&'static str, Option<u16>)>,
}

impl Relay {
    async fn start() -> Arc<Mutex<Relay>> {
        let (listener, relay) =
            (TcpListener::bind("127.0.0.1:9001").await.unwrap(), Arc::<Mutex<Relay>>::default());
        let shared = relay.clone();
        tokio::spawn(async move {
            loop {
                tokio::spawn(Relay::serve(shared.clone(), listener.accept().await.unwrap().0));
            }
        });
        relay
    }

    async fn serve(relay: Arc<Mutex<Relay>>, mut client: TcpStream) -> std::io::Result<()> {
        let mut server = TcpStream::connect("127.0.0.1:9000").await?;
        loop {
            let (mut request, mut reply) = (Vec::with_capacity(1 << 16), Vec::with_capacity(1 << 16));
            let read = tokio::select! {
                read = client.read_buf(&mut request) => read?,
                read = server.read_buf(&mut reply) => read?,
            };
            if read == 0 {
                return Ok(());
            }
            relay.lock().unwrap().heard.push_str(&String::from_utf8_lossy(&request));
            let fault =
                || relay.lock().unwrap().fault.filter(|(verb, _)| request.starts_with(verb.as_bytes()));
            while let Some((_, status)) = fault() {
                if let Some(status) = status {
                    let refusal =
                        format!("HTTP/1.1 {status} No\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
                    client.write_all(refusal.as_bytes()).await?;
                    return client.read_to_end(&mut reply).await.map(drop);
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            server.write_all(&request).await?;
            client.write_all(&reply).await?;
        }
    }
}

/// Uploads cause no listings, a store that is slow or full or refuses the key for a while costs nothing, and old objects go.
async fn single_node() {
    let lines = |endpoint: &str| format!("url s3://bucket/single?endpoint={endpoint}\n{KEYS}");
    let (direct, relay) = (lines("http://127.0.0.1:9000"), Relay::start().await);
    let vault = Vault::new(&direct).await;
    let overheard = lines("http://127.0.0.1:9001");
    vault.configure(&overheard);
    // Nothing listens at the proxy's port.
    let mut archiver = vault.start(vault.command("archive run").env("ALL_PROXY", "http://127.0.0.1:9002"));
    vault.has_begun().await;
    let count = |text: &str| relay.lock().unwrap().heard.matches(text).count();
    let write_until = async |text: &str, least: usize| {
        let write = async || {
            vault.say("INCR ticks").await;
            (count(text) >= least).then_some(()).ok_or("too few")
        };
        wait::calmly_until(text, LIMIT, write).await.unwrap();
    };
    relay.lock().unwrap().heard.clear();
    write_until("PUT /", 4).await;
    assert!(count("list-type") <= 1);

    relay.lock().unwrap().fault = Some(("PUT /", None));
    write_until("PUT /", count("PUT /") + 1).await;
    vault.say("INCR ticks").await;
    relay.lock().unwrap().fault = Some(("PUT /", Some(507)));
    vault.finds(&["archive-failing", "507", "free space"]).await;
    relay.lock().unwrap().fault = Some(("DELETE /", Some(403)));
    vault.configure(&overheard.replace("made-up-key", "made-up-wrong"));
    vault.say("SET key plain-value").await;
    vault.finds(&["archive-failing", "403 SignatureDoesNotMatch"]).await;
    // The right key comes through a new client, which has to take over the writes that wait.
    std::fs::write(vault.path("keys"), KEYS).unwrap();
    vault.configure(&(overheard.replace("made-up-key", "made-up-wrong") + "\ncredentials-file keys"));
    let time_ms = vault.archived("PING").await;
    assert!(!vault.log().contains("The stream has ended"), "{}", vault.log());
    assert_eq!(vault.reaches(time_ms).await["spans"].as_array().unwrap().len(), 1);
    vault.ctl(&format!("restore --yes --no-backup {}", to(time_ms))).await.ends(0, &["Restored 2 keys"]);

    vault.configure(&format!("{overheard}\nkeep 1s\nbase-interval 1s"));
    write_until("DELETE /", 1).await;
    vault.archived("PING").await;
    vault.finds(&["archive-unpruned", "Cannot delete", "prune no"]).await;
    vault.configure(&format!("{overheard}\nkeep 1s\nbase-interval 1s\nprune no"));
    let (deletions, bases) = (|| count("DELETE /"), "PUT /bucket/single/bases/");
    let has_ceased = async || {
        let earlier = deletions();
        write_until(bases, count(bases) + 2).await;
        (deletions() == earlier).then_some(()).ok_or("it still deletes")
    };
    wait::calmly_until("the archiver stops pruning", LIMIT, has_ceased).await.unwrap();
    vault.until("status --json", |run| !run.out.contains("Cannot delete")).await;
    let last_ms = vault.archived("PING").await;
    archiver.kill().await.unwrap();
    relay.lock().unwrap().fault = Some(("PUT /", Some(507)));
    let first_ms = async || vault.reaches(last_ms).await["spans"][0]["from_ms"].as_u64();
    let before = first_ms().await;
    vault.ctl("archive prune --yes").await.ends(0, &["Deleted"]);
    assert!(first_ms().await > before);

    // A new machine has only the URL and the secret, and the keys in its environment.
    std::fs::write(vault.path("bare.conf"), format!("{}secret {}", direct.replace(KEYS, ""), super::SECRET))
        .unwrap();
    let mut list = vault.command("archive list --archive bare.conf");
    list.env("AWS_ACCESS_KEY_ID", "made-up-id").env("AWS_SECRET_ACCESS_KEY", "made-up-key");
    crate::run(list.env_remove("AWS_SESSION_TOKEN").env_remove("REDOUBTCTL_CONFIG"))
        .await
        .ends(0, &["--archive bare.conf --to"]);

    let heard = relay.lock().unwrap().heard.clone();
    let bases = heard.split("PUT /bucket/").filter_map(|rest| Some(rest.split_once('?')?.0));
    for (verb, why) in [("PUT", "is damaged"), ("DELETE", "cannot restore")] {
        for base in bases.clone().filter(|name| name.starts_with("single/bases/")) {
            in_the_bucket(verb, base).await.unwrap();
        }
        vault.ctl(&format!("restore --yes {}", to(last_ms))).await.ends(1, &[why, "Nothing was changed"]);
    }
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

#[test]
#[ignore = "takes minutes"]
fn with_netns_and_seaweedfs_random_faults_leave_true_moments() {
    with_server("archive::s3::with_netns_and_seaweedfs_random_faults_leave_true_moments", async |lines| {
        // The second page of each listing has the archive's own objects.
        for number in 0..1100 {
            in_the_bucket("PUT", &format!("a/b/another-{number}")).await.unwrap();
        }
        let beside = lines.replace("/a/b", "/a/c");
        tokio::join!(random_faults(Mode::Sentinel, lines), random_faults(Mode::Cluster, &beside));
    });
}
