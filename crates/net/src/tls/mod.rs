//! TLS for every link of every program, over rustls.
//!
//! A program has one [`Certificates`]. It reads the files that its [`Settings`] name, and reads them again when they change. Listeners
//! and outgoing links ask it for each handshake, so a renewal reaches all of them at once, and open connections continue.
//!
//! As in Redis, a peer is trusted if a trusted authority has signed its certificate. Nodes do not check the address that they
//! have dialled, since they move between addresses. Sentinels and the tool do (`identity.rs`), and `tls-expected-peer-name` narrows
//! the trust to certain names.

#[cfg(any(test, feature = "authority"))]
pub mod authority;
mod certificate;
mod ciphers;
mod constraints;
pub(crate) mod failure;
mod files;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod identity;
mod keys;
mod loaded;
mod peer;
mod renewal;
mod resumption;
pub(crate) mod session;
mod settings;
#[cfg(test)]
mod tests;
mod verify;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

pub use certificate::Certificate;
use loaded::Loaded;
use parking_lot::Mutex;
pub use peer::Peer;
use rustls::pki_types::ServerName;
use session::Session;
pub use settings::{AuthClients, ClientUser, Settings};

/// The first byte of every TLS connection. It begins neither a command nor a message of the bus.
#[cfg(feature = "tokio")]
pub(crate) const HANDSHAKE_RECORD: u8 = 0x16;

/// Whether the first `input` of a plain connection is the start of a TLS handshake. If so, that is logged, at a bounded rate. The
/// connection should then be closed, or its peer would wait for an answer until its timeout.
#[cfg(feature = "tokio")]
pub fn is_stray_handshake(input: &[u8], peer: impl FnOnce() -> Option<std::net::SocketAddr>) -> bool {
    let is_handshake = input.starts_with(&[HANDSHAKE_RECORD, 3]);
    if let Some(peer) = is_handshake.then(peer).flatten() {
        failure::log(
            peer,
            &io::Error::other(
                "it speaks TLS, and this port does not. Set tls-port here, or turn TLS off there",
            ),
        );
    }
    is_handshake
}

/// The reason why TLS cannot be set up: the directive to blame, and a sentence with the file, the cause and the fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{directive}: {why}")]
pub struct SetupError {
    /// The name of the directive, such as `tls-key-file`.
    pub directive: &'static str,
    /// A sentence that names the file, the cause and the fix.
    pub why: String,
}

/// A program's role in TLS, which decides the files that it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The program only dials. It needs an authority, and a certificate only if the servers ask for one.
    Client,
    /// The program only listens. It needs a certificate, and an authority if it asks clients for theirs.
    Server,
    /// The program listens and dials, and needs a certificate and an authority.
    Member,
}

/// The kind of peer that may connect to a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Clients, whose certificates are subject to `tls-auth-clients`.
    Clients,
    /// Other members, as on the cluster bus. They always need a certificate, with one of the expected names if there are any.
    Members,
}

/// A program's certificates. Clones share them. The default has none, and fails every handshake.
#[derive(Clone, Debug, Default)]
pub struct Certificates(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    loaded: Option<Arc<Loaded>>,
    /// The reason why the TLS files could not be reloaded after they changed.
    reload_error: Option<SetupError>,
    /// The thread that watches the files has been started.
    is_watched: bool,
}

/// TLS files that have been read and checked, and are not in use yet.
#[derive(Debug)]
pub struct Checked(Loaded);

impl Checked {
    /// Reads and checks the files that `settings` name. Relative paths are resolved now.
    pub fn read(settings: &Settings, purpose: Purpose) -> Result<Checked, SetupError> {
        Loaded::read(settings.clone().with_absolute_paths(), purpose).map(Checked)
    }

    /// Every error in `settings`, where [`Checked::read`] returns the first. For that, each part is also read alone.
    pub fn problems(settings: &Settings, purpose: Purpose) -> Vec<SetupError> {
        let Settings {
            cert_file,
            key_file,
            key_file_pass,
            ca_cert_file,
            ca_cert_dir,
            ciphers,
            ciphersuites,
            ..
        } = settings.clone();
        let Settings { client_cert_file, client_key_file, client_key_file_pass, .. } = settings.clone();
        let none = || Settings { insecure: true, ..Settings::default() };
        let parts = [
            Settings { cert_file, key_file, key_file_pass, ..none() },
            Settings { client_cert_file, client_key_file, client_key_file_pass, ..none() },
            Settings { ca_cert_file, ..none() },
            Settings { ca_cert_dir, ..none() },
            Settings { ciphers, ..none() },
            Settings { ciphersuites, ..none() },
        ];
        let Err(first) = Checked::read(settings, purpose) else { return Vec::new() };
        // A key is read only after its certificate, so its file is tried apart.
        let keys = [("tls-key-file", &settings.key_file), ("tls-client-key-file", &settings.client_key_file)];
        let of_keys = keys
            .into_iter()
            .filter_map(|(directive, path)| files::File { directive, path: path.as_deref()? }.blocks().err());
        let mut errors = vec![first];
        for error in parts.iter().filter_map(|part| Checked::read(part, Purpose::Client).err()).chain(of_keys)
        {
            if errors.iter().all(|known| known.directive != error.directive) {
                errors.push(error);
            }
        }
        errors
    }
}

impl Certificates {
    /// Reads the files that `settings` name, and puts them in force. See [`Certificates::replace`].
    pub fn load(settings: &Settings, purpose: Purpose) -> Result<Certificates, SetupError> {
        let certificates = Certificates::default();
        certificates.replace(Some(Checked::read(settings, purpose)?));
        Ok(certificates)
    }

    /// Certificates that no thread watches, for a connection before the program forks.
    pub(crate) fn unwatched(checked: Checked) -> Certificates {
        Certificates(Arc::new(Mutex::new(State { loaded: Some(Arc::new(checked.0)), ..State::default() })))
    }

    /// Installs other TLS files, or none, for all new connections.
    ///
    /// From then on a thread watches the files and warns of their expiry, so a program that forks has to do that first.
    pub fn replace(&self, checked: Option<Checked>) {
        let mut state = self.0.lock();
        state.loaded = checked.map(|checked| Arc::new(checked.0));
        state.reload_error = None;
        if state.loaded.is_some() && !std::mem::replace(&mut state.is_watched, true) {
            renewal::watch(Arc::downgrade(&self.0));
        }
    }

    /// Whether any TLS files are loaded.
    pub fn are_loaded(&self) -> bool {
        self.0.lock().loaded.is_some()
    }

    /// The fields of INFO's section `TLS`. Those about certificates have Valkey's names.
    pub fn info(&self) -> Vec<(String, String)> {
        let state = self.0.lock();
        let shown = state.loaded.as_ref().map_or([None; 3], |loaded| loaded.shown());
        let mut fields = Vec::new();
        for (kind, shown) in ["server", "client", "ca"].into_iter().zip(shown) {
            let certificate = shown.map(|shown| &shown.certificate);
            let left_secs = certificate.map_or(0, |c| (c.not_after - certificate::now()).max(0));
            let serial = certificate.map_or("none", |certificate| &certificate.serial);
            fields.push((format!("tls_{kind}_cert_serial"), serial.to_owned()));
            fields.push((format!("tls_{kind}_cert_expires_in_seconds"), left_secs.to_string()));
        }
        let status = if state.reload_error.is_some() { "err" } else { "ok" };
        fields.push(("tls_last_reload_status".into(), status.into()));
        fields
    }

    /// Creates a TLS session for a connection that was accepted.
    #[cfg(feature = "tokio")]
    pub(crate) fn accept(&self, audience: Audience) -> io::Result<Session> {
        let loaded = self.in_force()?;
        let config = match audience {
            Audience::Clients => &loaded.for_clients,
            Audience::Members => &loaded.for_members,
        };
        let connection = rustls::ServerConnection::new(config.clone().ok_or_else(not_set_up)?);
        Ok(Session::new(connection.map_err(io::Error::other)?.into()))
    }

    /// Creates a TLS session for a connection to `address`.
    pub(crate) fn connect(&self, address: IpAddr) -> io::Result<Session> {
        let loaded = self.in_force()?;
        let name = loaded.server_name.clone().unwrap_or(ServerName::from(address));
        let connection = rustls::ClientConnection::new(loaded.outgoing.clone(), name);
        Ok(Session::new(connection.map_err(io::Error::other)?.into()))
    }

    fn in_force(&self) -> io::Result<Arc<Loaded>> {
        self.0.lock().loaded.clone().ok_or_else(not_set_up)
    }
}

fn not_set_up() -> io::Error {
    io::Error::other("TLS is not set up here: set tls-port, tls-cert-file, tls-key-file and tls-ca-cert-file")
}
