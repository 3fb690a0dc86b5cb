//! Publishes and reads the lease lengths that the agents of a deployment use, so that they can be compared.
//!
//! Each agent waits for the others' leases by its own figure, so all must have the same. An agent writes its figures into
//! the name of its connection to each Sentinel. Every Sentinel shows these names in CLIENT LIST, also one that does not
//! know VOUCH:
//!
//! ```text
//! id=7 addr=10.0.0.2:41822 … name=redoubt-vip-agent:mymaster=400,shop=250 …
//! ```

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

const PROGRAM: &str = "redoubt-vip-agent:";

/// The client name for an agent's connection to a Sentinel. It lists the masters with their lease lengths.
pub(in crate::agent) fn connection_name<'a>(masters: impl Iterator<Item = (&'a str, Duration)>) -> String {
    let leases: Vec<String> = masters.map(|(name, lease)| format!("{name}={}", lease.as_millis())).collect();
    format!("{PROGRAM}{}", leases.join(","))
}

/// The leases in milliseconds that the agents of other hosts use for a master, from a Sentinel's CLIENT LIST. Newer
/// connections come later there, and the last one of a host counts.
pub(crate) fn by_host(client_list: &str, master: &str) -> BTreeMap<IpAddr, u64> {
    let of_client = |line: &str| {
        let field = |name: &str| line.split(' ').find_map(|field| field.strip_prefix(name));
        let host = field("addr=")?.parse::<SocketAddr>().ok()?.ip().to_canonical();
        let leases = field("name=")?.strip_prefix(PROGRAM)?;
        let lease_ms = leases.split(',').find_map(|lease| lease.strip_prefix(master)?.strip_prefix('='))?;
        Some((host, lease_ms.parse().ok()?))
    };
    client_list.lines().filter_map(of_client).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_agent_writes_is_read_in_the_client_list() {
        let name = |ms: u64| {
            let masters = [("m", ms), ("m.2", 900)];
            connection_name(masters.into_iter().map(|(name, ms)| (name, Duration::from_millis(ms))))
        };
        assert_eq!(name(400), "redoubt-vip-agent:m=400,m.2=900");
        let list = format!(
            "id=3 addr=10.0.0.1:4000 laddr=10.0.0.9:26379 fd=8 name={} age=9 idle=0\n\
             id=4 addr=10.0.0.2:4000 name= age=9\n\
             id=5 addr=[fd00::2]:4000 name={} age=9\n\
             id=6 addr=10.0.0.1:4001 name={} age=1\n\
             id=7 addr=/run/sentinel.sock:0 name={}\n\
             id=8 addr=10.0.0.4:1 name=redoubt-vip-agent:m=long\n",
            name(300),
            name(500),
            name(600),
            name(700)
        );
        let leases = |ip: &str, ms| (ip.parse::<IpAddr>().unwrap(), ms);
        let expected = [leases("10.0.0.1", 600), leases("fd00::2", 500)];
        assert_eq!(by_host(&list, "m"), expected.into_iter().collect());
        assert_eq!(by_host(&list, "m.2").len(), 2);
        assert!(by_host(&list, "2").is_empty() && by_host("", "m").is_empty());
    }
}
