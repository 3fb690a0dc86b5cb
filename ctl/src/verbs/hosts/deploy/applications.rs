//! Checks that applications get in: a new connection with the files in `application/`, after each host's change and at the end.

use redoubt_admin::deployment::Member;
use redoubt_admin::link::{Link, Login, is_error};
use redoubt_admin::{Result, error};
use redoubt_net::tls::{Certificates, Purpose, Settings};

use crate::ctl::Ctl;
use crate::folder::Folder;
use crate::folder::files::{CA_CERTIFICATE, roots_in};

/// Fails unless each of these members that answers admits an application with the folder's files.
pub fn demand_entry<'a>(ctl: &Ctl, folder: &Folder, members: impl Iterator<Item = &'a Member>) -> Result {
    let path = folder.application_path();
    if !has_login(folder) {
        return Ok(());
    }
    connect(ctl, folder, members).map_err(|why| {
        error!(
            "An application cannot connect with the files in {0}. {why}\nMake those files and the members' agree. If no \
             application logs in with them, delete {0}/{1}.",
            path.display(),
            login_file(folder).unwrap_or("password")
        )
    })
}

/// Whether the folder says how applications log in. An operator whose applications have other users deletes that file.
pub fn has_login(folder: &Folder) -> bool {
    login_file(folder).is_none_or(|name| folder.of_applications(name).is_some())
}

/// The file with which applications prove who they are, if they have to.
pub fn login_file(folder: &Folder) -> Option<&'static str> {
    match (&folder.blueprint.passwords, folder.blueprint.tls) {
        (Some(_), _) => Some("password"),
        (None, true) => Some("application.key"),
        (None, false) => None,
    }
}

fn connect<'a>(ctl: &Ctl, folder: &Folder, members: impl Iterator<Item = &'a Member>) -> Result {
    let (blueprint, path) = (&folder.blueprint, folder.application_path());
    let mut settings = Settings {
        ca_cert_file: Some(path.join(CA_CERTIFICATE)),
        auto_reload_interval_secs: 0,
        ..Settings::default()
    };
    let mut login = Login::default();
    if let Some(password) = blueprint.passwords.as_ref().and(folder.of_applications("password")) {
        login = Login {
            user: Some("application".into()),
            password: Some(password.trim_end_matches(['\r', '\n']).into()),
        };
    } else {
        (settings.cert_file, settings.key_file) =
            (Some(path.join("application.crt")), Some(path.join("application.key")));
    }
    let tls = blueprint
        .tls
        .then(|| Certificates::load(&settings, Purpose::Client))
        .transpose()
        .map_err(|it| it.why)?;
    if blueprint.tls && folder.of_applications(CA_CERTIFICATE).is_some_and(|text| roots_in(&text).is_empty())
    {
        return Err(error!(
            "{CA_CERTIFICATE} has no root certificate, and most libraries need one. Append it."
        ));
    }
    for member in members.filter(|member| member.answers()) {
        let link = Link::open(&member.address, &login, tls.as_ref(), ctl.timeout)?;
        // Other errors, such as LOADING, tell of the member's state, and not of the login.
        let reply = link.try_call("PING")?;
        if ["NOAUTH", "NOPERM", "DENIED"].iter().any(|word| is_error(&reply, word)) {
            link.accept(reply)?;
        }
        if member.is_certified_for(&member.address.host) == Some(false) {
            return Err(error!(
                "The certificate of {member} lacks that address, which most libraries check."
            ));
        }
    }
    Ok(())
}
