//! The lines for applications that send only a password, or cannot log in to Sentinels. No I/O.
//!
//! They only add ways in, so a running deployment takes them with a reload. A new host copies them from the others.

use super::files::{self, SENTINEL};
use super::key::Key;
use super::settings::Line;
use super::{Folder, Result, includes, texts};

const ANONYMOUS: &str = "anonymous";
const APPLICATION: &str = "application";

impl Folder {
    pub fn allow_simple_login(&mut self) -> Result {
        if self.blueprint.passwords.is_none() {
            return Err(
                "--simple-login concerns passwords, and this deployment asks for none. Leave it out.".into(),
            );
        }
        // INFO tells of the host, and nobody needs it to find the master.
        let rights = texts::rights_of(APPLICATION).split(' ').filter(|right| *right != "+info");
        let guest = Key::user(ANONYMOUS);
        let guests_line = Line::new(format!("{guest} on"), &Vec::from_iter(rights));
        for (host, own) in &mut self.hosts {
            for name in Vec::from_iter(own.keys().filter(|name| files::is_server(name)).cloned()) {
                let present = includes::settings(own, &name);
                let names = |key: &str, user: &str| present.value(key).is_some_and(|it| it == user);
                if !present.has(Key::user(APPLICATION)) {
                    return Err(format!(
                        "{host}/{name} has no line `user {APPLICATION}`. Write the lines for your own users as in \
                         docs/security.md#simple-applications."
                    ));
                }
                let opens = name == SENTINEL && !names("sentinel anonymous-user", ANONYMOUS);
                if opens && present.get(&guest).iter().any(|line| **line != guests_line) {
                    return Err(format!(
                        "{host}/{name} has a user {ANONYMOUS} of its own, whose rights everybody would get. Rename it first."
                    ));
                }
                let key = if name == SENTINEL { "sentinel password-only-user" } else { "password-only-user" };
                files::edit(own, &name, |file| {
                    if !file.has(key) {
                        file.begin_paragraph(
                            "This user's password logs in without a name (docs/security.md).",
                        );
                    }
                    file.put(key, &[APPLICATION]);
                    if opens && !present.has(&guest) {
                        file.begin_paragraph("Anybody may ask where the members are (docs/security.md).");
                        file.replace(&guest, [guests_line.clone()]);
                    }
                    if opens {
                        file.put("sentinel anonymous-user", &[ANONYMOUS]);
                    }
                });
            }
        }
        Ok(())
    }
}
