//! Admission of new clients: which of them get a connection slot, and how long they may keep it without identifying
//! themselves.
//!
//! When `maxclients` is reached, Sentinels, replicas, agents and administrators still have to get in: else a leak of
//! connections in one application ends in a failover that nobody can stop. So `maxclients-reserved` more clients are
//! let in *on trial*. A client whose commands show that it is of those kinds keeps its reserved connection slot.
//! Any other gets Redis's error, only a moment later.

use redoubt_wire::acl::User;

use crate::Engine;
use crate::acl::may_change_role;
use crate::commands::Command;
use crate::commands::spec::Flags;
use crate::error::CommandError;
use crate::request::Output;
use crate::session::{Class, ClientId, Session};

/// The error for a client that is refused because of `maxclients`.
pub const TOO_MANY_CLIENTS: &str = "ERR max number of clients reached";
/// The time in which a client on trial has to claim its reserved connection slot.
const TRIAL_MS: i64 = 3000;
/// The prefix of the names that Sentinels give their connections.
const SENTINEL: &[u8] = b"sentinel-";

/// The kind of connection slot that a client has: regular or reserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// One of the connection slots that `maxclients` allows.
    Regular,
    /// A reserved connection slot, which the client has yet to claim.
    OnTrial,
    /// A claimed reserved connection slot, in which the client may do anything but use keys.
    Claimed,
}

impl Engine {
    /// Whether protected mode is in force, in which only this host is served.
    pub fn is_protected(&self) -> bool {
        self.settings.config.protected_mode && self.clients.acl.users().default_user().needs_no_password()
    }

    /// Finds a connection slot for a new client. If all reserved slots are taken, the client that has been on trial
    /// longest loses its slot, or else the administrator who connected first, or else such an agent.
    pub fn find_place(&mut self) -> Option<Admission> {
        let (config, clients) = (&self.settings.config, &self.clients);
        if clients.sessions.len().saturating_sub(clients.reserved.len()) < config.maxclients as usize {
            return Some(Admission::Regular);
        }
        if clients.reserved.len() >= config.maxclients_reserved as usize {
            let is_administrator = |s: &&Session| s.class == Class::Normal && !s.name.starts_with(SENTINEL);
            let others = self.in_reserved_places().filter(is_administrator);
            let oldest = self
                .on_trial()
                .next()
                .or_else(|| others.min_by_key(|s| has_no_keys(clients.sessions.user_of(s))))?
                .id;
            self.take_place_away(oldest);
        }
        Some(Admission::OnTrial)
    }

    /// Gives a client that has just connected the connection slot that [`Engine::find_place`] found.
    pub fn take_place(&mut self, id: ClientId, place: Admission) {
        if let Some(session) = self.clients.sessions.get_mut(id).filter(|_| place != Admission::Regular) {
            session.admission = place;
            self.clients.reserved.push(id);
        }
    }

    /// Closes the clients that are too late in claiming their reserved connection slot, or in logging in.
    pub fn close_unproven(&mut self, now_ms: i64) {
        let late = self.on_trial().filter(|session| now_ms - session.created_ms > TRIAL_MS);
        for id in late.map(|session| session.id).collect::<Vec<_>>() {
            self.take_place_away(id);
        }
        let timeout_ms = i64::from(self.settings.config.unauthenticated_timeout_secs) * 1000;
        if timeout_ms == 0 || self.clients.acl.users().default_user().is_open() {
            return;
        }
        let is_late =
            |s: &&Session| !s.authenticated && !s.has_logged_in && now_ms - s.created_ms > timeout_ms;
        for id in self.clients.sessions.iter().filter(is_late).map(|s| s.id).collect::<Vec<_>>() {
            self.close_client(id);
        }
    }

    /// The last gate, for a client in a reserved connection slot whose user may run the command.
    #[cold]
    pub(crate) fn gate_of_reserved(
        &mut self,
        session: &mut Session,
        command: &Command,
        args: &[&[u8]],
    ) -> Result<(), CommandError> {
        let name = command.full_name.as_str();
        // CONFIG GET does not mark an administrator: some client libraries send it when they connect.
        let is_administrator = command.has(Flags::ADMIN) && name != "config|get";
        if is_administrator || is_sentinel(session, command, args) || is_agent(session, command) {
            session.admission = Admission::Claimed;
        }
        let passes = match session.admission {
            Admission::Claimed => {
                !command.has(Flags::WRITE) && !command.has(Flags::READONLY) && !command.runs_script()
            }
            _ => {
                matches!(
                    name,
                    "auth" | "hello" | "quit" | "info" | "client|setname" | "client|setinfo" | "config|get"
                ) || name.starts_with("command")
            }
        };
        if passes {
            return Ok(());
        }
        // A replica begins with PING, and only its next command shows what it is.
        if name != "ping" {
            session.close_asap = true;
            self.figures.stats.connections_rejected += 1;
        }
        Err(CommandError::new(TOO_MANY_CLIENTS))
    }

    /// The clients in reserved connection slots, the oldest first.
    fn in_reserved_places(&self) -> impl Iterator<Item = &Session> {
        self.clients.reserved.iter().filter_map(|id| self.clients.sessions.get(*id))
    }

    fn on_trial(&self) -> impl Iterator<Item = &Session> {
        self.in_reserved_places().filter(|session| session.admission == Admission::OnTrial)
    }

    fn take_place_away(&mut self, client: ClientId) {
        self.clients.reserved.retain(|id| *id != client);
        if self.clients.sessions.get(client).is_some_and(|session| !session.close_asap) {
            self.figures.stats.connections_rejected += 1;
            self.push_to(client, |reply| reply.error(TOO_MANY_CLIENTS));
            self.output(Output::Close { client, after_reply: true });
        }
    }
}

/// Whether the command gives the client a Sentinel's name, and its user may change the node's role, as a Sentinel's
/// must.
fn is_sentinel(session: &Session, command: &Command, args: &[&[u8]]) -> bool {
    command.full_name == "client|setname" && args[2].starts_with(SENTINEL) && may_change_role(session.user())
}

/// Whether the client asks for the role as the agent of a virtual IP does. Libraries ask for it too, but an application's
/// user has keys and may not change the role.
fn is_agent(session: &Session, command: &Command) -> bool {
    command.full_name == "role" && (has_no_keys(session.user()) || may_change_role(session.user()))
}

fn has_no_keys(user: &User) -> bool {
    user.selectors().all(|selector| selector.keys().is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Harness;

    const REFUSED: &str = "-ERR max number of clients reached\r\n";

    /// A node whose only regular connection slot is taken, and that has two reserved slots.
    fn full() -> Harness {
        let mut h = Harness::new();
        (h.engine.settings.config.maxclients, h.engine.settings.config.maxclients_reserved) = (1, 2);
        h
    }

    fn arrive(h: &mut Harness) -> Option<ClientId> {
        let place = h.engine.find_place()?;
        let id = h.connect();
        h.engine.take_place(id, place);
        Some(id)
    }

    fn closed(h: &mut Harness) -> Vec<ClientId> {
        let of_close = |output| match output {
            Output::Close { client, .. } => Some(client),
            _ => None,
        };
        h.engine.take_outputs().into_iter().filter_map(of_close).collect()
    }

    #[test]
    fn only_sentinels_replicas_agents_and_administrators_keep_a_reserved_place() {
        let mut h = full();
        h.run("ACL SETUSER app on >p ~* +@all -@admin +role");
        for (commands, keeps) in [
            (&["CLIENT SETNAME sentinel-1-cmd"][..], true),
            (&["PING", "REPLCONF listening-port 1"], true),
            (&["CLIENT LIST"], true),
            (&["INFO replication", "ROLE"], true),
            (&["AUTH app p", "ROLE"], false),
            (&["HELLO 3", "INFO", "CONFIG GET save"], false),
            (&["AUTH app p", "CLIENT SETNAME sentinel-1-cmd", "CLIENT LIST"], false),
        ] {
            let id = arrive(&mut h).unwrap();
            commands.iter().for_each(|command| drop(h.run_as(id, command)));
            assert_eq!(h.run_as(id, "PING"), if keeps { "+PONG\r\n" } else { REFUSED }, "{commands:?}");
            assert_eq!(h.run_as(id, "GET k"), REFUSED, "{commands:?}");
            assert_eq!(h.run_as(id, "EVAL 'return 1' 0"), REFUSED, "{commands:?}");
            assert!(h.engine.clients.sessions.get(id).unwrap().close_asap);
            h.engine.disconnect(id);
        }
    }

    #[test]
    fn an_agent_with_the_least_rights_keeps_its_place_longer_than_an_administrator() {
        let mut h = full();
        h.run("ACL SETUSER agent on >p +role +info");
        let [agent, administrator] = [(); 2].map(|()| arrive(&mut h).unwrap());
        h.run_as(agent, "AUTH agent p");
        assert!(h.run_as(agent, "ROLE").contains("master"));
        h.run_as(administrator, "CLIENT LIST");
        h.engine.close_unproven(h.now_ms + TRIAL_MS + 1);
        arrive(&mut h).unwrap();
        assert_eq!(closed(&mut h), [administrator]);
    }

    #[test]
    fn a_silent_client_loses_its_reserved_place_to_a_newer_one_or_in_time() {
        let mut h = full();
        let [first, second, third] = [(); 3].map(|()| arrive(&mut h).unwrap());
        assert_eq!(closed(&mut h), [first]);
        h.engine.disconnect(first);
        h.run_as(third, "CLIENT LIST");
        h.engine.close_unproven(h.now_ms + TRIAL_MS + 1);
        assert_eq!(closed(&mut h), [second]);
        h.engine.disconnect(second);
        let fourth = arrive(&mut h).unwrap();
        h.run_as(fourth, "CLIENT SETNAME sentinel-1-cmd");
        let fifth = arrive(&mut h).unwrap();
        assert_eq!(closed(&mut h), [third]);
        h.engine.disconnect(third);
        h.run_as(fifth, "CLIENT SETNAME sentinel-2-cmd");
        assert_eq!(arrive(&mut h), None);
    }

    #[test]
    fn a_client_that_never_logs_in_is_closed() {
        let mut h = Harness::new();
        h.run("ACL SETUSER default >p");
        let [silent, reset] = [(); 2].map(|()| h.connect());
        h.run_as(reset, "AUTH p");
        h.run_as(reset, "RESET");
        h.engine.close_unproven(h.now_ms + 59_000);
        assert_eq!(closed(&mut h), [0; 0]);
        h.engine.close_unproven(h.now_ms + 61_000);
        assert_eq!(closed(&mut h), [silent]);
    }
}
