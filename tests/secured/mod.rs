//! Shared parts of the TLS tests of both modes: a process of their own, the manual's procedures, and clients with and without a valid
//! certificate.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use redoubt_harness::client::Blocking;
use redoubt_harness::peers;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::Server;
use redoubt_harness::tls::Tls;
use redoubt_harness::traffic::Traffic;
use redoubt_harness::wait;
use redoubt_net::blocking::Stream;
use redoubt_net::tls::authority::Authority;
use redoubt_net::tls::{Certificates, Checked, Purpose, Settings};

use crate::interpreters;

const LIMIT: Duration = Duration::from_secs(40);
/// The environment variable that is set in the process that runs one test alone.
const ALONE: &str = "REDOUBT_TEST_ALONE";
/// A PING request, and a part of its answer.
pub const PING: (&[u8], &str) = (b"PING\r\n", "+PONG");
/// A replica's request for all data, and a part of its answer.
pub const PSYNC: (&[u8], &str) = (b"PSYNC ? -1\r\n", "+FULLRESYNC");

pub fn scratch() -> Scratch {
    Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// Runs the calling test again in a process of its own, where `body` may require the certificates that it is given.
pub fn alone(body: impl AsyncFnOnce(&Tls)) {
    if std::env::var_os(ALONE).is_some() {
        nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL).unwrap();
        let (folder, mut runtime) = (scratch(), tokio::runtime::Builder::new_current_thread());
        return runtime.enable_all().build().unwrap().block_on(body(&Tls::issue(folder.path()).unwrap()));
    }
    let (test, mut again) = (std::thread::current(), Command::new(std::env::current_exe().unwrap()));
    let output = again.args(["--exact", test.name().unwrap()]).env(ALONE, "1").output().unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && said.contains(" 1 passed"), "{said}");
}

/// Like `alone`, with plain ports off and client certificates required from the start.
pub fn tls_only(body: impl AsyncFnOnce(&Tls)) {
    alone(async |tls| {
        tls.require();
        body(tls).await;
    });
}

/// Makes many full handshakes at once, beside idle connections. Requires that all connections are served.
pub fn storm_of_handshakes(server: &Server) {
    let addr = server.addr();
    let open = || {
        let mut connection = Blocking::connect(addr, LIMIT).unwrap();
        let () = connection.ask(&["PING"]).unwrap();
        connection
    };
    let idle = Vec::from_iter((0..20).map(|_| open()));
    std::thread::scope(|scope| {
        for _ in 0..32 {
            scope.spawn(|| [open(), open()]);
        }
    });
    for mut connection in idle {
        let () = connection.ask(&["PING"]).unwrap();
    }
}

pub fn valkey() -> PathBuf {
    peers::installed().into_iter().find(|peer| peer.name == "valkey-9.1").expect(peers::HINT).program
}

/// Sends a request on a new connection. Returns whether `answer` comes; otherwise the server has to hang up.
fn is_answered(addr: SocketAddr, tls: Option<&Certificates>, (request, answer): (&[u8], &str)) -> bool {
    let mut received = Vec::new();
    let mut exchange = || {
        let socket = TcpStream::connect(addr).unwrap();
        socket.set_read_timeout(Some(LIMIT))?;
        let (mut stream, mut chunk) = (Stream::new(socket, tls)?, [0; 4096]);
        stream.write_all(request)?;
        while !String::from_utf8_lossy(&received).contains(answer) {
            match stream.read(&mut chunk)? {
                0 => return Ok(false),
                count => received.extend(&chunk[..count]),
            }
        }
        Ok(true)
    };
    exchange().unwrap_or_else(|error: std::io::Error| {
        assert_ne!(error.kind(), ErrorKind::WouldBlock, "{addr} neither answers nor hangs up");
        false
    })
}

/// A client that trusts the deployment's authorities, and shows a certificate of `issuer` or none.
fn client_of(tls: &Tls, issuer: Option<&Authority>, folder: &Scratch) -> Certificates {
    let own =
        issuer.map(|issuer| issuer.issue("client", &[]).unwrap().write(folder.path(), "client").unwrap());
    let ca_cert_file = Some(tls.ca_cert_file.clone());
    let settings = Settings { ca_cert_file, auto_reload_interval_secs: 0, ..own.unwrap_or_default() };
    Certificates::load(&settings, Purpose::Client).unwrap()
}

/// Asserts that a request is answered with a member's certificate, but not without TLS, without a certificate, or with
/// another authority's certificate.
pub fn only_members_get(tls: &Tls, addr: SocketAddr, exchange: (&[u8], &str)) {
    let (folder, other) = (scratch(), Authority::new("another authority").unwrap());
    assert!(!is_answered(addr, None, exchange), "without TLS");
    assert!(!is_answered(addr, Some(&client_of(tls, None, &folder)), exchange), "without a certificate");
    assert!(!is_answered(addr, Some(&client_of(tls, Some(&other), &folder)), exchange), "another authority");
    assert!(is_answered(addr, Some(&tls.certificates), exchange), "a member");
}

/// A running deployment or cluster under load, which an operator changes.
pub struct Members<'a> {
    pub nodes: &'a [Server],
    pub sentinels: &'a [Server],
}

impl Members<'_> {
    fn all(&self) -> impl Iterator<Item = &Server> {
        self.nodes.iter().chain(self.sentinels)
    }

    /// Sets directives on one server after the other, and lets writes pass after each.
    async fn set(&self, load: &Traffic, directives: impl Fn(&Server) -> Vec<(&'static str, String)>) {
        for (index, server) in self.all().enumerate() {
            let directives = directives(server);
            let pairs = directives.iter().flat_map(|(directive, value)| [*directive, value]);
            let prefix = (index >= self.nodes.len()).then_some("SENTINEL");
            let words = Vec::from_iter(prefix.into_iter().chain(["CONFIG", "SET"]).chain(pairs));
            let () = server.ask(&words).await.unwrap();
            load.flows().await.unwrap();
        }
    }

    /// Takes the first two steps from plain to TLS: every port accepts both, then the members connect with TLS. New
    /// connections of this process use TLS too.
    pub async fn add_tls(&self, tls: &Tls, load: &Traffic) {
        let port = |server: &Server| [("tls-port", server.port().to_string())];
        self.set(load, |server| tls.directives().into_iter().chain(port(server)).collect()).await;
        let links = ["tls-replication", "tls-cluster"];
        let links = if self.sentinels.is_empty() { &links[..] } else { &links[..1] };
        self.set(load, |_| links.iter().map(|link| (*link, "yes".into())).collect()).await;
        tls.require();
    }

    /// Takes the last step to TLS: when no plain connection is left, the plain ports close. Sentinels rewrite their
    /// files by themselves.
    pub async fn end_plain(&self, load: &Traffic) {
        for server in self.all() {
            let probe = async || match server.info("tls").await.unwrap()["plain_connections"].as_str() {
                "0" => Ok(()),
                left => Err(left.to_string()),
            };
            wait::calmly_until(&format!("{} has no plain connection", server.name()), LIMIT, probe)
                .await
                .unwrap();
        }
        self.set(load, |_| vec![("port", "0".into())]).await;
        for node in self.nodes {
            let () = node.ask(&["CONFIG", "REWRITE"]).await.unwrap();
        }
        self.all().for_each(|server| assert!(!is_answered(server.addr(), None, PING), "{}", server.name()));
    }

    /// Replaces the certificate authority by replacing files. Replicas have to connect again after each of the three
    /// steps.
    pub async fn replace_authority(&self, tls: &Tls, load: &Traffic) {
        let (new, folder) = (Authority::new("the next authority").unwrap(), scratch());
        let settings = Settings {
            ca_cert_file: Some(tls.ca_cert_file.clone()),
            cert_file: Some(tls.cert_file.clone()),
            key_file: Some(tls.key_file.clone()),
            auto_reload_interval_secs: 0,
            ..Settings::default()
        };
        let read_again =
            || tls.certificates.replace(Some(Checked::read(&settings, Purpose::Client).unwrap()));
        let before = self.nodes[0].info("tls").await.unwrap();
        let has_changed = async |server: &Server, field: &str| {
            server.info("tls").await.is_ok_and(|now| now[field] != before[field])
        };

        let both = std::fs::read_to_string(&tls.ca_cert_file).unwrap() + &new.certificate();
        std::fs::write(&tls.ca_cert_file, both).unwrap();
        read_again();
        let old_client = Certificates::load(&settings, Purpose::Client).unwrap();
        let new_client = client_of(tls, Some(&new), &folder);
        let trusts_new = async |server: &Server| is_answered(server.addr(), Some(&new_client), PING);
        self.until("trusts both authorities", load, trusts_new).await;

        let issued = new.issue("lab", &["127.0.0.1"]).unwrap();
        std::fs::write(&tls.cert_file, issued.certificate).unwrap();
        std::fs::write(&tls.key_file, issued.key).unwrap();
        read_again();
        let shows_new = async |server: &Server| has_changed(server, "tls_server_cert_serial").await;
        self.until("shows the new certificate", load, shows_new).await;

        std::fs::write(&tls.ca_cert_file, new.certificate()).unwrap();
        read_again();
        let trusts_only_new = async |server: &Server| {
            has_changed(server, "tls_ca_cert_serial").await
                && !is_answered(server.addr(), Some(&old_client), PING)
        };
        self.until("trusts only the new authority", load, trusts_only_new).await;
    }

    /// Waits until `holds` for every server, then closes the replicas' links and waits until they are back.
    async fn until(&self, what: &str, load: &Traffic, holds: impl AsyncFn(&Server) -> bool) {
        for server in self.all() {
            let probe = async || holds(server).await.then_some(()).ok_or("not yet");
            wait::calmly_until(&format!("{} {what}", server.name()), LIMIT, probe).await.unwrap();
        }
        let (resumed, mut closed) = (self.count("sync_partial_ok").await, 0);
        for node in self.nodes {
            closed += node.ask::<u64>(&["CLIENT", "KILL", "TYPE", "replica"]).await.unwrap();
        }
        let probe = async || match self.count("sync_partial_ok").await - resumed {
            back if back >= closed => Ok(()),
            back => Err(format!("{back} of {closed}")),
        };
        wait::calmly_until("the replicas have resumed", LIMIT, probe).await.unwrap();
        load.flows().await.unwrap();
    }

    /// The sum of a field of INFO stats over the nodes.
    pub async fn count(&self, field: &str) -> u64 {
        let mut sum = 0;
        for node in self.nodes {
            sum += node.info("stats").await.unwrap()[field].parse::<u64>().unwrap();
        }
        sum
    }
}

/// Has redis-py and ioredis increment 20 counters each. `mode` is `sentinel` or `cluster`, and `guide` a server to ask.
pub fn libraries_count(tls: &Tls, mode: &str, guide: &Server) {
    let node_modules = interpreters::node_modules();
    for (interpreter, script, count) in [
        (interpreters::python(), interpreters::script("python", "tls.py"), "1"),
        ("node".into(), interpreters::script("node", "tls.js"), "2"),
    ] {
        let mut command = Command::new(interpreter);
        command.arg(script).args([mode, &guide.port().to_string()]).env("NODE_PATH", &node_modules);
        let printed = output_of(command.args([&tls.ca_cert_file, &tls.cert_file, &tls.key_file]));
        assert_eq!(printed, [count; 20].join(" "));
    }
}

/// The output of redis-cli for one command line.
pub fn redis_cli(server: &Server, line: &str) -> String {
    let mut command = Command::new("redis-cli");
    output_of(
        command
            .args(redoubt_harness::tls::flags())
            .args(["-p", &server.port().to_string()])
            .args(line.split(' ')),
    )
}

/// The output of a program, which has to succeed within two minutes.
pub fn output_of(command: &mut Command) -> String {
    let mut limited = Command::new("timeout");
    limited.arg("120").arg(command.get_program()).args(command.get_args());
    limited.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let output = limited.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().into()
}
