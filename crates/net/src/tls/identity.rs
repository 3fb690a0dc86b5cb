//! Whether a server is the one that was called, for programs that send it a password.
//!
//! Under a shared authority, anybody with a certificate could otherwise answer at a node's address. As in Redis 8.12, the
//! certificate has to name the host, unless `tls-expected-peer-name` names the members. Many deployments have one
//! certificate for all hosts, without their addresses, so a name of the caller's own certificate will do as well. Any
//! certificate may have `localhost`, so that counts only if all names are the same.

use std::io::{self, ErrorKind};
use std::net::IpAddr;

use super::{Certificate, Certificates};

impl Certificates {
    /// Checks the certificate that was `shown` by the server at `ip`, which was called as `host`.
    ///
    /// # Errors
    /// The certificate is for another server.
    pub fn check_server(&self, shown: Option<Certificate>, host: &str, ip: IpAddr) -> io::Result<()> {
        let loaded = self.in_force()?;
        let (settings, ip) = (&loaded.settings, ip.to_canonical());
        if settings.insecure || !settings.expected_peer_name.is_empty() || ip.is_loopback() {
            return Ok(());
        }
        let Some(shown) = shown else {
            return Err(io::Error::new(ErrorKind::InvalidData, "it shows no certificate"));
        };
        let mut names = vec![settings.server_name.clone().unwrap_or_else(|| host.into())];
        names.extend(
            loaded
                .own_certificates()
                .flat_map(Certificate::names)
                .filter(|name| *name != "localhost")
                .cloned(),
        );
        let is_like_own =
            loaded.own_certificates().any(|own| own.names() == shown.names() && !own.names().is_empty());
        if is_like_own || shown.addresses.contains(&ip) || shown.has_name_in(&names) {
            return Ok(());
        }
        let text = format!(
            "its certificate is for {:?}, and not for {host}. If it belongs here, add that address to its certificate, or \
             put its name into tls-expected-peer-name (in redoubtctl: --expected-peer-name)",
            shown.names()
        );
        Err(io::Error::new(ErrorKind::InvalidData, text))
    }
}

#[cfg(all(test, feature = "authority"))]
mod tests {
    use super::super::authority::Authority;
    use super::super::{Purpose, Settings, certificate};
    use super::*;

    #[test]
    fn a_server_needs_the_called_name_or_one_of_the_caller() {
        let (folder, authority) = (tempfile::tempdir().unwrap(), Authority::new("tests").unwrap());
        let own = authority.equip(folder.path(), "all-hosts", &[]).unwrap();
        let accepts = |settings: &Settings, name: &str, hosts: &[&str], called: &str| {
            let pem = pem::parse(authority.issue(name, hosts).unwrap().certificate).unwrap();
            let shown = Certificate::of(&certificate::parse(pem.contents()).unwrap());
            let ip = called.parse().unwrap_or(IpAddr::from([10, 0, 0, 9]));
            Certificates::load(settings, Purpose::Client)
                .unwrap()
                .check_server(Some(shown), called, ip)
                .is_ok()
        };
        assert!(accepts(&own, "node", &["10.0.0.1"], "10.0.0.1"));
        let local = authority.equip(folder.path(), "admin", &["localhost", "admin.example"]).unwrap();
        assert!(!accepts(&local, "app", &["localhost", "app.example"], "10.0.0.1"));
        assert!(accepts(&local, "admin", &["localhost", "admin.example"], "10.0.0.1"));
        assert!(accepts(&own, "node", &["*.db.example"], "one.db.example"));
        assert!(accepts(&own, "all-hosts", &[], "10.0.0.1"));
        assert!(accepts(&own, "application", &[], "127.0.0.1"));
        assert!(!accepts(&own, "application", &[], "10.0.0.1"));
        assert!(!accepts(&own, "node", &["10.0.0.2", "two.db.example"], "10.0.0.1"));
        assert!(!accepts(&own, "node", &["two.db.example"], "one.db.example"));
        // The handshake has checked this name.
        assert!(accepts(
            &Settings { expected_peer_name: vec!["node".into()], ..own },
            "node",
            &[],
            "10.0.0.1"
        ));
    }
}
