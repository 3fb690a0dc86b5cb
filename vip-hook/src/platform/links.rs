//! The host's interfaces, as rtnetlink reports them.

use nix::errno::Errno;

use super::frames::Mac;
use super::netlink::Connection;
use super::netlink::message::{Builder, Message, attributes, text, u32_of};

/// The netlink message, as an event or a reply, that an interface exists or has changed.
pub const RTM_NEWLINK: u16 = 16;
/// The netlink event that an interface was removed.
pub const RTM_DELLINK: u16 = 17;
const RTM_GETLINK: u16 = 18;

const IFF_UP: u32 = 0x1;
const IFF_LOWER_UP: u32 = 0x1_0000;
/// The operational state of a port that has a link but passes no traffic, as before a login by 802.1X.
const IF_OPER_DORMANT: u8 = 5;
/// The size of `struct ifinfomsg`.
const FIXED_BYTES: usize = 16;
const AF_UNSPEC: u8 = 0;

/// A network interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// The kernel's index of the interface; one that is removed and created again gets another.
    pub index: u32,
    /// The interface's name.
    pub name: String,
    /// Whether the interface is up.
    pub up: bool,
    /// Whether the interface is up, has a carrier, and is not dormant.
    pub carrier: bool,
    /// The interface's link-layer address, if it has one of Ethernet's length.
    pub mac: Option<Mac>,
    /// The interface that this one belongs to, e.g. a bridge or a bond.
    pub master: Option<u32>,
    /// The kind of the interface that this one belongs to, e.g. `bridge`.
    pub master_kind: Option<String>,
}

impl Link {
    /// Parses RTM_NEWLINK and RTM_DELLINK. `None` if the message is truncated, or only about an interface's role in a
    /// bridge.
    pub fn parse(payload: &[u8]) -> Option<Link> {
        const IFLA_ADDRESS: u16 = 1;
        const IFLA_IFNAME: u16 = 3;
        const IFLA_MASTER: u16 = 10;
        const IFLA_OPERSTATE: u16 = 16;
        const IFLA_LINKINFO: u16 = 18;
        const IFLA_INFO_SLAVE_KIND: u16 = 4;
        let fixed = payload.first_chunk::<FIXED_BYTES>()?;
        // Ignore messages of the bridge family: there, a port that leaves a bridge is reported as a deletion.
        if fixed[0] != AF_UNSPEC {
            return None;
        }
        let flags = u32_of(&fixed[8..])?;
        let mut link = Link {
            index: u32_of(&fixed[4..])?,
            name: String::new(),
            up: flags & IFF_UP != 0,
            carrier: flags & (IFF_UP | IFF_LOWER_UP) == IFF_UP | IFF_LOWER_UP,
            mac: None,
            master: None,
            master_kind: None,
        };
        for (kind, value) in attributes(&payload[FIXED_BYTES..]) {
            match kind {
                IFLA_ADDRESS => link.mac = value.try_into().ok(),
                IFLA_IFNAME => link.name = text(value)?.to_owned(),
                IFLA_MASTER => link.master = u32_of(value),
                IFLA_OPERSTATE => link.carrier &= value != [IF_OPER_DORMANT],
                IFLA_LINKINFO => {
                    link.master_kind = attributes(value)
                        .find(|(kind, _)| *kind == IFLA_INFO_SLAVE_KIND)
                        .and_then(|(_, value)| text(value))
                        .map(str::to_owned);
                }
                _ => {}
            }
        }
        (!link.name.is_empty()).then_some(link)
    }
}

/// Lists all network interfaces of the host.
pub fn list(connection: &mut Connection) -> Result<Vec<Link>, Errno> {
    super::retry_interrupted(|| {
        let mut links = Vec::new();
        let request = Builder::one(RTM_GETLINK, 0, &[0; FIXED_BYTES], |_| ());
        connection.dump(request, |message: &Message<'_>| {
            if message.kind == RTM_NEWLINK {
                links.extend(Link::parse(message.payload));
            }
        })?;
        Ok(links)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_dormant_port_has_no_carrier() {
        let attribute =
            |kind: u16, value: u8| [5_u16.to_ne_bytes(), kind.to_ne_bytes(), [value, 0], [0; 2]].concat();
        let fixed = [0, 1, IFF_UP | IFF_LOWER_UP, 0].map(u32::to_ne_bytes).concat();
        for (state, carrier) in [(IF_OPER_DORMANT, false), (6, true)] {
            let payload = [fixed.clone(), attribute(3, b'a'), attribute(16, state)].concat();
            assert_eq!(Link::parse(&payload).unwrap().carrier, carrier);
        }
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_without_panic(mut bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            Link::parse(&bytes);
            if let Some(family) = bytes.first_mut() { *family = AF_UNSPEC; }
            Link::parse(&bytes);
        }
    }
}
