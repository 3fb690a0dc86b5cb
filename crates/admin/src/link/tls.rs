//! The TLS flags, which are redis-cli's, and the certificates that they name.

use crate::{Error, Result, error};
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use clap::Args;
use redoubt_net::tls::{Certificates, Purpose, Settings, SetupError};
use redoubt_wire::secret::Secret;

/// The environment variable with the passphrase of `--key`. A flag would show it to other users.
const PASSPHRASE: &str = "REDOUBT_TLS_KEY_PASS";

/// The flag that corresponds to each TLS directive. A directive comes before any whose name is a prefix of its own.
const FLAGS: [(&str, &str); 6] = [
    ("tls-key-file-pass", PASSPHRASE),
    ("tls-key-file", "--key"),
    ("tls-cert-file", "--cert"),
    ("tls-ca-cert-file", "--cacert"),
    ("tls-ca-cert-dir", "--cacertdir"),
    ("tls-protocols", "--tls"),
];

// This struct has no doc comment, because that would become the help text of every command that has these flags.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "TLS")]
pub struct TlsFlags {
    /// The files are not watched for changes.
    #[arg(skip)]
    pub reads_once: bool,
    /// Connect with TLS
    #[arg(long, global = true)]
    pub tls: bool,
    /// The PEM file of the authorities that sign the nodes' certificates
    #[arg(long, global = true, value_name = "FILE")]
    pub cacert: Option<PathBuf>,
    /// A directory of such files
    #[arg(long, global = true, value_name = "DIR")]
    pub cacertdir: Option<PathBuf>,
    /// The certificate to show to the nodes
    #[arg(long, global = true, value_name = "FILE")]
    pub cert: Option<PathBuf>,
    /// Its key; a passphrase comes from REDOUBT_TLS_KEY_PASS
    #[arg(long, global = true, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// The host name to ask the nodes for
    #[arg(long, global = true, value_name = "HOST")]
    pub sni: Option<String>,
    /// Log in only at servers whose certificate has this name, as members do; may be repeated
    #[arg(long, global = true, value_name = "NAME")]
    pub expected_peer_name: Vec<String>,
    /// Accept any certificate
    #[arg(long, global = true)]
    pub insecure: bool,
    /// The ciphers of TLS 1.2, in OpenSSL's notation
    #[arg(long, global = true, value_name = "LIST")]
    tls_ciphers: Option<String>,
    /// The ciphers of TLS 1.3, with colons between them
    #[arg(long, global = true, value_name = "LIST")]
    tls_ciphersuites: Option<String>,
}

impl TlsFlags {
    /// Fills what these flags leave open from `defaults`, which count only if TLS is on in either.
    #[must_use]
    pub fn or(self, defaults: TlsFlags) -> TlsFlags {
        if !self.tls && !defaults.tls {
            return self;
        }
        // The name also holds under another `--cacert`, since the file's password does.
        let has_own_name = !self.expected_peer_name.is_empty();
        TlsFlags {
            tls: true,
            expected_peer_name: if has_own_name {
                self.expected_peer_name
            } else {
                defaults.expected_peer_name
            },
            cacert: self.cacert.or(defaults.cacert),
            cacertdir: self.cacertdir.or(defaults.cacertdir),
            cert: self.cert.or(defaults.cert),
            key: self.key.or(defaults.key),
            sni: self.sni.or(defaults.sni),
            ..self
        }
    }

    /// Reads the certificate files that the flags name. Returns `None` without `--tls`.
    pub fn load(self) -> Result<Option<Certificates>> {
        let settings = Settings {
            ca_cert_file: self.cacert,
            ca_cert_dir: self.cacertdir,
            cert_file: self.cert,
            key_file: self.key,
            server_name: self.sni,
            expected_peer_name: self.expected_peer_name,
            insecure: self.insecure,
            ciphers: self.tls_ciphers.unwrap_or_default(),
            ciphersuites: self.tls_ciphersuites.unwrap_or_default(),
            ..Settings::default()
        };
        if !self.tls {
            return match settings == Settings::default() {
                true => Ok(None),
                false => {
                    Err("The options of TLS have no effect without --tls. Add it, or leave them out.".into())
                }
            };
        }
        let key_file_pass = std::env::var_os(PASSPHRASE).map(|passphrase| Secret(passphrase.into_vec()));
        let auto_reload_interval_secs = if self.reads_once { 0 } else { settings.auto_reload_interval_secs };
        Certificates::load(
            &Settings { key_file_pass, auto_reload_interval_secs, ..settings },
            Purpose::Client,
        )
        .map(Some)
        .map_err(in_flags)
    }
}

/// Certificates that accept every server, to find out whether a port speaks TLS. Nothing may be sent with them.
pub fn for_probing() -> Option<Certificates> {
    Certificates::load(&Settings { insecure: true, ..Settings::default() }, Purpose::Client).ok()
}

/// The text of a TLS setup error, with flags instead of directive names.
fn in_flags(SetupError { directive, why }: SetupError) -> Error {
    let flag = FLAGS.iter().find(|(name, _)| *name == directive).map(|(_, flag)| (*flag).to_owned());
    let why = FLAGS.iter().fold(why, |why, (name, flag)| why.replace(name, flag));
    error!("{}: {why}", flag.unwrap_or_else(|| format!("--{directive}")))
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command, FromArgMatches};

    use super::TlsFlags;

    #[test]
    fn errors_name_flags_and_no_directives() {
        for (flags, start) in [
            ("--cacert ca.crt", "The options of TLS have no effect without --tls"),
            ("--tls", "--cacert: "),
            ("--tls --cacert /no/such/file", "--cacert: /no/such/file"),
            ("--tls --insecure --cert a.crt", "--key: "),
            ("--tls --insecure --tls-ciphers RC4", "--tls-ciphers: "),
            ("--tls --insecure --sni a/b", "--sni: "),
        ] {
            let program = TlsFlags::augment_args(Command::new("tool").no_binary_name(true));
            let flags = TlsFlags::from_arg_matches(&program.get_matches_from(flags.split(' '))).unwrap();
            let error = flags.load().unwrap_err().to_string();
            assert!(
                error.starts_with(start) && !error.contains("-file") && !error.contains("-dir"),
                "{error}"
            );
        }
    }
}
