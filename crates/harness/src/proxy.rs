//! A `redoubt-proxy` on free ports of the loopback.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use nix::sys::signal::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::binaries::proxy_built;
use crate::cluster::LIMIT;
use crate::deployment::MASTER_NAME;
use crate::error::{LabError, Result};
use crate::ports::PortLease;
use crate::process::Process;
use crate::wait;

/// A running proxy. Dropping it kills it.
#[derive(Debug)]
pub struct Proxy {
    process: Process,
    port: PortLease,
    http_port: PortLease,
    log: PathBuf,
}

impl Proxy {
    /// Starts a proxy with these arguments, and waits until it reaches a master. Its log goes into `dir`.
    pub async fn start(mut args: Vec<String>, dir: &Path) -> Result<Proxy> {
        let (port, http_port) = (PortLease::take()?, PortLease::take()?);
        for (name, lease) in [("--port", &port), ("--http-port", &http_port)] {
            args.extend([name.into(), lease.port().to_string()]);
        }
        let log = dir.join(format!("proxy-{}.log", port.port()));
        let process = Process::spawn(&proxy_built()?, &args, None, dir, &log)?;
        let proxy = Proxy { process, port, http_port, log };
        let is_ready = async || match proxy.get("/ready").await {
            Ok(response) if response.starts_with("HTTP/1.1 200") => Ok(()),
            _ => Err(proxy.log()),
        };
        wait::until("the proxy reaches a master", LIMIT, is_ready).await?;
        Ok(proxy)
    }

    /// The arguments for a proxy that asks these Sentinels.
    pub fn of_sentinels(sentinels: &[SocketAddr]) -> Vec<String> {
        [sources("--sentinel", sentinels), vec!["--master-name".into(), MASTER_NAME.into()]].concat()
    }

    /// The arguments for a proxy that asks these nodes of a cluster.
    pub fn of_cluster(nodes: &[SocketAddr]) -> Vec<String> {
        sources("--cluster-node", nodes)
    }

    /// The address for clients.
    pub fn addr(&self) -> SocketAddr {
        self.port.addr()
    }

    /// The id of its process.
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// All that it has logged.
    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// The sum of the samples of `/metrics` whose name, after `redoubt_proxy_`, begins like this.
    pub async fn metric(&self, name: &str) -> Result<f64> {
        let response = self.get("/metrics").await.map_err(LabError::io("cannot read the proxy's metrics"))?;
        let name = format!("redoubt_proxy_{name}");
        let samples = response.lines().filter(|line| line.starts_with(&name));
        Ok(samples.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum())
    }

    /// Stops it as a supervisor does. Returns whether it has ended well.
    pub async fn terminate(&mut self) -> Result<bool> {
        self.process.signal(Signal::SIGTERM)?;
        Ok(self.process.ended(LIMIT).await?.success())
    }

    async fn get(&self, path: &str) -> std::io::Result<String> {
        let (mut stream, mut response) = (TcpStream::connect(self.http_port.addr()).await?, String::new());
        stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes()).await?;
        stream.read_to_string(&mut response).await?;
        Ok(response)
    }
}

fn sources(option: &str, addrs: &[SocketAddr]) -> Vec<String> {
    addrs.iter().flat_map(|addr| [option.into(), addr.ip().to_string(), addr.port().to_string()]).collect()
}
