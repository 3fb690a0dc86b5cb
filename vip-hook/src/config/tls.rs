//! The section `tls`, which encrypts every link to the node and to the Sentinels.
//!
//! Reading the configuration does not read the files that it names: `notify` runs as the Sentinel's user, which needs no key.

use std::hash::{Hash, Hasher};
use std::path::PathBuf;

use redoubt_net::tls::{Certificates, Checked, Purpose, Settings, SetupError};
use redoubt_wire::secret::Secret;
use serde::{Deserialize, Deserializer};

use super::Config;
use super::scalar::{Text, Word};

/// The keys of the section `tls`. Each has the meaning of a node's directive with `tls-` before its name.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Section {
    ca_cert_file: Option<Word<PathBuf>>,
    ca_cert_dir: Option<Word<PathBuf>>,
    cert_file: Option<Word<PathBuf>>,
    key_file: Option<Word<PathBuf>>,
    key_file_pass: Option<Word<Text>>,
    expected_peer_name: Option<Word<Text>>,
    protocols: Option<Word<Text>>,
    ciphers: Option<Word<Text>>,
    ciphersuites: Option<Word<Text>>,
}

impl Section {
    /// Reads the section `tls`. An empty one still asks for TLS, and must not pass for a missing one.
    pub(super) fn even_if_empty<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Section>, D::Error> {
        Section::deserialize(from).map(Some)
    }

    pub(super) fn into_settings(self) -> Settings {
        let path = |word: Option<Word<PathBuf>>| word.map(|word| word.0);
        let text = |word: Option<Word<Text>>| word.map(|word| word.0.0).unwrap_or_default();
        Settings {
            ca_cert_file: path(self.ca_cert_file),
            ca_cert_dir: path(self.ca_cert_dir),
            cert_file: path(self.cert_file),
            key_file: path(self.key_file),
            key_file_pass: self.key_file_pass.map(|word| Secret(word.0.0.into())),
            expected_peer_name: text(self.expected_peer_name).split_whitespace().map(str::to_owned).collect(),
            protocols: text(self.protocols),
            ciphers: text(self.ciphers),
            ciphersuites: text(self.ciphersuites),
            ..Settings::default()
        }
    }
}

/// The program's certificates, which all of its links share. All values compare equal, so that a reload with other
/// files keeps the links.
#[derive(Clone, Debug, Default)]
pub struct Shared(pub Certificates);

impl PartialEq for Shared {
    fn eq(&self, _: &Shared) -> bool {
        true
    }
}

impl Eq for Shared {}

impl Hash for Shared {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Config {
    /// Reads and checks the files that the section `tls` names, if there is one.
    ///
    /// # Errors
    /// Returns a message that names the key, the file, the cause and the fix.
    pub fn read_tls_files(&self) -> Result<Option<Checked>, String> {
        let purpose = if self.http.tls { Purpose::Member } else { Purpose::Client };
        self.tls.as_ref().map(|settings| Checked::read(settings, purpose)).transpose().map_err(in_keys)
    }

    /// Loads the certificates that the section `tls` names, and starts the thread that renews them.
    ///
    /// # Errors
    /// Fails as [`Config::read_tls_files`] does.
    pub fn load_certificates(&self) -> Result<(), String> {
        self.certificates.0.replace(self.read_tls_files()?);
        Ok(())
    }

    /// Makes all links use `certificates`, if there is a section `tls`.
    pub fn share(&mut self, certificates: Shared) {
        let tls = self.tls.is_some().then(|| certificates.clone());
        for master in &mut self.masters {
            master.node_login.tls.clone_from(&tls);
            master.sentinel_login.tls.clone_from(&tls);
        }
        self.certificates = certificates;
    }
}

/// The text of a TLS setup error, with the keys of the section `tls` instead of directive names.
fn in_keys(error: SetupError) -> String {
    let key = |directive: &str| directive.replacen("tls-", "tls.", 1);
    Settings::DIRECTIVES
        .iter()
        .fold(error.to_string(), |text, directive| text.replace(directive, &key(directive)))
}
