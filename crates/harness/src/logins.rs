//! The certificates and passwords with which the lab reaches the servers that `redoubtctl init` has configured.
//!
//! They are registered by address, so no caller of [`client`](crate::client) has to pass them on. Any other address gets
//! no password, and the process's own choice of [`tls`].

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use parking_lot::Mutex;
use redoubt_net::tls::{Certificates, Purpose, Settings};
use serde_json::Value;

use crate::error::{LabError, Result};
use crate::json::read_json;
use crate::tls;

/// For each address, a login for each [`User`].
static KNOWN: Mutex<BTreeMap<SocketAddr, [Login; 2]>> = Mutex::new(BTreeMap::new());

#[derive(Debug, Clone, Copy)]
pub enum User {
    /// The lab itself, with all rights.
    Administrator,
    /// The load, with what `init` gives to applications.
    Application,
}

#[derive(Debug, Clone)]
pub struct Login {
    /// `None` if the connection is plain.
    pub certificates: Option<Certificates>,
    /// The user's name and password, if the server asks for them.
    pub credentials: Option<(&'static str, String)>,
}

impl Login {
    pub fn at(addr: SocketAddr, user: User) -> Login {
        let known = KNOWN.lock().get(&addr).map(|logins| logins[user as usize].clone());
        known.unwrap_or_else(|| Login { certificates: tls::certificates().cloned(), credentials: None })
    }
}

/// Keeps a deployment's logins registered until it is dropped.
#[derive(Debug)]
pub struct Registered(Vec<SocketAddr>);

/// Registers the logins in `folder`, which `redoubtctl init` has written.
pub fn register(folder: &Path, nodes: &[SocketAddr], sentinels: &[SocketAddr]) -> Result<Registered> {
    let blueprint: Value = read_json(&folder.join("deployment.json"))?;
    let credentials = |user, key: &str| Some((user, blueprint["passwords"][key].as_str()?.to_string()));
    let host = blueprint["hosts"][0]["name"].as_str().unwrap_or_default();
    let certificates = |stem: &str| {
        let file = |ending| Some(folder.join(format!("{stem}.{ending}"))).filter(|file| file.exists());
        let ca_cert_file = Some(folder.join("ca.crt"));
        let settings =
            Settings { ca_cert_file, cert_file: file("crt"), key_file: file("key"), ..Settings::default() };
        let loaded = (blueprint["tls"] == true).then(|| Certificates::load(&settings, Purpose::Client));
        loaded.transpose().map_err(|error| {
            LabError::Other(format!("cannot load the certificates in {}: {error}", folder.display()))
        })
    };
    let member = certificates(&format!("{host}/tls/host"))?;
    let application = Login {
        certificates: certificates("application/application")?,
        credentials: credentials("application", "application"),
    };
    for (addrs, key) in [(nodes, "nodes"), (sentinels, "sentinels")] {
        let administrator = Login { certificates: member.clone(), credentials: credentials("default", key) };
        KNOWN.lock().extend(addrs.iter().map(|addr| (*addr, [administrator.clone(), application.clone()])));
    }
    Ok(Registered([nodes, sentinels].concat()))
}

/// Registers a proxy, which takes the passwords of the node at `behind`, and no TLS.
pub fn register_proxy(addr: SocketAddr, behind: SocketAddr) -> Registered {
    let logins = [User::Administrator, User::Application]
        .map(|user| Login { certificates: None, ..Login::at(behind, user) });
    KNOWN.lock().insert(addr, logins);
    Registered(vec![addr])
}

impl Drop for Registered {
    fn drop(&mut self) {
        KNOWN.lock().retain(|addr, _| !self.0.contains(addr));
    }
}
