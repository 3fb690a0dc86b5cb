//! The `tls-*` directives that say which files to read and what to offer. Each program decides itself which links use
//! TLS.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use redoubt_wire::secret::Secret;

/// `tls-auth-clients`: whether a client needs a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthClients {
    /// A client needs a certificate.
    Yes,
    /// A client is not asked for a certificate.
    No,
    /// A client needs no certificate, but one that it shows has to be valid.
    Optional,
}

/// `tls-auth-clients-user`: the part of a client's certificate that names its user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientUser {
    /// Certificates name no user.
    Off,
    /// The subject's common name.
    CommonName,
    /// A URI among the subject's alternative names.
    Uri,
}

/// The TLS settings of a program. Each field stands for the directive of its name with `tls-` before it, and has Redis's default.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// The program's certificate, followed by its intermediate authorities.
    pub cert_file: Option<PathBuf>,
    /// The key of `cert_file`.
    pub key_file: Option<PathBuf>,
    /// The passphrase of `key_file`.
    pub key_file_pass: Option<Secret>,
    /// Another certificate for outgoing links.
    pub client_cert_file: Option<PathBuf>,
    /// The key of `client_cert_file`.
    pub client_key_file: Option<PathBuf>,
    /// The passphrase of `client_key_file`.
    pub client_key_file_pass: Option<Secret>,
    /// A file of trusted authorities.
    pub ca_cert_file: Option<PathBuf>,
    /// A folder with files of trusted authorities.
    pub ca_cert_dir: Option<PathBuf>,
    /// Whether a client needs a certificate.
    pub auth_clients: AuthClients,
    /// The part of a client's certificate that names its user.
    pub auth_clients_user: ClientUser,
    /// The names of which another member's certificate must have one; empty for any.
    pub expected_peer_name: Vec<String>,
    /// The versions of TLS, separated by spaces; empty for 1.2 and 1.3.
    pub protocols: String,
    /// The ciphers of TLS 1.2, in OpenSSL's notation; empty for all.
    pub ciphers: String,
    /// The ciphers of TLS 1.3, separated by colons; empty for all.
    pub ciphersuites: String,
    /// The server's order of ciphers decides, not the client's.
    pub prefer_server_ciphers: bool,
    /// Clients may resume their sessions.
    pub session_caching: bool,
    /// The maximum number of sessions kept for clients that take no tickets; 0 for no limit.
    pub session_cache_size: u32,
    /// The time for which a session can be resumed.
    pub session_cache_timeout_secs: u32,
    /// The time between two checks whether the files have changed; 0 for none.
    pub auto_reload_interval_secs: u32,
    /// The host name that outgoing links ask for (SNI). Only command lines set it.
    pub server_name: Option<String>,
    /// Outgoing links accept any certificate. Only command lines set it.
    pub insecure: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            cert_file: None,
            key_file: None,
            key_file_pass: None,
            client_cert_file: None,
            client_key_file: None,
            client_key_file_pass: None,
            ca_cert_file: None,
            ca_cert_dir: None,
            auth_clients: AuthClients::Yes,
            auth_clients_user: ClientUser::Off,
            expected_peer_name: Vec::new(),
            protocols: String::new(),
            ciphers: String::new(),
            ciphersuites: String::new(),
            prefer_server_ciphers: false,
            session_caching: true,
            session_cache_size: 20480,
            session_cache_timeout_secs: 300,
            auto_reload_interval_secs: 1,
            server_name: None,
            insecure: false,
        }
    }
}

impl Settings {
    /// The directives that [`Settings::set`] takes.
    pub const DIRECTIVES: [&str; 19] = [
        "tls-cert-file",
        "tls-key-file",
        "tls-key-file-pass",
        "tls-client-cert-file",
        "tls-client-key-file",
        "tls-client-key-file-pass",
        "tls-ca-cert-file",
        "tls-ca-cert-dir",
        "tls-auth-clients",
        "tls-auth-clients-user",
        "tls-expected-peer-name",
        "tls-protocols",
        "tls-ciphers",
        "tls-ciphersuites",
        "tls-prefer-server-ciphers",
        "tls-session-caching",
        "tls-session-cache-size",
        "tls-session-cache-timeout",
        "tls-auto-reload-interval",
    ];

    /// Sets one of [`Settings::DIRECTIVES`]. Files and cipher lists are checked later, when they are loaded.
    ///
    /// # Errors
    /// A description of the valid values, worded as by Redis's CONFIG SET.
    pub fn set(&mut self, directive: &str, value: &[u8]) -> Result<(), String> {
        let path = || (!value.is_empty()).then(|| PathBuf::from(OsStr::from_bytes(value)));
        let secret = || (!value.is_empty()).then(|| Secret(value.to_vec()));
        let text = || String::from_utf8_lossy(value).into_owned();
        let word = text().to_ascii_lowercase();
        let one_of = |words: &str| format!("argument(s) must be one of the following: {words}");
        let yes_no = || match word.as_str() {
            "yes" => Ok(true),
            "no" => Ok(false),
            _ => Err("argument must be 'yes' or 'no'"),
        };
        let number = || {
            let number = word.parse::<i32>().ok().and_then(|number| u32::try_from(number).ok());
            number.ok_or("argument must be between 0 and 2147483647 inclusive")
        };
        match directive {
            "tls-cert-file" => self.cert_file = path(),
            "tls-key-file" => self.key_file = path(),
            "tls-key-file-pass" => self.key_file_pass = secret(),
            "tls-client-cert-file" => self.client_cert_file = path(),
            "tls-client-key-file" => self.client_key_file = path(),
            "tls-client-key-file-pass" => self.client_key_file_pass = secret(),
            "tls-ca-cert-file" => self.ca_cert_file = path(),
            "tls-ca-cert-dir" => self.ca_cert_dir = path(),
            "tls-auth-clients" => {
                self.auth_clients = match word.as_str() {
                    "no" => AuthClients::No,
                    "yes" => AuthClients::Yes,
                    "optional" => AuthClients::Optional,
                    _ => return Err(one_of("no, yes, optional")),
                }
            }
            "tls-auth-clients-user" => {
                self.auth_clients_user = match word.as_str() {
                    "cn" => ClientUser::CommonName,
                    "uri" => ClientUser::Uri,
                    "off" => ClientUser::Off,
                    _ => return Err(one_of("CN, URI, off")),
                }
            }
            "tls-expected-peer-name" => {
                self.expected_peer_name = text().split_whitespace().map(str::to_owned).collect();
            }
            "tls-protocols" => self.protocols = text(),
            "tls-ciphers" => self.ciphers = text(),
            "tls-ciphersuites" => self.ciphersuites = text(),
            "tls-prefer-server-ciphers" => self.prefer_server_ciphers = yes_no()?,
            "tls-session-caching" => self.session_caching = yes_no()?,
            "tls-session-cache-size" => self.session_cache_size = number()?,
            "tls-session-cache-timeout" => self.session_cache_timeout_secs = number()?,
            "tls-auto-reload-interval" => self.auto_reload_interval_secs = number()?,
            _ => return Err(format!("'{directive}' is no directive of TLS")),
        }
        Ok(())
    }

    /// Resolves relative paths, so that a renewal finds the files after the working directory has changed.
    pub(super) fn with_absolute_paths(mut self) -> Settings {
        let Settings {
            cert_file,
            key_file,
            client_cert_file,
            client_key_file,
            ca_cert_file,
            ca_cert_dir,
            ..
        } = &mut self;
        let paths = [cert_file, key_file, client_cert_file, client_key_file, ca_cert_file, ca_cert_dir];
        for path in paths.into_iter().flatten() {
            if let Ok(absolute) = std::path::absolute(&*path) {
                *path = absolute;
            }
        }
        self
    }
}
