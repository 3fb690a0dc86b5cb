//! Asks nodes and Sentinels from the command line, one after the other and without an agent.
//!
//! Only queries that change nothing are sent. VOUCH is not among them, since a Sentinel remembers for whom it vouched.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::time::Duration;

use redoubt_net::blocking::Connection;
use redoubt_net::values::{Limits, ReadError};
use redoubt_wire::resp::value::{Value, ValueLimits};

use crate::agent::links::answers;
use crate::config::{Endpoint, Login};
use crate::core::types::NodeRole;

/// The timeout for each step of a query.
pub(super) const LIMIT: Duration = Duration::from_millis(500);
/// The size limits for replies. SENTINEL REPLICAS of a large deployment is the longest.
const LIMITS: Limits = Limits {
    parts: ValueLimits {
        max_blob_len: 256 << 10,
        max_line_len: 16 << 10,
        max_elements: 16_384,
        max_depth: 6,
    },
    value_bytes: 8 << 20,
};

/// A connection to a node or a Sentinel.
#[derive(Debug)]
pub(super) struct Peer(Connection);

impl Peer {
    /// Connects to a node or a Sentinel, and logs in.
    pub(super) fn connect(to: &Endpoint, login: &Login) -> Result<Peer, String> {
        let addresses = (to.host.as_str(), to.port)
            .to_socket_addrs()
            .map_err(|e| format!("no address for {}: {e}", to.host))?;
        if login.certificates().is_some_and(|certificates| !certificates.are_loaded()) {
            return Err("not asked, since the files of the section tls cannot be used".into());
        }
        if addresses.len() == 0 {
            return Err(format!("no address for {}", to.host));
        }
        let mut peer = Peer(
            Connection::open(addresses, LIMIT, LIMITS, login.certificates())
                .map_err(|e| format!("cannot connect: {e}"))?,
        );
        if let Some(auth) = login.command()
            && let Some(text) = peer.ask(&auth)?.error_text()
        {
            return Err(format!("AUTH: {}", answers::printable(text)));
        }
        Ok(peer)
    }

    /// Sends a command and waits for its reply.
    pub(super) fn ask(&mut self, command: &[&str]) -> Result<Value, String> {
        self.0.send(command).map_err(|e| e.to_string())?;
        // Keep the arguments of AUTH out of error messages: they are secret.
        let shown = || if command[0] == "AUTH" { "AUTH".into() } else { command.join(" ") };
        self.0.receive().map_err(|error| match error {
            ReadError::TooLong => format!("the reply to {} is too long", shown()),
            ReadError::Io(e) if e.kind() == ErrorKind::TimedOut => {
                format!("no answer to {} within {} ms", shown(), LIMIT.as_millis())
            }
            other @ (ReadError::Closed | ReadError::Io(_)) if !self.0.stream().is_tls() => {
                format!("{other}; if the port is one for TLS, the file needs a section tls")
            }
            other => other.to_string(),
        })
    }
}

/// The role that the local node reports.
pub(super) fn role(node: &Endpoint, login: &Login) -> NodeRole {
    match Peer::connect(node, login)
        .and_then(|mut peer| Ok((peer.ask(answers::ABOUT_SET)?, peer.ask(&["ROLE"])?)))
    {
        Ok((info, reply)) => answers::role_in_set(&reply, answers::set_state(&info)),
        Err(why) => NodeRole::Unknown(why),
    }
}

/// A section of the INFO of a node or a Sentinel; `None` if this user may not ask.
pub(super) fn info(peer: &mut Peer, section: &str) -> Option<String> {
    let info = peer.ask(&["INFO", section]).ok()?;
    Some(String::from_utf8_lossy(info.as_bytes()?).into_owned())
}

/// A field in the reply to INFO.
pub(super) fn info_field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
}

/// A number in the reply to INFO.
pub(super) fn info_number(info: &str, name: &str) -> Option<u64> {
    info_field(info, name)?.parse().ok()
}

/// The fields of one SENTINEL reply about an instance.
pub(super) type Fields = BTreeMap<String, String>;

/// One Sentinel's report about a master.
#[derive(Debug)]
pub(super) struct Told {
    /// The master's address, by GET-MASTER-ADDR-BY-NAME.
    pub(super) address: SocketAddr,
    /// The fields of SENTINEL MASTER.
    pub(super) master: Fields,
}

impl Told {
    pub(super) fn number(&self, field: &str) -> Option<u64> {
        self.master.get(field)?.parse().ok()
    }
}

/// Asks a Sentinel about a master.
pub(super) fn told(peer: &mut Peer, name: &str) -> Result<Told, String> {
    let address = answers::address(&peer.ask(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", name])?);
    let reply = peer.ask(&["SENTINEL", "MASTER", name])?;
    let (address, _) = answers::named(address, &reply)?;
    Ok(Told { address, master: fields(&reply) })
}

/// The instances of a reply to SENTINEL MASTERS or SENTINEL REPLICAS.
pub(super) fn instances(reply: &Value) -> Result<Vec<Fields>, String> {
    if let Some(text) = reply.error_text() {
        return Err(answers::printable(text));
    }
    Ok(reply.as_slice().unwrap_or_default().iter().map(fields).collect())
}

fn fields(reply: &Value) -> Fields {
    let text = |value: &Value| value.as_bytes().map(answers::printable);
    let pairs: Vec<(&Value, &Value)> = match reply {
        Value::Map(pairs) => pairs.iter().map(|(key, value)| (key, value)).collect(),
        other => other
            .as_slice()
            .unwrap_or_default()
            .as_chunks::<2>()
            .0
            .iter()
            .map(|pair| (&pair[0], &pair[1]))
            .collect(),
    };
    pairs.into_iter().filter_map(|(key, value)| Some((text(key)?, text(value)?))).collect()
}

/// The `ip` and `port` of an instance.
pub(super) fn address_of(instance: &Fields) -> Option<(IpAddr, u16)> {
    Some((instance.get("ip")?.parse().ok()?, instance.get("port")?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn an_unanswered_login_is_reported_without_the_password() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut peer = Peer(Connection::open(silent.local_addr(), LIMIT, LIMITS, None).unwrap());
        assert_eq!(peer.ask(&["AUTH", "user", "secret"]).unwrap_err(), "no answer to AUTH within 500 ms");
    }
}
