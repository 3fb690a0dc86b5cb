//! The engine's side of `config-read-only`. The rules are in [`redoubt_wire::directives::declared`].

use redoubt_wire::acl::Users;
use redoubt_wire::directives::Values;

use crate::Engine;
use crate::config::Config;
use crate::error::{CommandError, Handled};

impl Config {
    /// The values that can be declared: all but the role, and `start-apart`, which means nothing to a running node.
    pub fn settings(&self) -> Values {
        let mut values = self.values();
        values.remove("replicaof");
        values.remove("start-apart");
        values
    }
}

impl Engine {
    /// The fields of INFO that compare the declared values with the running ones.
    pub(crate) fn declared_info(&self) -> Option<String> {
        Some(self.settings.ledger.as_ref()?.info(self.settings.config.settings(), &self.clients.acl.users))
    }

    /// Puts other users in force. Clients stay connected as after ACL SETUSER and ACL DELUSER.
    pub fn replace_users(&mut self, users: Users) {
        for change in self.clients.acl.users.replace_by(users) {
            self.user_changed(None, &change);
        }
        let orphans =
            self.clients.sessions.iter().filter(|session| {
                session.user_names().any(|name| self.clients.acl.users.get(name).is_none())
            });
        Vec::from_iter(orphans.map(|session| session.id)).into_iter().for_each(|client| self.kill(client));
    }

    /// REPLCONF USERS: fails if commands have changed this node's users, and a new replica has others. If both have just
    /// what they declare, a new declaration is on its way from node to node, and must not be held up.
    pub(crate) fn check_users(&self, digest: &str) -> Handled {
        let users = &self.clients.acl.users;
        let are_declared =
            self.settings.ledger.as_ref().is_some_and(|ledger| ledger.differing_users(users).is_empty());
        if are_declared || users.digest() == digest {
            return Ok(());
        }
        Err(CommandError::new(
            "NOTREADY This node has started without state, and its users are not the master's, so it may take a revoked password. `redoubtctl status` names them.",
        ))
    }
}
