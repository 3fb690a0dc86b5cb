//! Who may speak on the bus: protected mode, and the proof of the password.
//!
//! Redis's bus has no login. Our nodes put a *proof* into the reserved bytes of their heartbeats, an HMAC of their id under
//! the password. Redis, Valkey and Redoubt 0.5 cannot, and while a password is changed the nodes have different ones. So a
//! connection without a valid proof is admitted in these cases:
//!
//! | its sender | is admitted if |
//! |---|---|
//! | a member | it comes from the member's address, nothing answers there, or what answers there has no proof either |
//! | an unknown node that knows no proofs | a member that is up knows none either, or this node is alone and has no slots |
//!
//! Where only users other than the default one have passwords, and the nodes have none for each other, no proof is valid.
//!
//! An operator adds any other such node with CLUSTER MEET on a member, which takes a login. Strangers get no answer, so
//! they learn no member's id. The proof is no defence against somebody who reads the traffic: that takes TLS.

use std::net::IpAddr;

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use super::id::NodeId;
use super::members::Node;
use super::message::{Body, Header, Proof};
use super::{Cluster, ConnId, Level, Ms, Now};

/// The interval between two warnings about refused connections.
const WARNING_MS: Ms = 10_000;

/// A password of the nodes.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub Vec<u8>);

impl std::fmt::Debug for Password {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Password(..)")
    }
}

impl Password {
    fn signature(&self, node: &NodeId) -> Hmac<Sha256> {
        let mac = Hmac::<Sha256>::new_from_slice(&self.0).expect("an HMAC takes a key of any length");
        mac.chain_update(b"redoubt cluster bus ").chain_update(node.as_bytes())
    }
}

/// What the sender on an inbound connection has shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Admission {
    #[default]
    Pending,
    WithoutProof,
    Proven,
}

/// What a member's last answer has shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shown {
    /// It has the password, as far as this node knows.
    Proof,
    OtherPassword,
    /// It is a node of Redis, Valkey or Redoubt 0.5.
    NoProofs,
}

/// What a client needs to get into this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Logins {
    /// Nothing.
    #[default]
    Open,
    /// Protected mode is in force.
    LoopbackOnly,
    /// A login. These are the hashes of the default user's passwords, which stand in if the nodes have none for each other.
    Needed(Vec<Password>),
}

/// A node's state for admitting connections.
#[derive(Debug, Default)]
pub(super) struct Door {
    logins: Logins,
    warned_at: Option<Ms>,
}

impl Cluster {
    /// Sets what clients need to get in. The bus asks no less.
    pub fn set_logins(&mut self, now: Now, logins: Logins) {
        self.look_at_clock(now);
        self.door.logins = logins;
        self.finish();
    }

    fn passwords(&self) -> &[Password] {
        match &self.door.logins {
            Logins::Needed(hashes) if self.config.passwords.is_empty() => hashes,
            _ => &self.config.passwords,
        }
    }

    /// The proof for a heartbeat on `conn`. A peer that has called without one is not shown ours.
    pub(super) fn proof_for(&self, conn: ConnId) -> Proof {
        let may_see = matches!(conn, ConnId::Out(_))
            || self.conns.get(&conn).is_some_and(|conn| conn.admission == Admission::Proven);
        let Some(password) = self.passwords().first().filter(|_| may_see) else {
            return Proof::Withheld;
        };
        let signature = password.signature(&self.id()).finalize().into_bytes();
        Proof::Given(*signature.first_chunk().expect("SHA-256 has 32 bytes"))
    }

    fn is_proven(&self, header: &Header) -> bool {
        let Proof::Given(proof) = &header.proof else { return false };
        let fits =
            |password: &Password| password.signature(&header.sender).verify_truncated_left(proof).is_ok();
        self.passwords().iter().any(fits)
    }

    /// Whether a message is to be processed. Otherwise its connection may be closed.
    pub(super) fn admits(&mut self, conn: ConnId, header: &Header, body: &Body) -> bool {
        let is_heartbeat = matches!(body, Body::Heartbeat { .. });
        if let ConnId::Out(_) = conn {
            return !is_heartbeat || self.admits_answer(conn, header);
        }
        let Some(known) = self.conns.get(&conn) else { return false };
        if known.admission == Admission::Proven {
            return true;
        }
        let (before, ip) = (known.admission, known.peer_ip.clone());
        let is_local = || ip.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        let admission = if before == Admission::Pending
            && self.door.logins == Logins::LoopbackOnly
            && !is_local()
        {
            Err(
                "this node is in protected mode, which admits only the loopback. Set 'requirepass' and 'masterauth' on \
                 all nodes, or 'protected-mode no' where the network itself is closed",
            )
        } else if self.is_proven(header) {
            Ok(Admission::Proven)
        } else if before == Admission::WithoutProof || self.needs_no_proof(header, &ip) {
            Ok(Admission::WithoutProof)
        } else if header.proof == Proof::Unknown {
            Err(
                "it cannot prove the password. To add a node of Redis, Valkey or Redoubt 0.5, send CLUSTER MEET with its \
                 address to a member",
            )
        } else if self.passwords().is_empty() {
            Err(
                "clients have to log in here, and the nodes have no password for each other. Give all nodes the same \
                 'masterauth', or send CLUSTER MEET with its address to a member",
            )
        } else {
            Err("it does not know the password. Give all nodes the same 'masterauth'")
        };
        match admission {
            Ok(admission) => self.conns.entry(conn).or_default().admission = admission,
            // Only a heartbeat carries a proof, and one may follow.
            Err(_) if !is_heartbeat => {}
            Err(why) => {
                self.warn_of_refusal(header, &ip, why);
                self.close(conn);
            }
        }
        admission.is_ok()
    }

    fn needs_no_proof(&self, header: &Header, ip: &str) -> bool {
        if self.passwords().is_empty() && !matches!(self.door.logins, Logins::Needed(_)) {
            return true;
        }
        if let Some(member) = self.members.find(&header.sender).filter(|key| *key != self.me) {
            let member = &self.members[member];
            return *member.ip == *ip
                || member.shown != Shown::Proof
                || !member.link.is_some_and(|link| link.up);
        }
        let is_new = self.members.len() == 1 && self.members[self.me].slot_count == 0;
        // A member of ours with another password opens no door, or a change of the password would.
        let knows_none = |node: &Node| node.shown == Shown::NoProofs && node.link.is_some_and(|link| link.up);
        let could_prove = header.proof != Proof::Unknown && !self.passwords().is_empty();
        !could_prove && (is_new || self.members.iter().any(|(_, node)| knows_none(node)))
    }

    /// Notes whether the node that we have called has a proof. Ends a CLUSTER MEET with one that ought to have.
    fn admits_answer(&mut self, conn: ConnId, header: &Header) -> bool {
        let Some(called) = self.conns.get(&conn).and_then(|conn| conn.node) else { return true };
        let lacks_proof = !self.passwords().is_empty() && !self.is_proven(header);
        let node = &mut self.members[called];
        if node.handshake && lacks_proof && header.proof != Proof::Unknown {
            let ip = node.ip.clone();
            self.warn_of_refusal(
                header,
                &ip,
                "it does not know the password. Give all nodes the same 'masterauth'",
            );
            self.drop_node(called);
            return false;
        }
        if node.handshake || node.id == header.sender {
            node.shown = match header.proof {
                Proof::Unknown => Shown::NoProofs,
                _ if lacks_proof => Shown::OtherPassword,
                _ => Shown::Proof,
            };
        }
        true
    }

    fn warn_of_refusal(&mut self, header: &Header, ip: &str, why: &str) {
        if self.door.warned_at.is_none_or(|at| at + WARNING_MS <= self.now.ms) {
            self.door.warned_at = Some(self.now.ms);
            let text =
                format!("The cluster bus refuses node {} at {ip}:{}: {why}.", header.sender, header.port);
            self.log(Level::Warning, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::driven_tests::{at, connect, pong, save};
    use crate::message::{Heartbeat, Message};
    use crate::sim::plan::{id, ip};
    use crate::tests::{node, outputs};
    use crate::{Config, Input, Output};

    const STRANGER: &str = "10.9.9.9";

    fn with_password(mut cluster: Cluster, password: &str) -> Cluster {
        let passwords = Vec::from_iter((!password.is_empty()).then(|| Password(password.into())));
        cluster.configure(at(0), Config { passwords, ..cluster.config.clone() });
        cluster.handle_timeout(at(0));
        save(&mut cluster);
        outputs(&mut cluster);
        cluster
    }

    /// The header of a heartbeat of `sender` with this password. `None` stands for a node of Redis.
    fn header_of(sender: Cluster, password: Option<&str>) -> Header {
        let sender = with_password(sender, password.unwrap_or_default());
        let proof = if password.is_some() { sender.proof_for(ConnId::Out(1)) } else { Proof::Unknown };
        Header { proof, ..sender.header() }
    }

    fn newcomer() -> Cluster {
        Cluster::new(Config::default(), None, 7, at(0))
    }

    fn hear(cluster: &mut Cluster, conn: ConnId, header: Header, body: Body) {
        cluster.handle(at(1), Input::Message { conn, message: Arc::new(Message { header, body }) });
    }

    /// The proof in the answer to a MEET from `peer_ip`, if there is an answer.
    fn meet(cluster: &mut Cluster, peer_ip: &str, header: Header) -> Option<Proof> {
        let conn = ConnId::In(1000 + cluster.conns.len() as u64);
        cluster.handle(at(1), Input::Accepted { conn, local_ip: ip(0).into(), peer_ip: peer_ip.into() });
        hear(
            cluster,
            conn,
            header,
            Body::Heartbeat { kind: Heartbeat::Meet, gossip: vec![], extensions: vec![] },
        );
        save(cluster);
        let answer = outputs(cluster).into_iter().find_map(|output| match output {
            Output::Send { conn: to, message } if to == conn => Some(message.header.proof),
            _ => None,
        });
        assert_eq!(answer.is_some(), cluster.conns.contains_key(&conn));
        answer
    }

    #[test]
    fn only_a_node_with_the_password_joins() {
        for (password, joins) in
            [(Some("secret"), true), (Some("other"), false), (Some(""), false), (None, false)]
        {
            let mut member = with_password(node(0, at(0)), "secret");
            let answer = meet(&mut member, STRANGER, header_of(newcomer(), password));
            assert_eq!(matches!(answer, Some(Proof::Given(_))), joins, "{password:?}");
            assert_eq!(member.members.len(), 6 + usize::from(joins), "{password:?}");
        }
    }

    #[test]
    fn a_proof_holds_only_for_its_own_id() {
        let mut member = with_password(node(0, at(0)), "secret");
        let proof = header_of(node(1, at(0)), Some("secret")).proof;
        assert_eq!(meet(&mut member, STRANGER, Header { proof, ..newcomer().header() }), None);
    }

    #[test]
    fn a_node_of_redis_joins_a_new_node_or_a_cluster_that_has_such_nodes() {
        let redis = || header_of(newcomer(), None);
        let mut new = with_password(Cluster::new(Config::default(), None, 8, at(0)), "secret");
        assert_eq!(meet(&mut new, STRANGER, redis()), Some(Proof::Withheld));
        let mut member = with_password(node(0, at(0)), "secret");
        let conn = connect(&mut member, 1);
        hear(&mut member, conn, header_of(node(1, at(0)), None), pong(vec![]));
        assert_eq!(meet(&mut member, STRANGER, header_of(newcomer(), Some(""))), None);
        assert_eq!(meet(&mut member, STRANGER, redis()), Some(Proof::Withheld));
    }

    #[test]
    fn a_member_without_the_password_stays_but_cannot_be_posed_as() {
        let former = || header_of(node(1, at(0)), Some("former"));
        let mut member = with_password(node(0, at(0)), "secret");
        let conn = connect(&mut member, 1);
        hear(&mut member, conn, header_of(node(1, at(0)), Some("secret")), pong(vec![]));
        assert_eq!(meet(&mut member, STRANGER, former()), None);
        assert_eq!(meet(&mut member, &ip(1), former()), Some(Proof::Withheld));
        // It has moved while it was down.
        let mut member = with_password(node(0, at(0)), "secret");
        assert_eq!(meet(&mut member, STRANGER, former()), Some(Proof::Withheld));
        assert!(member.members.find(&id(1)).is_some());
    }

    #[test]
    fn an_operator_can_introduce_a_node_of_redis_but_not_one_of_ours_without_the_password() {
        for (password, joins) in [(None, true), (Some("secret"), true), (Some(""), false)] {
            let mut member = with_password(node(0, at(0)), "secret");
            member.meet(STRANGER.into(), [7000, 0, 17000], true);
            let conn = ConnId::Out(member.next_conn);
            member.handle(at(1), Input::Connected { conn });
            hear(&mut member, conn, header_of(newcomer(), password), pong(vec![]));
            assert_eq!(member.members.find(&newcomer().id()).is_some(), joins, "{password:?}");
        }
    }

    #[test]
    fn a_change_of_the_password_admits_no_stranger() {
        let mut member = with_password(node(0, at(0)), "secret");
        let conn = connect(&mut member, 1);
        hear(&mut member, conn, header_of(node(1, at(0)), Some("former")), pong(vec![]));
        assert_eq!(meet(&mut member, STRANGER, header_of(newcomer(), None)), None);
    }

    #[test]
    fn a_member_of_redis_that_is_down_admits_no_stranger() {
        let mut member = with_password(node(0, at(0)), "secret");
        let conn = connect(&mut member, 1);
        hear(&mut member, conn, header_of(node(1, at(0)), None), pong(vec![]));
        member.close(conn);
        assert_eq!(meet(&mut member, STRANGER, header_of(newcomer(), None)), None);
    }

    #[test]
    fn logins_without_a_password_of_the_nodes_admit_only_members() {
        let mut member = with_password(node(0, at(0)), "");
        member.set_logins(at(0), Logins::Needed(Vec::new()));
        for password in [None, Some("")] {
            assert_eq!(meet(&mut member, STRANGER, header_of(newcomer(), password)), None);
        }
        assert!(meet(&mut member, &ip(1), header_of(node(1, at(0)), Some(""))).is_some());
    }

    #[test]
    fn the_default_users_password_stands_in_for_that_of_the_nodes() {
        let mut member = with_password(node(0, at(0)), "");
        member.set_logins(at(0), Logins::Needed(vec![Password("hash".into())]));
        assert_eq!(meet(&mut member, STRANGER, header_of(newcomer(), Some("other"))), None);
        assert!(meet(&mut member, STRANGER, header_of(newcomer(), Some("hash"))).is_some());
    }

    #[test]
    fn protected_mode_admits_only_the_loopback() {
        let mut member = with_password(node(0, at(0)), "");
        member.set_logins(at(0), Logins::LoopbackOnly);
        assert_eq!(meet(&mut member, STRANGER, header_of(newcomer(), Some(""))), None);
        assert!(meet(&mut member, "127.0.0.1", header_of(newcomer(), Some(""))).is_some());
    }
}
