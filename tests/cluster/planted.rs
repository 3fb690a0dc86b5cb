//! The load and the checker on a real deployment, behind a proxy in which a fault is planted.
//!
//! `REDOUBT_PLANTED_RUNS=50` repeats each run that often.

use std::collections::HashMap;
use std::error::Error;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use parking_lot::Mutex;
use redoubt_harness::binaries::Binaries;
use redoubt_harness::deployment::{Deployment, Shape};
use redoubt_harness::history::{Anomaly, Findings, check};
use redoubt_harness::traffic::{Group, Kind, Profile, Traffic};
use redoubt_wire::resp::request::{Limits, Parsed, RequestParser};

const CLIENTS: usize = 4;

#[derive(Clone, Copy, PartialEq)]
enum Planted {
    Nothing,
    /// Every 1,000th write is acknowledged and dropped.
    DroppedWrites,
    /// A read gets what the replica held at the previous read of that key.
    OldReads,
}

struct Proxy {
    planted: Planted,
    master: SocketAddr,
    replica: SocketAddr,
    writes: Mutex<usize>,
    read_before: Mutex<HashMap<Vec<u8>, String>>,
}

impl Proxy {
    fn serve(&self, mut client: TcpStream) -> Result<(), Box<dyn Error>> {
        let connect = |node| redis::Client::open(format!("redis://{node}"))?.get_connection();
        let (mut master, mut replica) = (connect(self.master)?, connect(self.replica)?);
        let (mut parser, mut input, mut chunk) = (RequestParser::new(), Vec::new(), [0; 4096]);
        client.set_nodelay(true)?;
        loop {
            let Parsed::Complete { len } = parser.parse(&input, &Limits::default()).unwrap() else {
                match client.read(&mut chunk)? {
                    0 => return Ok(()),
                    read => input.extend_from_slice(&chunk[..read]),
                }
                continue;
            };
            let (words, mut command) = (parser.args(&input).to_vec(), redis::Cmd::new());
            command.arg(&words);
            let bulk = |text: String| format!("${}\r\n{text}\r\n", text.len());
            let reply = match words[0] {
                b"APPEND" if self.drops() => ":16\r\n".into(),
                b"APPEND" => format!(":{}\r\n", command.query::<u64>(&mut master)?),
                b"GETRANGE" if self.planted == Planted::OldReads => {
                    let held = command.query(&mut replica)?;
                    bulk(self.read_before.lock().insert(words[1].to_vec(), held).unwrap_or_default())
                }
                b"GETRANGE" => bulk(command.query(&mut master)?),
                _ => "+OK\r\n".into(),
            };
            client.write_all(reply.as_bytes())?;
            input.drain(..len);
        }
    }

    fn drops(&self) -> bool {
        let mut writes = self.writes.lock();
        *writes += 1;
        self.planted == Planted::DroppedWrites && writes.is_multiple_of(1_000)
    }
}

async fn run(deployment: &Deployment, planted: Planted) -> Findings {
    let (master, replica) = (deployment.nodes[0].addr(), deployment.nodes[1].addr());
    let proxy =
        Arc::new(Proxy { planted, master, replica, writes: Mutex::default(), read_before: Mutex::default() });
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let group = Group {
        kind: Kind::Plain,
        clients: CLIENTS,
        masters: vec![listener.local_addr().unwrap()],
        host: None,
    };
    std::thread::spawn(move || {
        for client in listener.incoming().take(CLIENTS) {
            let proxy = proxy.clone();
            std::thread::spawn(move || proxy.serve(client.unwrap()).is_ok());
        }
    });
    // Use few keys, so that requests to one key overlap. Without `window` a busy machine would send every read before
    // the first write is answered, and then no old value is stale.
    let profile = Profile {
        rate: 4_000,
        window: 16,
        keys: 10,
        pipeline: 4,
        value_bytes: (20, 60),
        ..Profile::default()
    };
    let traffic = Traffic::of_groups(&[group], &[], profile).unwrap();
    traffic.acknowledges("enough is written", |write| write.value > 1_500).await.unwrap();
    let mut history = traffic.stop().await.unwrap();
    traffic.read_finals(&mut history, &[master]).await.unwrap();
    let findings = check(&history);
    assert!(findings.acknowledged > 1_000, "{findings}");
    findings
}

#[tokio::test]
async fn the_checker_finds_what_is_planted_and_nothing_else() {
    let shape = Shape { replicas: 1, sentinels: 0, ..Shape::usual(Binaries::locate(None, None).unwrap()) };
    let deployment = Deployment::start(&shape, crate::scratch()).await.unwrap();
    for _ in 0..crate::repeats::count("REDOUBT_PLANTED_RUNS", 1, 10) {
        let clean = run(&deployment, Planted::Nothing).await;
        assert!(clean.is_clean() && clean.two_masters.is_empty(), "{clean}");
        let dropped = run(&deployment, Planted::DroppedWrites).await;
        assert_eq!(
            (dropped.count(Anomaly::Lost), dropped.anomalies.len()),
            (dropped.acknowledged / 1_000, 1),
            "{dropped}"
        );
        let old = run(&deployment, Planted::OldReads).await;
        assert!(old.count(Anomaly::StaleRead) > 0 && old.count(Anomaly::Lost) == 0, "{old}");
    }
}
