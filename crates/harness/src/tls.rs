//! TLS for everything that this process starts and dials.
//!
//! The choice is one for the whole process, so no verb has to pass it on. After [`Tls::require`], each new server has its
//! plain port off and demands client certificates, and each new connection of [`client`](crate::client) is encrypted. A
//! test that requires TLS therefore needs a process of its own.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use redoubt_net::tls::authority::Authority;
use redoubt_net::tls::{Certificates, Purpose};

use crate::error::{LabError, Result};

static REQUIRED: OnceLock<Tls> = OnceLock::new();

/// A new authority's certificate, and one certificate that all servers and clients share.
#[derive(Debug, Clone)]
pub struct Tls {
    /// The file with the authority's certificate.
    pub ca_cert_file: PathBuf,
    /// The file with the shared certificate.
    pub cert_file: PathBuf,
    /// The file with the shared certificate's private key.
    pub key_file: PathBuf,
    /// The certificate files, loaded for the lab's own connections.
    pub certificates: Certificates,
}

impl Tls {
    /// Writes the certificate files into `folder`, which has to be an absolute path and to outlive the servers.
    pub fn issue(folder: &Path) -> Result<Tls> {
        let settings = Authority::new("Redoubt lab authority")
            .and_then(|authority| authority.equip(folder, "lab", &["localhost", "127.0.0.1"]))
            .map_err(LabError::file("write certificates into", folder))?;
        let certificates = Certificates::load(&settings, Purpose::Client)
            .map_err(|error| LabError::Other(format!("cannot load the lab's own certificate: {error}")))?;
        let [ca_cert_file, cert_file, key_file] =
            [settings.ca_cert_file, settings.cert_file, settings.key_file].map(Option::unwrap_or_default);
        Ok(Tls { ca_cert_file, cert_file, key_file, certificates })
    }

    /// Makes this process use only TLS from now on.
    ///
    /// # Panics
    /// Panics if the process requires TLS already.
    pub fn require(&self) {
        assert!(REQUIRED.set(self.clone()).is_ok(), "a process chooses its certificates once");
    }

    /// The directives that name the certificate files, each with its value.
    pub fn directives(&self) -> [(&'static str, String); 3] {
        [
            ("tls-ca-cert-file", &self.ca_cert_file),
            ("tls-cert-file", &self.cert_file),
            ("tls-key-file", &self.key_file),
        ]
        .map(|(directive, path)| (directive, path.display().to_string()))
    }
}

/// The certificate files in use, if this process uses TLS.
pub fn required() -> Option<&'static Tls> {
    REQUIRED.get()
}

/// The certificates for a new connection; `None` if connections are plain.
pub fn certificates() -> Option<&'static Certificates> {
    required().map(|tls| &tls.certificates)
}

/// The flags with which redis-cli and the cluster verbs reach the lab's servers; none without TLS.
pub fn flags() -> Vec<String> {
    let Some(tls) = required() else { return Vec::new() };
    let [ca, cert, key] = tls.directives().map(|(_, path)| path);
    ["--tls", "--cacert", &ca, "--cert", &cert, "--key", &key].map(String::from).into()
}
