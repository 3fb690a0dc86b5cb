//! `http-port` of the three programs, and the files of `configs/monitoring/` under Debian's Prometheus and HAProxy.

mod alerts;
mod checks;
mod haproxy;
mod prometheus;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use redoubt_harness::binaries::find_in_path;
use redoubt_harness::ports::PortLease;
use redoubt_harness::process::Process;
use redoubt_harness::server::Server;
use redoubt_harness::wait;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The limit of every wait. It outlasts a Sentinel's TILT mode, which a stall of the machine can cause.
const LIMIT: Duration = Duration::from_secs(90);

/// The status and the body of the response to a GET.
async fn get(addr: SocketAddr, path: &str) -> Result<(u16, String), String> {
    let exchange = async {
        let mut stream = tokio::net::TcpStream::connect(addr).await?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await.map(|_| response)
    };
    let response = exchange.await.map_err(|error| error.to_string())?;
    let status = response.split(' ').nth(1).and_then(|status| status.parse().ok());
    let body = response.split_once("\r\n\r\n").map(|(_, body)| body.to_owned());
    status.zip(body).ok_or(response)
}

/// Waits until `path` has this status, and `text` in its body. Returns the body.
async fn answers(port: &PortLease, path: &str, status: u16, text: &str) -> String {
    let what = format!("{path} says {status} and {text:?}");
    let probe = async || match get(port.addr(), path).await? {
        (found, body) if found == status && body.contains(text) => Ok(body),
        other => Err(format!("{other:?}")),
    };
    wait::calmly_until(&what, LIMIT, probe).await.unwrap()
}

fn ports<const N: usize>() -> [PortLease; N] {
    std::array::from_fn(|_| PortLease::take().unwrap())
}

/// The directive that opens this port.
fn http_port(port: &PortLease) -> String {
    format!("http-port {}", port.port())
}

/// Runs a command that has to succeed. Its words are separated by spaces.
async fn say(server: &Server, line: &str) {
    let _: redis::Value = server.ask(&line.split(' ').collect::<Vec<_>>()).await.unwrap();
}

/// A file of `configs/monitoring/`.
fn shipped(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../configs/monitoring").join(name)
}

/// The text of a shipped file with the test's values in it. Each text to replace has to be there.
fn adapted(name: &str, changes: &[(String, String)]) -> String {
    changes.iter().fold(std::fs::read_to_string(shipped(name)).unwrap(), |text, (old, new)| {
        assert!(text.contains(old), "{name} has no {old}");
        text.replace(old, new)
    })
}

/// Starts a program of the system in `dir`, where its log is too.
fn start(name: &str, args: &[&str], dir: &Path) -> Process {
    let program = find_in_path(name).unwrap_or_else(|| Path::new("/usr/sbin").join(name));
    let args: Vec<String> = args.iter().map(ToString::to_string).collect();
    Process::spawn(&program, &args, None, dir, &dir.join("log")).unwrap()
}
