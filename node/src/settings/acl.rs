//! The driver's part of ACL: the users that a node starts with, the ACL file, and secrets.

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use rand::Rng;
use redoubt_engine::acl::{all_channels, requirepass};
use redoubt_engine::config::Config;
use redoubt_engine::session::ClientId;
use redoubt_wire::acl::answers;
use redoubt_wire::acl::file::{self, Origin};
use redoubt_wire::directives::Directive;
use redoubt_wire::replace::replace;
use redoubt_wire::warning;

use crate::shared::Shared;

/// The sources of a node's ACL users, given the `user` lines of its configuration.
pub(crate) fn origin<'a>(config: &'a Config, lines: &'a [Directive]) -> Origin<'a> {
    Origin {
        lines,
        file: config.aclfile.as_deref(),
        requirepass: requirepass(config),
        all_channels: all_channels(config),
    }
}

/// Carries out ACL LOAD for `client`.
///
/// # Errors
/// The reason why nothing was loaded.
pub(crate) fn load_users(shared: &Shared, client: ClientId, file: &Path) -> Result<(), String> {
    let mut text = file::read(file)?;
    if let Some(declared) = &shared.settings.declared {
        text = declared.redeclare_users(shared, &text, &file.to_string_lossy())?;
    }
    let mut core = shared.lock();
    let result = core.engine.load_users(client, &text, &file.to_string_lossy());
    // Deliver the outputs, which closes the connections of deleted users. ACL LOAD has no effects to flush.
    let _ = shared.deliver(&mut core);
    result
}

/// ACL SAVE; the reason for a failure is logged. Saves run one after the other, each with the users of its moment,
/// so that the file never goes back to an older state.
pub(crate) fn save_users(shared: &Shared, file: &Path) -> Result<(), &'static str> {
    static TURN: Mutex<()> = Mutex::new(());
    if let Some(declared) = &shared.settings.declared {
        return declared.keep_users(shared).map_err(|_| answers::NOT_SAVED);
    }
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let text = shared.lock().engine.clients.acl.users().to_file();
    replace(file, &text).map(drop).map_err(|error| {
        warning!("ACL SAVE: {}: {error}", file.display());
        answers::NOT_SAVED
    })
}

/// ACL GENPASS: `digits` unguessable hexadecimal digits.
pub(crate) fn new_password(digits: usize) -> String {
    let mut random = vec![0; digits.div_ceil(2)];
    rand::rng().fill_bytes(&mut random);
    answers::password(&random, digits)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Stage;

    #[test]
    fn of_saves_at_the_same_time_the_file_keeps_the_newest_users() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("users.acl");
        let stage = Stage::new(Config::default());
        std::thread::scope(|scope| {
            for n in 0..16 {
                stage.run(&format!("ACL SETUSER user{n} on"));
                let (shared, file) = (&stage.shared, &file);
                scope.spawn(move || save_users(shared, file).expect("there is room"));
            }
        });
        let text = std::fs::read_to_string(&file).expect("it was written");
        assert!((0..16).all(|n| text.contains(&format!("user user{n} on"))), "{text}");
    }
}
