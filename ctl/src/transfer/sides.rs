//! The two deployments of a verb that compares or moves data, as its command line names them.
//!
//! A side is an ADDRESS, to which the options of all verbs apply, or `@FILE`, a `redoubtctl.conf` that says everything
//! about that side.

use std::path::Path;

use redoubt_admin::access::Access;
use redoubt_admin::deployment::side::Side;
use redoubt_admin::{Result, error, groups};

use crate::ctl::Ctl;

/// The text that `--help` of such a verb ends with.
pub const HELP: &str = "\
Each deployment is an ADDRESS or @FILE. An ADDRESS is a server, a Sentinel or a node of a cluster: HOST:PORT,
redis://[USER[:PASSWORD]@]HOST[:PORT], or rediss://… for TLS. The common options apply to each ADDRESS;
REDOUBTCTL_SECOND_AUTH gives the second one another password, and --askpass asks for each. @FILE is a redoubtctl.conf
with the addresses, logins and certificates of one deployment, to which nothing else applies. It may be the
folder of `init`, and @FOLDER:GROUP names one of its groups.";

/// The password of the second deployment, if it is not that of the first.
const SECOND_AUTH: &str = "REDOUBTCTL_SECOND_AUTH";

/// The two deployments that the command line names. Nothing is connected yet.
pub fn both(ctl: &Ctl, first: &str, second: &str) -> Result<[Side; 2]> {
    let mut accesses = [access_to(ctl, Some(first))?, second_access(ctl, second)?];
    let is_file = [first, second].map(|text| text.starts_with('@'));
    if is_file == [true, true] {
        refuse_unused_options(ctl)?;
    }
    // Certificates on the command line may be meant for one rediss:// beside one redis://.
    if (0..2).any(|at| !is_file[at] && accesses[at].tls.tls) {
        accesses.iter_mut().filter(|it| !it.tls.tls).for_each(|it| it.tls = Default::default());
    }
    let [first, second] = accesses;
    Ok([enter(ctl, first, is_file[0])?, enter(ctl, second, is_file[1])?])
}

/// The one deployment that the command line names, or else the default file. Nothing is connected yet.
pub fn only(ctl: &Ctl, text: Option<&str>) -> Result<Side> {
    alone(ctl, access_to(ctl, text)?, text.is_some_and(|text| text.starts_with('@')))
}

/// The second deployment of a command line that has a file of data in the place of the first.
pub fn after_file(ctl: &Ctl, text: &str) -> Result<Side> {
    alone(ctl, second_access(ctl, text)?, text.starts_with('@'))
}

fn alone(ctl: &Ctl, access: Access, is_file: bool) -> Result<Side> {
    if is_file {
        refuse_unused_options(ctl)?;
    }
    enter(ctl, access, is_file)
}

fn enter(ctl: &Ctl, access: Access, is_file: bool) -> Result<Side> {
    Side::new(ctl, access, ctl.options.askpass && !is_file)
}

fn second_access(ctl: &Ctl, text: &str) -> Result<Access> {
    let mut access = access_to(ctl, Some(text))?;
    // A password in a URL overrides the environment, as it does for the first deployment.
    if let Ok(password) = std::env::var(SECOND_AUTH)
        && !text.starts_with('@')
        && password_in(text).is_none()
    {
        access.login.password = Some(password);
    }
    Ok(access)
}

fn access_to(ctl: &Ctl, text: Option<&str>) -> Result<Access> {
    let Some(file) = text.and_then(|text| text.strip_prefix('@')) else {
        ctl.demand_group()?;
        return Access::from_options(&ctl.options, text);
    };
    let access = Access::load(Some(&groups::file_of(Path::new(file))?))?;
    match access.addresses.is_empty() {
        true => Err(error!("{file} names no member. Write `address HOST:PORT` into it.")),
        false => Ok(access),
    }
}

fn password_in(address: &str) -> Option<String> {
    let mut access = Access::default();
    access.aim_at(address).ok().and(access.login.password)
}

/// Fails if the command line has a login or certificates, although files say everything.
fn refuse_unused_options(ctl: &Ctl) -> Result {
    let options = &ctl.options;
    let is_typed = options.pass.is_some() && options.pass != std::env::var("REDISCLI_AUTH").ok();
    let names = [&options.user, &options.sentinel_user, &options.master_name, &options.group];
    let has_tls = !matches!(options.tls.clone().load(), Ok(None));
    match is_typed || options.askpass || has_tls || names.iter().any(|name| name.is_some()) {
        true => {
            Err("Options for logins, names and TLS do not apply to @FILE. Write them into the file.".into())
        }
        false => Ok(()),
    }
}
