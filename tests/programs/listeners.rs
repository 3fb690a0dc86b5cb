//! A running node's listeners and certificates, and who gets in when it is full.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::ports::PortLease;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Server, ServerSpec};
use redoubt_net::blocking::Connection;
use redoubt_net::tls::authority::Authority;
use redoubt_net::tls::{Certificates, Purpose, Settings};
use redoubt_net::values::Limits;
use redoubt_wire::resp::value::Value;

const LIMIT: Duration = Duration::from_secs(30);

async fn node(scratch: &Scratch, name: &str, lines: &[&str]) -> Server {
    let program = Binaries::locate(None, None).unwrap().node;
    let spec = ServerSpec::with_file(name, &program, lines).line("repl-diskless-sync-delay 0");
    spec.start(scratch).await.unwrap()
}

fn scratch() -> Scratch {
    Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

struct Client(Connection);

impl Client {
    fn open(address: SocketAddr, tls: Option<&Settings>) -> std::io::Result<Client> {
        let certificates = tls.map(|settings| Certificates::load(settings, Purpose::Client).unwrap());
        Connection::open([address], LIMIT, Limits::default(), certificates.as_ref()).map(Client)
    }

    /// The text of the reply, or of the error that ended the connection.
    fn ask(&mut self, line: &str) -> String {
        let _ = self.0.send(&line.split(' ').collect::<Vec<_>>());
        match self.0.receive() {
            Ok(Value::Simple(text) | Value::Error(text) | Value::Bulk(text)) => {
                String::from_utf8(text).unwrap()
            }
            Ok(other) => format!("{other:?}"),
            Err(error) => error.to_string(),
        }
    }

    fn serial(&self) -> String {
        self.0.stream().peer_certificate().unwrap().serial
    }
}

fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let end = std::time::Instant::now() + LIMIT;
    while !holds() {
        assert!(std::time::Instant::now() < end, "never: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Makes the node's port accept both plain and TLS connections, with a certificate in `folder`.
fn add_tls(node: &Server, authority: &Authority, folder: &Path) -> Client {
    authority.equip(folder, "node", &[]).unwrap();
    let (folder, port) = (folder.display(), node.port());
    let mut admin = Client::open(node.addr(), None).unwrap();
    let files = format!(
        "tls-cert-file {folder}/node.crt tls-key-file {folder}/node.key tls-ca-cert-file {folder}/ca.crt"
    );
    assert_eq!(admin.ask(&format!("CONFIG SET {files} tls-port {port}")), "OK");
    admin
}

#[tokio::test]
async fn a_listener_moves_and_one_that_cannot_stays() {
    let scratch = scratch();
    let (node, other) = (node(&scratch, "node", &[]).await, node(&scratch, "other", &[]).await);
    let mut admin = Client::open(node.addr(), None).unwrap();
    let refused = admin.ask(&format!("CONFIG SET timeout 99 port {}", other.port()));
    assert!(
        refused.contains("Unable to listen on this port") && refused.contains("Another process"),
        "{refused}"
    );
    let refused = admin.ask(&format!("CONFIG SET port 0 tls-port {}", node.port()));
    assert!(refused.contains("Unable to update TLS configuration. tls-cert-file"), "{refused}");
    assert_eq!(node.ask::<Vec<String>>(&["CONFIG", "GET", "timeout"]).await.unwrap()[1], "0");
    assert_eq!(admin.ask("CONFIG SET bind 127.0.0.2"), "OK");
    assert!(Client::open(node.addr(), None).is_err());
    let mut moved = Client::open(([127, 0, 0, 2], node.port()).into(), None).unwrap();
    assert!(moved.ask("INFO server").contains("listener0:name=tcp,bind=127.0.0.2,"));
}

#[tokio::test]
async fn a_handshake_on_a_plain_port_ends_at_once_and_both_sides_say_why() {
    let scratch = scratch();
    let node = node(&scratch, "node", &[]).await;
    let settings = Authority::new("ca").unwrap().equip(node.dir(), "client", &[]).unwrap();
    let error = Client::open(node.addr(), Some(&settings)).map(drop).unwrap_err().to_string();
    assert!(error.contains("closed the connection during the TLS handshake"), "{error}");
    until("it is logged", || node.log().contains("it speaks TLS, and this port does not"));
}

#[tokio::test]
async fn a_cluster_node_that_has_yet_to_take_tls_keeps_its_plain_port_in_the_others_view() {
    let (scratch, authority) = (scratch(), Authority::new("ca").unwrap());
    let mut nodes = Vec::new();
    for name in ["ahead", "behind"] {
        let bus = PortLease::take().unwrap();
        let lines =
            ["cluster-enabled yes", "cluster-node-timeout 1000", &format!("cluster-port {}", bus.port())];
        nodes.push((node(&scratch, name, &lines).await, bus));
    }
    let [(ahead, _), (behind, bus)] = &nodes[..] else { unreachable!() };
    let bus = bus.port();
    let mut admin = add_tls(ahead, &authority, ahead.dir());
    assert_eq!(admin.ask(&format!("CLUSTER MEET 127.0.0.1 {} {bus}", behind.port())), "OK");
    let known = format!("127.0.0.1:{}@{bus} master", behind.port());
    until("they have met", || admin.ask("CLUSTER NODES").contains(&known));
    assert_eq!(admin.ask("CONFIG SET tls-cluster yes"), "OK");
    let mut pings =
        || admin.ask("CLUSTER INFO").lines().find(|line| line.contains("ping_received")).map(str::to_owned);
    let before = pings();
    until("a plain ping has come", || pings() != before);
    assert!(admin.ask("CLUSTER NODES").contains(&known));
}

#[tokio::test]
async fn a_certificate_names_its_user() {
    let (scratch, authority) = (scratch(), Authority::new("ca").unwrap());
    let lines = ["tls-auth-clients-user CN", "user app on +acl", "user former off +acl"];
    let node = node(&scratch, "node", &lines).await;
    let mut admin = add_tls(&node, &authority, node.dir());
    for (name, user) in [("app", "app"), ("former", "default"), ("unknown", "default")] {
        let settings = authority.equip(node.dir(), name, &[]).unwrap();
        assert_eq!(Client::open(node.addr(), Some(&settings)).unwrap().ask("ACL WHOAMI"), user);
    }
    assert!(admin.ask("INFO stats").contains("acl_access_denied_tls_cert:2\r\n"));
}

#[tokio::test]
async fn a_renewed_certificate_is_served_and_a_bad_one_is_not() {
    let (scratch, authority) = (scratch(), Authority::new("ca").unwrap());
    let node = node(&scratch, "node", &[]).await;
    let mut admin = add_tls(&node, &authority, node.dir());
    let settings = authority.equip(node.dir(), "client", &[]).unwrap();
    let connect = || Client::open(node.addr(), Some(&settings)).unwrap();
    let mut first = connect();
    std::fs::write(node.dir().join("node.crt"), "half a file").unwrap();
    until("the bad file is logged", || node.log().contains("node.crt has no line"));
    assert!(admin.ask("CONFIG SET tls-cert-file node.crt").contains("node.crt has no line"));
    assert!(admin.ask("INFO tls").contains("tls_last_reload_status:err"));
    assert_eq!(connect().serial(), first.serial());
    authority.issue("node", &[]).unwrap().write(node.dir(), "node").unwrap();
    until("the new certificate is served", || connect().serial() != first.serial());
    assert!(first.ask("INFO tls").contains(&format!("tls_server_cert_serial:{}\r\n", connect().serial())));
    let without = Settings { cert_file: None, key_file: None, ..settings.clone() };
    assert_ne!(Client::open(node.addr(), Some(&without)).unwrap().ask("PING"), "PONG");
    until("the refusal is logged", || node.log().contains("failed: it showed no certificate"));
}

#[tokio::test]
async fn a_full_node_lets_a_replica_and_an_administrator_in_and_no_application() {
    let scratch = scratch();
    let (master, replica) = (node(&scratch, "master", &[]).await, node(&scratch, "replica", &[]).await);
    let mut first = Client::open(master.addr(), None).unwrap();
    assert_eq!(first.ask("CONFIG SET maxclients 1"), "OK");
    let open = || Client::open(master.addr(), None).unwrap();
    assert_eq!(open().ask("GET k"), "ERR max number of clients reached");
    let mut silent: Vec<_> = (0..40).map(|_| open()).collect();
    replica.ask::<()>(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]).await.unwrap();
    until("the replica is online", || first.ask("INFO replication").contains("state=online"));
    for client in &mut silent {
        assert_eq!(client.0.receive().unwrap(), Value::Error(b"ERR max number of clients reached".into()));
    }
    assert_eq!(open().ask("CONFIG SET maxclients 100"), "OK");
    assert_eq!(open().ask("SET k v"), "OK");
}

#[tokio::test]
async fn a_connection_that_never_logs_in_is_closed() {
    let scratch = scratch();
    let node = node(&scratch, "node", &[]).await;
    let mut admin = Client::open(node.addr(), None).unwrap();
    assert_eq!(admin.ask("CONFIG SET requirepass secret unauthenticated-timeout 1"), "OK");
    let mut stranger = Client::open(node.addr(), None).unwrap();
    until("it is closed, however often it speaks", || !stranger.ask("PING").starts_with("NOAUTH"));
    assert_eq!(admin.ask("PING"), "PONG");
}
