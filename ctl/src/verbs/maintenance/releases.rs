//! The releases that cannot run beside this one, and so cannot be upgraded to it one member at a time.

use redoubt_admin::deployment::Deployment;
use redoubt_admin::{Result, printable_error};

pub const UPGRADE_FIRST: &str = "Upgrade to 0.5 first, with the redoubtctl and the packages of 0.5.";

/// Whether a version is of a release before 0.5.
pub fn is_too_old(version: &str) -> bool {
    ["0.1.", "0.2.", "0.3.", "0.4."].iter().any(|release| version.starts_with(release))
}

/// Fails if a member still runs such a release, whatever its host has installed.
pub fn demand_recent(deployment: &Deployment) -> Result {
    match deployment.members().find(|member| is_too_old(&member.info.redoubt_version)) {
        Some(member) => Err(printable_error!("{member} runs {}. {UPGRADE_FIRST}", member.version())),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_member_of_an_earlier_release_is_enough() {
        let mut deployment = Deployment::planned(&[vec!["a", "b"]], false);
        for (version, is_refused) in [("", false), ("0.4.0", true), ("0.5.0", false), ("0.10.0", false)] {
            deployment.nodes[1].member.info.redoubt_version = version.into();
            assert_eq!(demand_recent(&deployment).is_err(), is_refused, "{version}");
        }
    }
}
