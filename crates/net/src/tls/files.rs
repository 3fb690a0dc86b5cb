//! Reads PEM files in the forms found in practice, and names the cause when a file is something else.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use pem::Pem;
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::{Settings, SetupError};

/// The largest file that is read. A system's whole bundle of authorities has a quarter of a megabyte.
const MOST_BYTES: u64 = 16 << 20;

/// A file, and the directive that names it.
#[derive(Clone, Copy, Debug)]
pub(super) struct File<'a> {
    pub directive: &'static str,
    pub path: &'a Path,
}

impl File<'_> {
    /// An error about this file. `cause` continues a sentence that starts with the file's name.
    pub fn error(self, cause: impl std::fmt::Display) -> SetupError {
        SetupError { directive: self.directive, why: format!("{} {cause}.", self.path.display()) }
    }

    /// The file's PEM blocks. Text around them is skipped.
    pub fn blocks(self) -> Result<Vec<Pem>, SetupError> {
        let bytes = self.read()?;
        let blocks = pem::parse_many(&bytes)
            .map_err(|error| self.error(format!("is damaged ({error}). Copy it again")))?;
        let begun = bytes.windows(11).filter(|window| window == b"-----BEGIN ").count();
        if begun > blocks.len() {
            return Err(self.error("is cut short: a BEGIN line has no END line. Copy it again"));
        }
        match bytes[..] {
            _ if !blocks.is_empty() => Ok(blocks),
            [] => Err(self.error("is empty. Copy it again")),
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err(self.error("is saved as UTF-16. Save it as UTF-8")),
            [0x30, ..] => Err(self.error(
                "is binary (DER or PKCS #12). Convert it to PEM with 'openssl x509 -inform der', \
                 'openssl pkey -inform der' or 'openssl pkcs12'",
            )),
            _ => Err(self.error("has no line '-----BEGIN …-----'. Name a PEM file")),
        }
    }

    /// The certificates in the file, in their order; at least one.
    pub fn certificates(self) -> Result<Vec<CertificateDer<'static>>, SetupError> {
        let blocks = self.blocks()?;
        let mut certificates = Vec::new();
        for block in &blocks {
            if matches!(block.tag(), "CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE") {
                let der = block.contents();
                // In a trusted certificate, OpenSSL's own settings follow the certificate.
                let (rest, _) = X509Certificate::from_der(der).map_err(|error| {
                    let number = certificates.len() + 1;
                    self.error(format!("has a damaged certificate (number {number}: {error}). Copy it again"))
                })?;
                certificates.push(der[..der.len() - rest.len()].to_vec().into());
            }
        }
        if certificates.is_empty() {
            let found = blocks[0].tag().escape_debug();
            return Err(
                self.error(format!("holds a {found}, and no certificate. Name the certificate's file"))
            );
        }
        Ok(certificates)
    }

    fn read(self) -> Result<Vec<u8>, SetupError> {
        let unreadable = |error: std::io::Error| {
            let fix = match error.kind() {
                ErrorKind::PermissionDenied => "Let the user that this program runs as read it",
                _ => "Check the path",
            };
            self.error(format!("cannot be read: {error}. {fix}"))
        };
        // Reading a pipe or a device might never end.
        match fs::metadata(self.path).map_err(unreadable)? {
            found if !found.is_file() => Err(self.error("is not a regular file. Name a PEM file")),
            found if found.len() > MOST_BYTES => Err(self.error("is larger than 16 MB. Name a PEM file")),
            _ => fs::read(self.path).map_err(unreadable),
        }
    }
}

/// The entries of a folder, sorted.
pub(super) fn entries(folder: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut paths: Vec<_> = fs::read_dir(folder)?.flatten().map(|entry| entry.path()).collect();
    paths.sort();
    Ok(paths)
}

/// A fingerprint of all files that the TLS settings name. It changes when one is written or replaced, or a link to it
/// gets another target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fingerprint(Vec<Option<(u64, u64, i64, i64)>>);

impl Fingerprint {
    pub fn of(settings: &Settings) -> Fingerprint {
        let Settings { cert_file, key_file, client_cert_file, client_key_file, ca_cert_file, .. } = settings;
        let named = [cert_file, key_file, client_cert_file, client_key_file, ca_cert_file];
        let in_folder = settings.ca_cert_dir.as_deref().and_then(|folder| entries(folder).ok());
        let state = |path: &PathBuf| {
            fs::metadata(path).ok().map(|file| (file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
        };
        Fingerprint(named.into_iter().flatten().chain(in_folder.iter().flatten()).map(state).collect())
    }
}
