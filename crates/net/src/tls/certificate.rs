//! A certificate's names and dates, and the check that its key and signature are strong enough.

use std::net::IpAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use x509_parser::oid_registry as oid;
use x509_parser::prelude::{ASN1Time, FromDer, GeneralName, X509Certificate};
use x509_parser::public_key::PublicKey;

use super::ClientUser;

/// The names and dates of a certificate. The names are a peer's text: escape them before they go into a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The subject's common name.
    pub common_name: Option<String>,
    /// The host names among the subject's alternative names.
    pub host_names: Vec<String>,
    /// The IP addresses among the subject's alternative names.
    pub addresses: Vec<IpAddr>,
    /// The URIs among the subject's alternative names.
    pub uris: Vec<String>,
    /// The serial number, in hexadecimal as OpenSSL prints it.
    pub serial: String,
    /// The start of the certificate's validity, as Unix time in seconds.
    pub not_before: i64,
    /// The end of the certificate's validity, as Unix time in seconds.
    pub not_after: i64,
}

impl Certificate {
    pub(super) fn of(parsed: &X509Certificate<'_>) -> Certificate {
        let alternative = parsed.subject_alternative_name().ok().flatten();
        let (mut host_names, mut addresses, mut uris) = (Vec::new(), Vec::new(), Vec::new());
        for name in alternative.iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::DNSName(name) => host_names.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => {
                    addresses.extend(<[u8; 4]>::try_from(*bytes).map(IpAddr::from));
                    addresses.extend(<[u8; 16]>::try_from(*bytes).map(IpAddr::from));
                }
                GeneralName::URI(uri) => uris.push((*uri).to_owned()),
                _ => {}
            }
        }
        let serial = parsed.serial.to_bytes_be().iter().map(|byte| format!("{byte:02X}")).collect();
        let common_name = parsed.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
        Certificate {
            common_name: common_name.map(str::to_owned),
            host_names,
            addresses,
            uris,
            serial,
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
        }
    }

    /// Whether the certificate is for one of the host names `expected`. The common name counts only if there is no other host name.
    pub fn has_name_in(&self, expected: &[String]) -> bool {
        self.names().iter().any(|own| expected.iter().any(|name| covers(own, name)))
    }

    /// The names under which the certificate's holder may be a user, by `tls-auth-clients-user`.
    pub fn user_names(&self, part: ClientUser) -> &[String] {
        match part {
            ClientUser::Off => &[],
            ClientUser::CommonName => self.common_name.as_slice(),
            ClientUser::Uri => &self.uris,
        }
    }

    pub(super) fn names(&self) -> &[String] {
        if self.host_names.is_empty() { self.common_name.as_slice() } else { &self.host_names }
    }

    /// Why the certificate is not valid at the time `now`, as the end of a sentence about it.
    pub(super) fn invalid_at(&self, now: i64) -> Option<String> {
        if now > self.not_after {
            Some(format!("expired on {}. Renew it", date(self.not_after)))
        } else if now < self.not_before {
            Some(format!("is not valid before {}. Check this host's clock", date(self.not_before)))
        } else {
            None
        }
    }
}

/// Whether a certificate's name, which may start with `*.`, stands for the host `name`.
fn covers(own: &str, name: &str) -> bool {
    let by_wildcard = own.strip_prefix("*.").zip(name.split_once('.'));
    own.eq_ignore_ascii_case(name)
        || by_wildcard
            .is_some_and(|(domain, (_, rest))| domain.contains('.') && domain.eq_ignore_ascii_case(rest))
}

pub(super) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der).ok().map(|(_, parsed)| parsed)
}

/// Whether the certificate names itself as its issuer.
pub(super) fn is_self_issued(parsed: &X509Certificate<'_>) -> bool {
    parsed.subject().as_raw() == parsed.issuer().as_raw()
}

/// Why the certificate's key or signature cannot be used, as the end of a sentence about it.
pub(super) fn weakness(parsed: &X509Certificate<'_>) -> Option<String> {
    const USE: &str = "Issue it again with an RSA key of 2048 to 4096 bits, or a P-256, P-384 or Ed25519 key";
    let key = parsed.public_key();
    let curve = key.algorithm.parameters.as_ref().and_then(|parameters| parameters.as_oid().ok());
    let is_usable = match key.parsed() {
        Ok(PublicKey::RSA(rsa)) if rsa.key_size() < 2048 => {
            return Some(format!("has a weak RSA key of {} bits. {USE}", rsa.key_size()));
        }
        Ok(PublicKey::RSA(_)) => true,
        Ok(PublicKey::EC(_)) => curve.is_some_and(|c| c == oid::OID_EC_P256 || c == oid::OID_NIST_EC_P384),
        _ => key.algorithm.algorithm == oid::OID_SIG_ED25519,
    };
    if !is_usable {
        return Some(format!("has a kind of key that is not supported. {USE}"));
    }
    // Nobody relies on the signature of a self-signed certificate.
    weak_signature(parsed).filter(|_| !is_self_issued(parsed))
}

/// Why a certificate's signature proves nothing, if so.
pub(super) fn weak_signature(parsed: &X509Certificate<'_>) -> Option<String> {
    let signature = &parsed.signature_algorithm.algorithm;
    let verifiable = [
        oid::OID_PKCS1_SHA256WITHRSA,
        oid::OID_PKCS1_SHA384WITHRSA,
        oid::OID_PKCS1_SHA512WITHRSA,
        oid::OID_PKCS1_RSASSAPSS,
        oid::OID_SIG_ECDSA_WITH_SHA256,
        oid::OID_SIG_ECDSA_WITH_SHA384,
        oid::OID_SIG_ED25519,
    ];
    (!verifiable.contains(signature)).then(|| {
        "is signed in a way that is not supported, such as SHA-1 or ECDSA with SHA-512. Issue it again with SHA-256".into()
    })
}

/// The Unix time in seconds.
pub(super) fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() as i64)
}

/// A Unix time as a date in UTC.
pub(super) fn date(unix_secs: i64) -> String {
    let Ok(time) = ASN1Time::from_timestamp(unix_secs) else { return format!("Unix time {unix_secs}") };
    let time = time.to_datetime();
    format!("{} {:02}:{:02} UTC", time.date(), time.hour(), time.minute())
}
