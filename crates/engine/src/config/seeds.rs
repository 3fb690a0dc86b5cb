//! `cluster-seeds`: addresses at which a node looks for its cluster, each written `host:port` or `host:port@bus-port`.

use redoubt_cluster::BusAddress;
use redoubt_cluster::codec::is_address_char;
use redoubt_cluster::nodes_conf::BUS_PORT_OFFSET;

use super::row::{Codec, ValueError};

pub(super) struct Seeds;

impl Codec<Vec<String>> for Seeds {
    fn parse(&self, args: &[&[u8]]) -> Result<Vec<String>, ValueError> {
        let seeds =
            args.iter().filter(|arg| !arg.is_empty()).map(|arg| String::from_utf8_lossy(arg).into_owned());
        let check = |seed: String| match place(&seed) {
            Some(_) => Ok(seed),
            None => {
                Err(format!("'{seed}' is neither HOST:PORT nor HOST:PORT@BUS-PORT; put spaces between seeds")
                    .into())
            }
        };
        seeds.map(check).collect()
    }

    fn show(&self, value: &Vec<String>) -> Vec<u8> {
        value.join(" ").into_bytes()
    }

    fn lines(&self, value: &Vec<String>) -> Vec<Vec<u8>> {
        vec![if value.is_empty() { b"\"\"".to_vec() } else { self.show(value) }]
    }
}

impl super::Config {
    /// The hosts of `cluster-seeds`, each with the port of its bus.
    pub fn seed_places(&self) -> Vec<BusAddress> {
        self.cluster_seeds.iter().filter_map(|seed| place(seed)).collect()
    }
}

fn place(seed: &str) -> Option<BusAddress> {
    let (host, ports) = seed.rsplit_once(':')?;
    let host = host.trim_matches(['[', ']']);
    let port = |text: &str| text.parse::<u16>().ok().filter(|port| *port != 0);
    let bus_port = match ports.split_once('@') {
        Some((clients, bus)) => port(clients).and(port(bus)),
        None => port(ports)?.checked_add(BUS_PORT_OFFSET),
    };
    (!host.is_empty() && host.bytes().all(is_address_char)).then_some((host.into(), bus_port?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_names_the_port_of_the_clients_and_perhaps_that_of_the_bus() {
        assert_eq!(place("a.example:7000"), Some(("a.example".into(), 17000)));
        assert_eq!(place("[::1]:60000@7"), Some(("::1".into(), 7)));
        for wrong in ["a", ":7000", "a:0", "a:60000", "a:1@", "a:1,b:2"] {
            assert_eq!(place(wrong), None, "{wrong}");
        }
    }
}
