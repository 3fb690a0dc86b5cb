//! How Sentinels find each other under `strict-trust`, where a hello that came through a node is only a hint.
//!
//! We call the address in the hint and challenge whoever answers (`trust.rs`). A real Sentinel is then sent our own
//! hello. If it watches that master, it registers us and sends us its hello directly, and only that makes it our peer.
//! So a hint changes nothing that we know or save, even if it names a real Sentinel.
//!
//! Our hello names the address that we announce on the nodes. The way to the hinted address must not choose it, or a
//! hint could make a real Sentinel look for us on a loopback address or on another network.
//!
//! An introduction keeps its place for a fixed time, whatever comes of it. That bounds the memory, the connections and
//! the log lines that forged hints can cause.

use super::link::ConnId;
use super::links::{HELLO_CHANNEL, words};
use super::model::{Addr, MasterId, Target};
use super::timers::Ms;
use super::trust::Handshake;
use super::value::Value;
use super::{Core, Input, Level, Output};

/// The maximum number of concurrent introductions. Further hints are dropped; a real Sentinel repeats its hello.
pub(super) const MAX_INTRODUCTIONS: usize = 32;
/// The maximum number of concurrent lookups of host names in hints. It leaves resolver threads free for known
/// instances.
pub(super) const MAX_LOOKUPS: usize = 8;
/// How long an introduction (a call to a Sentinel that an unproven hello names) lasts.
pub(super) const INTRODUCTION_MS: Ms = 4000;
/// The minimum interval between warnings about hints that led to no Sentinel of ours.
const WARN_EVERY_MS: Ms = 60_000;

/// The introductions under way, oldest first.
#[derive(Debug, Default)]
pub(super) struct Introductions {
    all: Vec<Introduction>,
    /// The host names that were looked up for hints, each with the earliest time at which it stops counting against the
    /// limit.
    lookups: Vec<(String, Ms)>,
    warned_at: Option<Ms>,
}

#[derive(Debug)]
struct Introduction {
    conn: ConnId,
    addr: Addr,
    /// The masters that unproven hellos from this address have named.
    masters: Vec<MasterId>,
    stage: Stage,
    ends_at: Ms,
}

#[derive(Debug)]
enum Stage {
    Connecting,
    Challenged(Handshake),
    /// The other end is a Sentinel of ours, and we have logged in.
    Proven,
    Closed,
}

impl Introductions {
    pub(super) fn due(&self) -> Ms {
        self.all.first().map_or(Ms::MAX, |oldest| oldest.ends_at)
    }

    /// Whether a host name is being looked up for a hint.
    pub(super) fn looks_up(&self, host: &str) -> bool {
        self.lookups.iter().any(|(name, _)| name == host)
    }

    /// Whether a warning about a hint may be logged now. If so, the next warning has to wait.
    pub(super) fn takes_warning(&mut self, now: Ms) -> bool {
        let is_due = self.warned_at.is_none_or(|at| now >= at + WARN_EVERY_MS);
        if is_due {
            self.warned_at = Some(now);
        }
        is_due
    }

    /// The index of the introduction that an input concerns.
    pub(super) fn concerned_by(&self, input: &Input) -> Option<usize> {
        let (Input::Connected { conn, .. }
        | Input::Reply { conn, .. }
        | Input::Disconnected { conn, .. }
        | Input::Refused { conn }) = input
        else {
            return None;
        };
        self.all.iter().position(|introduction| introduction.conn == *conn)
    }
}

impl Core {
    /// Whether a connection leads to an address that is known only from a hint.
    pub fn is_introduction(&self, conn: ConnId) -> bool {
        self.introductions.all.iter().any(|introduction| introduction.conn == conn)
    }

    /// Whether the host in a hint may be resolved. A name without an address counts against the limit of lookups for
    /// the time of an introduction, and until its lookup has ended.
    pub(super) fn admits_hinted_host(&mut self, host: &str, now: Ms) -> bool {
        if !self.needs_lookup(host) {
            return true;
        }
        let (introductions, names) = (&mut self.introductions, &self.names);
        introductions.lookups.retain(|(name, until)| now < *until || names.is_asked(name));
        let has_place = introductions.lookups.len() < MAX_LOOKUPS && !introductions.looks_up(host);
        if has_place {
            introductions.lookups.push((host.to_string(), now + INTRODUCTION_MS));
        }
        has_place
    }

    /// Starts an introduction to the Sentinel that a hint says watches a master at `addr`, if such a Sentinel exists.
    pub(super) fn introduce(&mut self, m: usize, addr: Addr, now: Ms) {
        let id = self.master_id(m);
        let all = &mut self.introductions.all;
        if let Some(at) = all.iter().position(|known| known.addr == addr) {
            if !all[at].masters.contains(&id) {
                all[at].masters.push(id);
                self.say_hello(at, &[id]);
            }
        } else if all.len() < MAX_INTRODUCTIONS && addr.port != 0 {
            let conn = ConnId(self.fresh_id());
            self.out.push_back(Output::Connect { conn, addr: addr.clone() });
            let (stage, ends_at) = (Stage::Connecting, now + INTRODUCTION_MS);
            self.introductions.all.push(Introduction { conn, addr, masters: vec![id], stage, ends_at });
        }
    }

    /// Handles an event on the connection of the introduction at index `at`.
    pub(super) fn continue_introduction(&mut self, at: usize, input: Input, now: Ms) {
        let introduction = &mut self.introductions.all[at];
        let (conn, addr) = (introduction.conn, introduction.addr.clone());
        let is_certified = self.trust.certified.remove(&conn);
        match (std::mem::replace(&mut introduction.stage, Stage::Closed), input) {
            (Stage::Connecting, Input::Connected { local_ip, .. }) => {
                introduction.stage = Stage::Challenged(Handshake { local_ip, is_certified });
                self.challenge(conn, &addr);
            }
            (Stage::Challenged(handshake), Input::Reply { value, .. }) => {
                self.challenge_answered(at, &handshake, &value, now);
            }
            (Stage::Proven, Input::Reply { .. }) => introduction.stage = Stage::Proven,
            _ => {}
        }
    }

    fn challenge_answered(&mut self, at: usize, handshake: &Handshake, answer: &Value, now: Ms) {
        let Introduction { conn, ref addr, ref masters, .. } = self.introductions.all[at];
        let (name, masters) = (addr.name(false), masters.clone());
        match self.judge_answer(conn, addr, None, handshake, answer) {
            Ok(accepted) => {
                let login = self.peer_credentials().map(|(user, pass)| {
                    let parts = ["AUTH"].into_iter().chain(user.as_deref()).chain([pass.as_str()]);
                    words(&parts.collect::<Vec<_>>())
                });
                let set_name = words(&["CLIENT", "SETNAME", &self.client_name("hello")]);
                let commands = accepted.own_proof.into_iter().chain(login).chain([set_name]).collect();
                self.out.push_back(Output::Send { conn, commands });
                self.introductions.all[at].stage = Stage::Proven;
                self.say_hello(at, &masters);
            }
            Err(why) => {
                self.out.push_back(Output::Close { conn });
                if self.introductions.takes_warning(now) {
                    let text =
                        format!("A hello names {name} as a Sentinel, but it does not prove itself: {why}");
                    self.log(Level::Warning, text);
                }
            }
        }
    }

    /// Sends our hellos about `masters`, if the other end has proved itself.
    fn say_hello(&mut self, at: usize, masters: &[MasterId]) {
        let Introduction { conn, stage: Stage::Proven, .. } = self.introductions.all[at] else { return };
        for id in masters {
            if let Some(text) = self.index(*id).and_then(|m| self.own_hello(m, self.ip_towards_nodes(m))) {
                self.out.push_back(Output::Send {
                    conn,
                    commands: vec![words(&["PUBLISH", HELLO_CHANNEL, &text])],
                });
            }
        }
    }

    /// Our end's IP address on a connection to one of a master's nodes.
    fn ip_towards_nodes(&self, m: usize) -> Option<String> {
        let nodes = self.masters[m].targets().into_iter().filter(|target| !matches!(target, Target::Peer(_)));
        let mut links = nodes.filter_map(|target| self.link_of(m, &target));
        links.find(|link| link.up().is_some())?.local_ip.clone()
    }

    /// Ends the introductions whose time is over.
    pub(super) fn end_introductions(&mut self, now: Ms) {
        while self.introductions.due() <= now {
            let ended = self.introductions.all.remove(0);
            if !matches!(ended.stage, Stage::Closed) {
                self.out.push_back(Output::Close { conn: ended.conn });
            }
        }
    }
}
