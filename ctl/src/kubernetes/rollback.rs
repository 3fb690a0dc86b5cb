//! `kubernetes check-rollback`: keeps a rollback from reviving a revoked password, or from deleting the current one.
//!
//! Helm writes back a former revision's Secrets and users, and no template runs that could leave them alone. But it first
//! runs that revision's hook, whose arguments describe them, and whose pod has the present ones as files.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;

use redoubt_admin::terminal::joined;
use redoubt_admin::{Result, error};
use redoubt_wire::acl::PasswordHash;
use redoubt_wire::input;

use super::files::FILES;

/// The revision to which Helm is about to roll back.
#[derive(Debug, clap::Args)]
pub struct Revision {
    /// The name of Helm's release
    #[arg(long)]
    release: String,
    /// The release's namespace
    #[arg(long)]
    namespace: String,
    /// The Secrets that the revision's pods mount
    #[arg(long, value_name = "NAMES")]
    secrets: String,
    /// A user of clients, with the key of a password that it accepts
    #[arg(long = "login", value_name = "USER/KEY")]
    logins: Vec<String>,
    /// A key that the revision writes into a Secret
    #[arg(long = "file", value_name = "KEY")]
    files: Vec<String>,
    /// The SHA-256 of those keys' SHA-256 sums
    #[arg(long)]
    digest: String,
}

pub fn check(revision: &Revision) -> Result {
    let Some(change) = change(revision, Path::new(FILES))? else { return Ok(()) };
    let Revision { release, namespace, .. } = revision;
    Err(error!(
        "The rollback is refused, since it would {change}. Nothing has changed.\n\
         Withdraw it with `kubectl -n {namespace} delete secret -l owner=helm,name={release},status=pending-rollback`.\n\
         Then roll back to a later revision, or run `helm upgrade` with the former values and the present `auth` and `tls`."
    ))
}

/// Describes the change of secrets that forbids the rollback, if there is one. A file that `folder` lacks is no obstacle,
/// since a rollback may bring back deleted objects.
fn change(revision: &Revision, folder: &Path) -> Result<Option<String>> {
    let read = |name: &str| match input::read(&folder.join(name)) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(why) if why.kind() == ErrorKind::NotFound => Ok(None),
        Err(why) => Err(error!("Cannot read {name} in {}: {why}", folder.display())),
    };
    if let Some(settings) = read("node-members.conf")? {
        let settings = String::from_utf8_lossy(&settings);
        let secrets = settings.lines().find_map(|line| line.strip_prefix("# Secrets: "));
        if secrets.is_some_and(|names| names != revision.secrets) {
            return Ok(Some(format!("go back to the Secrets {}", revision.secrets)));
        }
        let present = logins_in(&settings, revision);
        let former = BTreeSet::from_iter(revision.logins.iter().cloned());
        if present != former {
            return Ok(Some(format!(
                "replace the passwords {} with {}",
                joined(present, ", "),
                joined(former, ", ")
            )));
        }
    }
    let mut hashes = String::new();
    for name in &revision.files {
        let Some(bytes) = read(name)? else { return Ok(None) };
        hashes += &PasswordHash::of(&bytes).to_string();
    }
    let differs = PasswordHash::of(hashes.as_bytes()).to_string() != revision.digest;
    Ok(differs.then(|| "bring back a password or certificate that has been replaced".into()))
}

/// The logins of the revision's users in a node's settings, each as `USER/KEY`. A later user may go, since a mistake in
/// its rules may be the reason for the rollback.
fn logins_in(settings: &str, revision: &Revision) -> BTreeSet<String> {
    let is_known = |user: &str| revision.logins.iter().any(|login| login.starts_with(&format!("{user}/")));
    let users = settings.lines().filter_map(|line| line.strip_prefix("user ")?.split_once(' '));
    let mut logins = BTreeSet::new();
    for (user, rules) in users.filter(|(user, _)| is_known(user)) {
        let keys = rules.split(' ').filter_map(|rule| rule.strip_prefix("password-file="));
        logins.extend(keys.map(|key| format!("{user}/{key}")));
    }
    logins
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollback_may_change_rights_but_no_password() {
        let revision = Revision {
            release: "shop".into(),
            namespace: "a".into(),
            secrets: "auth".into(),
            logins: vec!["application/password".into()],
            files: vec!["password".into()],
            digest: "3a11e50dcb46e002d9f25a7fd06bbdf1eebf73f7c2c30dccd67cb8c25db6e88d".into(),
        };
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(change(&revision, folder.path()), Ok(None));
        for (rules, password, is_refused) in [
            ("password-file=password +get\nuser replica on password-file=replica-password", "old", false),
            ("password-file=password", "new", true),
            ("password-file=password password-file=second", "old", true),
            ("password-file=second", "old", true),
            ("password-file=password\nuser reports on password-file=reports", "old", false),
            ("password-file=password\n# Secrets: auth", "old", false),
            ("password-file=password\n# Secrets: other", "old", true),
        ] {
            std::fs::write(folder.path().join("node-members.conf"), format!("user application on {rules}"))
                .unwrap();
            std::fs::write(folder.path().join("password"), password).unwrap();
            assert_eq!(change(&revision, folder.path()).unwrap().is_some(), is_refused, "{rules} {password}");
        }
    }
}
