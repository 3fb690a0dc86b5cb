//! Decides who the master is, from what the Sentinels or the nodes of a cluster report.
//!
//! The report with the highest epoch counts, so a source that is cut off cannot lead back to a former master. A deployment that was
//! set up anew has lower epochs. They count once no source has supported the present choice for [`UNSUPPORTED_MS`].
//!
//! A wrong choice costs only time, since each link checks its node's role.

use std::fmt;

use redoubt_wire::resp::value::Value;

/// The time after which a master that no source names gives way to one with a lower epoch.
pub const UNSUPPORTED_MS: u64 = 10_000;

/// A host and a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// A name or an IP address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Address { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// One source's view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The master's address.
    pub master: Address,
    /// Its configuration epoch.
    pub epoch: u64,
}

/// The choice of the master.
#[derive(Debug, Default)]
pub struct Finder {
    /// The report that counts, and the time at which a source last repeated it.
    chosen: Option<(Report, u64)>,
}

impl Finder {
    /// Takes a report. Returns whether it has changed the master's address.
    pub fn handle(&mut self, now_ms: u64, report: Report) -> bool {
        let Some((chosen, supported_ms)) = &mut self.chosen else {
            self.chosen = Some((report, now_ms));
            return true;
        };
        let is_other = report.master != chosen.master;
        if !is_other {
            (chosen.epoch, *supported_ms) = (chosen.epoch.max(report.epoch), now_ms);
        } else if report.epoch > chosen.epoch || now_ms - *supported_ms >= UNSUPPORTED_MS {
            (*chosen, *supported_ms) = (report, now_ms);
            return true;
        }
        false
    }
}

impl Report {
    /// Reads a Sentinel's replies to SENTINEL MASTER and, after that, to SENTINEL GET-MASTER-ADDR-BY-NAME. In a failover only the second
    /// names the new master, and in this order the epoch is never newer than the address.
    ///
    /// # Errors
    /// A text that says why there is no report.
    pub fn of_sentinel(master: &Value, address: &Value) -> Result<Report, String> {
        let fields = master.as_slice().unwrap_or_default().as_chunks().0;
        let epoch = fields.iter().find(|[name, _]| name.as_bytes() == Some(b"config-epoch"));
        let read = || {
            let [host, port] = address.as_slice()? else { return None };
            let (host, port) =
                (str::from_utf8(host.as_bytes()?).ok()?.into(), port.as_integer()?.try_into().ok()?);
            Some(Report { master: Address { host, port }, epoch: epoch?[1].as_integer()?.try_into().ok()? })
        };
        read().ok_or_else(|| "it names no master. Check that it reaches the other Sentinels".into())
    }

    /// Reads the reply to CLUSTER NODES of the node at `source`.
    ///
    /// # Errors
    /// A text that says why there is no report.
    pub fn of_cluster(nodes: &Value, source: &Address) -> Result<Report, String> {
        let mut masters = Vec::new();
        for line in String::from_utf8_lossy(nodes.as_bytes().unwrap_or_default()).lines() {
            let fields = Vec::from_iter(line.split(' '));
            // A master with slots has a ninth field.
            if let [_, address, flags, _, _, _, epoch, _, _, ..] = fields[..]
                && flags.split(',').any(|flag| flag == "master")
                && let Some((host, port)) =
                    address.split('@').next().and_then(|address| address.rsplit_once(':'))
                && let (Ok(port), Ok(epoch)) = (port.parse(), epoch.parse())
            {
                let host = if host.is_empty() { &source.host } else { host };
                masters.push(Report { master: Address { host: host.into(), port }, epoch });
            }
        }
        match masters.len() {
            0 => Err("it knows no master with slots. Check that it is a node of a cluster".into()),
            1 => Ok(masters.remove(0)),
            count => Err(format!(
                "its cluster has {count} shards, and the proxy serves one. Use a library's client for clusters"
            )),
        }
    }
}
