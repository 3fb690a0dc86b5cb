//! The way in for the fuzz targets of certificate chains and private keys.

use std::path::Path;
use std::sync::Arc;

use pem::Pem;
use redoubt_wire::secret::Secret;
use rustls::crypto::ring;
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::files::File;
use super::keys;
use super::verify::{Trusted, Verifier};

/// Reads certificates in DER: a peer's, those that it sends along, and last the trusted one. Returns whether the peer
/// is the member `node.example.test`.
pub fn chain(mut bytes: &[u8]) -> bool {
    let (mut chain, mut parsed) = (Vec::new(), Vec::new());
    while let Ok((rest, certificate)) = X509Certificate::from_der(bytes) {
        chain.push(CertificateDer::from(bytes[..bytes.len() - rest.len()].to_vec()));
        parsed.push(certificate);
        bytes = rest;
    }
    let (Some(root_der), [leaf, .., root]) = (chain.pop(), &parsed[..]) else { return false };
    let mut trusted = Trusted::default();
    trusted.add(&root_der, root);
    let verifier = Verifier {
        trusted: Arc::new(trusted),
        #[allow(deprecated, reason = "the programs have this provider too")]
        algorithms: ring::default_provider().signature_verification_algorithms,
        names: vec!["node.example.test".into()],
        allows_anonymous_clients: false,
        accepts_any_server: false,
    };
    // The fuzzer cannot sign what it has changed, so the authorities' limits are also checked without the signatures.
    let _ = verifier.check_path(leaf, &Vec::from_iter(&parsed[1..]));
    verifier.try_own(&chain, true, true).is_ok()
}

/// Reads a key with the passphrase `secret`, in PEM or as the DER of an encrypted one. Returns whether it can sign.
pub fn key(bytes: &[u8]) -> bool {
    let block = pem::parse(bytes).unwrap_or_else(|_| Pem::new("ENCRYPTED PRIVATE KEY", bytes));
    let file = File { directive: "tls-key-file", path: Path::new("key") };
    // The real limit allows seconds of work for one key.
    let key = keys::decode(file, &block, Some(&Secret(b"secret".to_vec())), 256);
    key.is_ok_and(|key| ring::sign::any_supported_type(&key).is_ok())
}

#[cfg(test)]
mod tests {
    use std::fs;

    #[test]
    fn the_seeds_are_accepted() {
        for (target, read) in [("tls_chain", super::chain as fn(&[u8]) -> bool), ("tls_key", super::key)] {
            for seed in
                fs::read_dir(format!("{}/../../fuzz/seeds/{target}", env!("CARGO_MANIFEST_DIR"))).unwrap()
            {
                let path = seed.unwrap().path();
                assert!(read(&fs::read(&path).unwrap()), "{}", path.display());
            }
        }
    }
}
