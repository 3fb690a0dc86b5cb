//! The checks of the section `tls`: the files can be used, the agent can read them again, and they do not expire soon.

use super::Findings;
use super::access::{self, User};
use crate::config::Config;
use crate::control::{Status, Tls};

/// The remaining validity, in seconds, below which a certificate gets a warning.
const NOTICE_SECS: u64 = 30 * 86_400;

/// Checks the TLS files, and puts them in force for the checks that follow. `status` is that of the agent, if one runs.
pub(super) fn check(config: &Config, status: Option<&Status>, findings: &mut Findings) {
    if let Err(error) = config.load_certificates() {
        findings.error("", error);
    }
    if let Some(tls) = Tls::of(&config.certificates.0) {
        let is_soon = tls.first_expiry_secs().is_some_and(|secs| secs < NOTICE_SECS);
        match is_soon {
            true => findings.warning("", format!("TLS: {tls}; renew the files, which takes no restart")),
            false => findings.note("", format!("TLS: {tls}")),
        }
    }
    let Some(status) = status else { return };
    if status.tls.is_some() != config.tls.is_some() && status.config_error.is_none() {
        findings.warning("", "the agent and the file differ in TLS: systemctl reload redoubt-vip-agent");
    }
    if status.tls.as_ref().is_some_and(|tls| tls.reload_failed) {
        findings.error(
            "",
            "the agent cannot use the changed TLS files, and goes on with the old ones: see its log",
        );
    }
    let Some((settings, user)) = config.tls.as_ref().zip(User::of_process(status.pid)) else { return };
    let paths = [&settings.ca_cert_file, &settings.ca_cert_dir, &settings.cert_file, &settings.key_file];
    for path in paths.into_iter().flatten() {
        if let Err(why) = access::may_read(&user, path) {
            let path = path.display();
            findings
                .error("", format!("the agent ({user}) cannot renew {path}: {why}; let its group read it"));
        }
    }
}
