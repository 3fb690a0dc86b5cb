//! The lines that redis-sentinel adds to a file that lacks them.
//!
//! The lines state settings that apply anyway. Guides tell people to look for them, to copy them into the files of the
//! other Sentinels, and to change them there.

use std::env;
use std::path::Path;

use redoubt_wire::directives::Directive;
use redoubt_wire::quoting::quote_always;

use super::Settings;
use crate::core::StateLine;
use crate::driver::acl::USUAL_DEFAULT_USER;

/// The lines that redis-sentinel would add to the configuration file `file`. Directives in one of its included files
/// are left to that file.
pub(crate) fn usual_lines(settings: &Settings, directives: &[Directive], file: &Path) -> Vec<StateLine> {
    let included = |key: &str| {
        let says_it = |d: &Directive| match key.strip_prefix("user ") {
            Some(user) => d.name == "user" && d.args.first().is_some_and(|name| name == user.as_bytes()),
            None => d.name == key,
        };
        let elsewhere = |d: &&Directive| d.origin.is_included_by(file);
        directives.iter().filter(elsewhere).any(says_it)
    };
    let mut lines = vec![("port", format!("port {}", settings.network.port))];
    // Neither value means what the absence of this line does.
    if let Some(is_on) = settings.protected_mode {
        lines.push(("protected-mode", format!("protected-mode {}", if is_on { "yes" } else { "no" })));
    }
    // A relative `--dir` is resolved from the file's `dir`, so writing the result would move it further at the next
    // start.
    let leads_on = |d: &Directive| {
        d.name == "dir" && d.origin.is_typed() && d.args.iter().any(|path| !path.starts_with(b"/"))
    };
    if let Some(folder) = env::current_dir().ok().filter(|_| !directives.iter().any(leads_on)) {
        lines.push(("dir", format!("dir {}", quote_always(folder.as_os_str().as_encoded_bytes()))));
    }
    // Add the default user's line only without requirepass and aclfile, which define that user's rights themselves.
    let requirepass = directives.iter().any(|d| d.name == "requirepass");
    if settings.acl.file.is_none() && !requirepass {
        lines.push(("user default", format!("user {USUAL_DEFAULT_USER}")));
    }
    let lines = lines.into_iter().filter(|(key, _)| !included(key));
    lines.map(|(key, text)| StateLine { key: key.into(), text, only_if_present: false }).collect()
}
