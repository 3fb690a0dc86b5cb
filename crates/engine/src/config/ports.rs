//! Which of `port` and `tls-port` is used for what, and where the cluster bus listens.

use redoubt_cluster::nodes_conf::BUS_PORT_OFFSET;

use super::Config;

impl Config {
    /// Whether any listener or link uses TLS.
    pub fn uses_tls(&self) -> bool {
        self.tls_port != 0 || self.tls_replication || self.tls_cluster
    }

    /// The port that INFO calls `tcp_port`.
    pub fn shown_port(&self) -> u16 {
        if self.port == 0 { self.tls_port } else { self.port }
    }

    /// The port that a replica reports to its master, unless another is announced.
    pub fn replica_port(&self) -> u16 {
        if self.tls_replication && self.tls_port != 0 { self.tls_port } else { self.port }
    }

    /// The port that the bus listens on.
    ///
    /// # Errors
    /// The directives give no usable bus port.
    pub fn bus_port(&self) -> Result<u16, &'static str> {
        match (if self.tls_cluster { self.tls_port } else { self.port }, self.cluster_port) {
            (0, _) if self.tls_cluster => Err("'tls-cluster yes' needs a TLS port for clients and replicas: set 'tls-port'."),
            (0, _) if self.tls_port != 0 => Err("A cluster without 'port' has to use TLS between its nodes: set 'tls-cluster yes' and 'tls-replication yes'."),
            (0, _) => Err("Cluster mode needs a TCP port for clients and replicas: set 'port'."),
            (port, 0) => port.checked_add(BUS_PORT_OFFSET).ok_or(
                "Redis port number too high. The cluster bus listens 10000 above it: set 'port' to 55535 or less, or set 'cluster-port'.",
            ),
            (_, port) => Ok(port),
        }
    }

    /// Keeps the bus of a running node on its port when the ports for clients change, by setting `cluster-port`. The other nodes then
    /// find the bus where it was, also after a restart. Returns whether `cluster-port` was set.
    ///
    /// # Errors
    /// The node could no longer be a cluster member, or the other nodes would lose track of it.
    pub fn keep_bus_port(&mut self, before: &Config) -> Result<bool, &'static str> {
        let Some(port) = before.bus_port().ok().filter(|_| self.cluster_enabled) else { return Ok(false) };
        if self.bind.is_empty() {
            return Err("No bind address is configured, but it is required for the Cluster bus.");
        }
        let is_closing = self.port == 0 && (before.port != 0 || before.tls_replication);
        if is_closing && self.tls_cluster && !self.tls_replication {
            return Err(
                "Without 'port', replicas need TLS to reach their master: set 'tls-replication yes' on all nodes first.",
            );
        }
        let announced = |port: u16| if port == 0 { self.port } else { port };
        if self.tls_cluster != before.tls_cluster
            && self.port == self.tls_port
            && announced(self.cluster_announce_port) != announced(self.cluster_announce_tls_port)
        {
            return Err(
                "While nodes differ in 'tls-cluster' they must announce one port for both kinds: set 'cluster-announce-tls-port' to 'cluster-announce-port' on all nodes first.",
            );
        }
        let would_move = self.bus_port() != Ok(port);
        if would_move {
            self.cluster_port = port;
        }
        self.bus_port().map(|_| would_move)
    }
}

/// Whether a directive concerns the listeners or TLS.
pub fn is_of_network(name: &str) -> bool {
    matches!(name, "port" | "bind" | "cluster-port") || name.starts_with("tls-") || name.starts_with("http-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bus_stays_where_it_is() {
        let before = Config { cluster_enabled: true, port: 7000, ..Config::default() };
        let mut same =
            Config { port: 0, tls_port: 7000, tls_cluster: true, tls_replication: true, ..before.clone() };
        assert_eq!((same.keep_bus_port(&before), same.cluster_port), (Ok(false), 0));
        let mut other = Config { tls_port: 7100, ..same };
        assert_eq!((other.keep_bus_port(&before), other.cluster_port), (Ok(true), 17000));
        let mut unreachable = Config { tls_replication: false, ..other.clone() };
        assert!(unreachable.keep_bus_port(&before).unwrap_err().contains("tls-replication yes"));
        let mut behind_nat = Config { port: 7100, cluster_announce_port: 30001, ..other };
        assert!(behind_nat.keep_bus_port(&before).unwrap_err().contains("cluster-announce-tls-port"));
        let mut closed = Config { port: 0, tls_port: 7000, ..before.clone() };
        assert!(closed.keep_bus_port(&before).unwrap_err().contains("tls-cluster yes"));
    }
}
