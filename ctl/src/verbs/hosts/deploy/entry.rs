//! Gives the tool the logins and certificates with which it reaches one group of a folder.

use redoubt_admin::access::Access;
use redoubt_admin::link::Address;
use redoubt_admin::{Result, error};
use tempfile::TempDir;

use crate::ctl::Ctl;
use crate::folder::blueprint::Host;
use crate::folder::files::{CTL, Files, TRUSTED};
use crate::folder::{self, Folder};

/// Has `ctl` reach the group that `folder` shows, at these hosts in their order.
pub fn enter(ctl: &mut Ctl, folder: &Folder, hosts: &[Host], identity: &Files, trusted: &str) -> Result {
    let mut own = folder.hosts[&hosts[0].name].clone();
    own.extend(identity.clone().into_iter().filter(|(name, _)| name.starts_with("tls/")));
    own.insert(TRUSTED.into(), trusted.into());
    // The files are read at once. They are gone before a kill could leave them behind.
    let scratch =
        TempDir::new().map_err(|why| error!("Cannot make a temporary folder: {why}. Set TMPDIR."))?;
    folder::write(scratch.path(), &own)?;
    let mut access = Access::load(Some(&scratch.path().join(CTL)))?;
    let members = hosts.iter().flat_map(|host| {
        let ports = folder.blueprint.entry_ports(host);
        ports.into_iter().map(|port| Address { host: host.address.to_string(), port })
    });
    access.tls.reads_once = true;
    access.addresses = members.collect();
    access.file = Some(folder.path.join(&hosts[0].name).join(folder.lens().path_of(CTL)));
    ctl.enter_with(access)
}

/// Like [`enter`], with all hosts and the folder's own certificates.
pub fn enter_as_deployed(ctl: &mut Ctl, folder: &Folder) -> Result {
    let hosts = &folder.blueprint.hosts;
    let own = &folder.hosts[&hosts[0].name];
    enter(ctl, folder, hosts, own, own.get(TRUSTED).map_or("", String::as_str))
}
