//! How Sentinels prove to each other that they belong to one deployment, and what `strict-trust` refuses without that.
//!
//! A proof holds for one connection. It is a certificate with an expected name, which the driver has checked, or the
//! answer to a challenge on `trust-secret`:
//!
//! ```text
//! caller   SENTINEL TRUST CHALLENGE <host> <port> <caller's nonce>
//! called   <its id>, <its nonce>, HMAC("called", host, port, its id, caller's nonce, its nonce)
//! caller   SENTINEL TRUST PROOF <its id> HMAC("caller", its id, called's nonce)
//! ```
//!
//! The called Sentinel answers only for an address that it announces itself, so an impostor that passes the challenge on
//! to a real Sentinel, or back to the caller, gets no answer for its own address. Nonces differ for each connection, so a
//! recorded answer is useless. The two directions sign different words, and the caller signs only after it has checked.
//!
//! A certificate does not say which Sentinel holds it. So its holder is asked for SENTINEL MYID right after the login,
//! and that answer comes before any other that could be counted.
//!
//! A connection to a peer counts as an attempt until the challenge is answered. Under `strict-trust` it ends there if the
//! proof fails, so the rest of the core cannot send a password on it, or count an answer from it.

use std::collections::{BTreeMap, BTreeSet};

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use super::link::{Channel, ConnId, ConnState, LinkKey};
use super::links::words;
use super::model::{Addr, Target};
use super::refusals::as_one_line;
use super::timers::Ms;
use super::value::Value;
use super::{ClientId, Core, Output};

/// The error for a client that acts as a Sentinel and has not proved to be one.
pub(super) const NO_PROOF: &str = "NOPROOF This Sentinel has 'strict-trust yes' and listens only to Sentinels that prove \
    themselves. Give all the same 'sentinel trust-secret', or certificates with a name in tls-expected-peer-name.";
/// The error for a challenge that was meant for a Sentinel at another address.
const OTHER_ADDRESS: &str = "This Sentinel announces another address than the one that was called. If that one is \
    right, set 'sentinel announce-ip' and 'sentinel announce-port'";
/// The reason given when the answer to a challenge has the wrong Sentinel id.
const OTHER_ID: &str = "it has another id than the Sentinel that is known there";
/// The name under which a failed proof is recorded among a link's refusals.
const TO_PROVE: &str = "to prove itself";

/// The way in which the other end of a connection has proved itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// The other end has answered a challenge on `trust-secret`.
    Secret,
    /// The other end's certificate has one of the names of `tls-expected-peer-name`.
    Certificate,
}

impl Proof {
    /// The name of the proof in SENTINEL SENTINELS.
    pub(super) fn word(self) -> &'static str {
        match self {
            Proof::Secret => "secret",
            Proof::Certificate => "certificate",
        }
    }
}

/// An outgoing connection whose challenge is unanswered.
#[derive(Debug)]
pub struct Handshake {
    /// Our end's IP address.
    pub(super) local_ip: Option<String>,
    /// Whether the other end's certificate has an expected name.
    pub(super) is_certified: bool,
}

/// An answer to a challenge that was accepted.
#[derive(Debug)]
pub(super) struct Accepted {
    pub(super) proof: Proof,
    /// The command with which we prove ourselves in return, if the secret is shared.
    pub(super) own_proof: Option<Vec<Vec<u8>>>,
}

/// The state of trust that belongs to no link: clients' proofs, and certificates of connections being made.
#[derive(Debug)]
pub(super) struct Trust {
    /// The salt that makes this process's nonces differ from those of any other process.
    salt: u64,
    /// The connection attempts whose other end has shown a certificate, and that are about to be reported as connected.
    pub(super) certified: BTreeSet<ConnId>,
    /// The clients that have proved to be Sentinels.
    pub(super) clients: BTreeMap<ClientId, Proof>,
}

impl Trust {
    pub(super) fn new(salt: u64) -> Self {
        Trust { salt, certified: BTreeSet::new(), clients: BTreeMap::new() }
    }
}

/// The HMAC-SHA256 of `parts` in hexadecimal. Each part is preceded by its length, so no two lists sign the same bytes.
fn sign(secret: &str, parts: &[&str]) -> String {
    let mut mac = Hmac::<Sha256>::new_from_slice(secret.as_bytes()).expect("HMAC takes keys of any length");
    for part in parts {
        mac.update(&(part.len() as u64).to_be_bytes());
        mac.update(part.as_bytes());
    }
    hex::encode(mac.finalize().into_bytes())
}

/// Whether `given` is the signature of `parts`. The time that the comparison takes does not reveal where they differ.
fn is_signed(secret: &str, parts: &[&str], given: &str) -> bool {
    let right = sign(secret, parts);
    right.len() == given.len() && right.bytes().zip(given.bytes()).fold(0, |bits, (a, b)| bits | (a ^ b)) == 0
}

impl Core {
    /// Handles a change of the settings that make a certificate a proof: the proofs by certificate are made anew.
    pub fn peer_names_changed(&mut self, expects_peer_names: bool, now: Ms) {
        self.globals.expects_peer_names = expects_peer_names;
        self.trust.clients.retain(|_, proof| *proof != Proof::Certificate);
        self.drop_peer_links_where(now, |link| link.proof != Some(Proof::Secret));
    }

    /// Whether a client's messages count as another Sentinel's.
    pub(super) fn trusts_client(&self, client: ClientId) -> bool {
        !self.globals.strict_trust || self.trust.clients.contains_key(&client)
    }

    /// Whether connections to other Sentinels begin with a challenge.
    pub(super) fn asks_for_proof(&self) -> bool {
        self.globals.strict_trust || self.globals.trust_secret.is_some()
    }

    /// Our nonce for the outgoing or incoming connection `number`. It is signed, so that nobody can predict it.
    fn nonce(&self, direction: &str, number: u64) -> String {
        let secret = self.globals.trust_secret.as_deref().unwrap_or_default();
        sign(secret, &["nonce", &self.trust.salt.to_string(), direction, &number.to_string()])
    }

    /// Sends the challenge, which is the first command on a connection to `addr`.
    pub(super) fn challenge(&mut self, conn: ConnId, addr: &Addr) {
        let (port, nonce) = (addr.port.to_string(), self.nonce("outgoing", conn.0));
        let command = words(&["SENTINEL", "TRUST", "CHALLENGE", &addr.host, &port, &nonce]);
        self.out.push_back(Output::Send { conn, commands: vec![command] });
    }

    /// Our id, nonce and signature for a client that has called us at `host` and `port`.
    ///
    /// # Errors
    /// Fails if we have no secret, or the address that was called is not ours.
    pub(super) fn answer_challenge(
        &self,
        client: ClientId,
        [host, port, theirs]: [&str; 3],
    ) -> Result<[String; 3], &'static str> {
        if !port.parse().is_ok_and(|port| self.announces(host, port)) {
            return Err(OTHER_ADDRESS);
        }
        let secret =
            self.globals.trust_secret.as_deref().ok_or("This Sentinel has no 'sentinel trust-secret'")?;
        let ours = self.nonce("incoming", client.0);
        let signature = sign(secret, &["called", host, port, &self.id, theirs, &ours]);
        Ok([self.id.clone(), ours, signature])
    }

    /// Checks the answer to our challenge. `expected` is the id of the Sentinel that we meant to call, if we know it.
    ///
    /// # Errors
    /// Fails with the reason why the answer proves nothing.
    pub(super) fn judge_answer(
        &self,
        conn: ConnId,
        addr: &Addr,
        expected: Option<&str>,
        handshake: &Handshake,
        answer: &Value,
    ) -> Result<Accepted, String> {
        let by_certificate = Accepted { proof: Proof::Certificate, own_proof: None };
        if let Some(text) = answer.error_text() {
            // A data node may have a valid certificate too, but it lacks the whole SENTINEL command, while a
            // redis-sentinel lacks only TRUST.
            let is_sentinel = !text.starts_with(b"ERR unknown command");
            return if handshake.is_certified && is_sentinel && !text.ends_with(OTHER_ADDRESS.as_bytes()) {
                Ok(by_certificate)
            } else {
                Err(as_one_line(text))
            };
        }
        let Some([Value::Bulk(id), Value::Bulk(theirs), Value::Bulk(signature)]) = answer.as_slice() else {
            return Err("its answer is not a Sentinel's".into());
        };
        let [id, theirs, signature] = [id, theirs, signature].map(|bytes| String::from_utf8_lossy(bytes));
        if expected.is_some_and(|expected| id != expected) {
            return Err(OTHER_ID.into());
        }
        let (port, ours) = (addr.port.to_string(), self.nonce("outgoing", conn.0));
        match self.globals.trust_secret.as_deref() {
            Some(secret)
                if is_signed(secret, &["called", &addr.host, &port, &id, &ours, &theirs], &signature) =>
            {
                let own = sign(secret, &["caller", &self.id, &theirs]);
                let own_proof = Some(words(&["SENTINEL", "TRUST", "PROOF", &self.id, &own]));
                Ok(Accepted { proof: Proof::Secret, own_proof })
            }
            _ if handshake.is_certified => Ok(by_certificate),
            _ => Err("its 'sentinel trust-secret' is not ours".into()),
        }
    }

    /// Checks the proof of a client that says it is the Sentinel `id`. Returns whether it holds.
    pub(super) fn take_proof(&mut self, client: ClientId, id: &str, signature: &str, now: Ms) -> bool {
        let Some(secret) = self.globals.trust_secret.as_deref() else { return false };
        if !is_signed(secret, &["caller", id, &self.nonce("incoming", client.0)], signature) {
            return false;
        }
        self.trust.clients.entry(client).or_insert(Proof::Secret);
        // Reconnect to this peer: it may have got the secret only after we connected to it.
        let is_peer = |target: &Target| matches!(target, Target::Peer(peer) if peer == id);
        self.drop_peer_links_where(now, |link| {
            link.up().is_some()
                && link.proof != Some(Proof::Secret)
                && link.users.iter().any(|(_, target)| is_peer(target))
        });
        true
    }

    /// Sends the challenge on a new connection to a peer, and restarts the connect timeout.
    pub(super) fn begin_handshake(&mut self, key: LinkKey, conn: ConnId, handshake: Handshake, now: Ms) {
        let Some(link) = self.links.get_mut(&key) else { return };
        link.commands = ConnState::Connecting { id: conn, since: now };
        link.handshake = Some(handshake);
        let addr = link.addr.clone();
        self.challenge(conn, &addr);
    }

    /// Handles a peer's answer to the challenge: the connection is established, or closed.
    pub(super) fn end_handshake(
        &mut self,
        key: LinkKey,
        conn: ConnId,
        handshake: Handshake,
        answer: &Value,
        now: Ms,
    ) {
        let (Some(link), Some((_, Target::Peer(id)))) = (self.links.get(&key), self.sole_user(key)) else {
            return;
        };
        match self.judge_answer(conn, &link.addr, Some(&id), &handshake, answer) {
            Ok(accepted) => self.establish(key, conn, handshake.local_ip, Some(accepted), now),
            Err(why) => {
                self.proof_failed(key, &why, now);
                if !self.globals.strict_trust {
                    self.establish(key, conn, handshake.local_ip, None, now);
                }
            }
        }
    }

    /// Reports a peer that has not proved itself. Under `strict-trust` its connection ends.
    fn proof_failed(&mut self, key: LinkKey, why: &str, now: Ms) {
        if self.globals.strict_trust {
            self.refused_us(key, TO_PROVE, "is not counted, since it does not prove itself", why, now);
            self.close_channel(key, Channel::Commands, now + self.timers.ping_period);
            self.evaluate_users(key, now);
        } else {
            self.refused_us(key, TO_PROVE, "would not count under strict-trust", why, now);
        }
    }

    /// Handles the answer to SENTINEL MYID, which completes a proof by certificate.
    pub(super) fn id_answered(&mut self, key: LinkKey, answer: &Value, now: Ms) {
        let Some((_, Target::Peer(id))) = self.sole_user(key) else { return };
        match answer.error_text() {
            Some(text) => {
                self.proof_failed(key, &format!("it refuses SENTINEL MYID: {}", as_one_line(text)), now);
            }
            None if answer.as_bytes() == Some(id.as_bytes()) => self.note_proof(key, Proof::Certificate),
            None => self.proof_failed(key, OTHER_ID, now),
        }
    }

    /// Notes how the peer behind a link has proved itself.
    pub(super) fn note_proof(&mut self, key: LinkKey, proof: Proof) {
        let Some(link) = self.links.get_mut(&key) else { return };
        link.proof = Some(proof);
        link.refusals.lift(TO_PROVE);
    }

    /// Acts on new values of `strict-trust` and `trust-secret`: the proofs that no longer suffice are made anew.
    pub(super) fn trust_changed(&mut self, has_new_secret: bool, now: Ms) {
        if has_new_secret {
            self.trust.clients.retain(|_, proof| *proof != Proof::Secret);
        }
        let is_strict = self.globals.strict_trust;
        self.links.values_mut().for_each(|link| link.refusals.lift(TO_PROVE));
        self.drop_peer_links_where(now, |link| has_new_secret || (is_strict && link.proof.is_none()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_covers_the_secret_and_the_bounds_of_its_parts() {
        let signature = sign("secret", &["10.0.0.1", "26379"]);
        assert!(is_signed("secret", &["10.0.0.1", "26379"], &signature));
        assert!(!is_signed("secret", &["10.0.0.12", "6379"], &signature));
        assert!(!is_signed("other", &["10.0.0.1", "26379"], &signature));
        assert!(!is_signed("secret", &["10.0.0.1", "26379"], &signature[..63]));
        assert!(!is_signed("secret", &["10.0.0.1", "26379"], ""));
    }
}
