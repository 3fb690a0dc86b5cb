//! `tls-protocols`, `tls-ciphers` and `tls-ciphersuites`, in OpenSSL's notation, applied to the ciphers that rustls has.
//!
//! rustls has AES-GCM and ChaCha20 with forward secrecy. As in OpenSSL, a name that matches nothing is skipped, and a list of which
//! nothing remains is refused.

use rustls::crypto::ring::cipher_suite::*;
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use super::SetupError;

/// The OpenSSL group names that cover all supported ciphers of TLS 1.2.
const GROUPS_OF_ALL: &str = "ALL DEFAULT HIGH TLSv1.2 ECDHE EECDH ECDH kECDHE kEECDH";

/// Each cipher of TLS 1.2 with its name and further groups, in OpenSSL's order. `RSA` means a key exchange there, and matches none.
fn of_tls12() -> [(SupportedCipherSuite, &'static str, &'static str); 6] {
    [
        (
            TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
            "ECDHE-ECDSA-AES256-GCM-SHA384",
            "aECDSA ECDSA AES AES256 AESGCM",
        ),
        (TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, "ECDHE-RSA-AES256-GCM-SHA384", "aRSA AES AES256 AESGCM"),
        (
            TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
            "ECDHE-ECDSA-CHACHA20-POLY1305",
            "aECDSA ECDSA CHACHA20",
        ),
        (TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256, "ECDHE-RSA-CHACHA20-POLY1305", "aRSA CHACHA20"),
        (
            TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
            "ECDHE-ECDSA-AES128-GCM-SHA256",
            "aECDSA ECDSA AES AES128 AESGCM",
        ),
        (TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, "ECDHE-RSA-AES128-GCM-SHA256", "aRSA AES AES128 AESGCM"),
    ]
}

/// The versions that `tls-protocols` allows. TLS 1.0 and 1.1 may be named, and are never offered.
pub(super) fn versions(list: &str) -> Result<Vec<&'static SupportedProtocolVersion>, SetupError> {
    let error = |why| SetupError { directive: "tls-protocols", why };
    let mut versions = Vec::new();
    for word in list.split_whitespace() {
        match word.to_ascii_lowercase().as_str() {
            "tlsv1.3" => versions.push(&TLS13),
            "tlsv1.2" => versions.push(&TLS12),
            "tlsv1" | "tlsv1.1" => {}
            _ => {
                return Err(error(format!(
                    "{word:?} is no version. Write \"TLSv1.2 TLSv1.3\", or one of them."
                )));
            }
        }
    }
    match (list.trim(), versions.is_empty()) {
        ("", _) => Ok(vec![&TLS13, &TLS12]),
        (_, true) => Err(error("TLS 1.0 and 1.1 are not supported. Add TLSv1.2 or TLSv1.3.".into())),
        (_, false) => Ok(versions),
    }
}

/// The ciphers of TLS 1.2 that `tls-ciphers` selects, in its order.
pub(super) fn tls12(expression: &str) -> Result<Vec<SupportedCipherSuite>, SetupError> {
    let all = of_tls12();
    let (mut chosen, mut banned) = (Vec::<usize>::new(), Vec::new());
    let expression = if expression.trim().is_empty() { "ALL" } else { expression };
    for term in expression.split([':', ',', ' ', ';']) {
        let names = term.trim_start_matches(['!', '-', '+']);
        let matches = |at: &usize| {
            let (_, own, groups) = all[*at];
            names.split('+').all(|name| {
                name == own || groups.split(' ').chain(GROUPS_OF_ALL.split(' ')).any(|g| g == name)
            })
        };
        match term.chars().next() {
            Some('!') => {
                banned.extend((0..all.len()).filter(matches));
                chosen.retain(|at| !matches(at));
            }
            Some('-') => chosen.retain(|at| !matches(at)),
            Some('+') => chosen.sort_by_key(matches),
            _ if term == "@STRENGTH" => chosen.sort_by_key(|at| all[*at].1.contains("AES128")),
            _ => {
                for at in (0..all.len()).filter(matches) {
                    if !chosen.contains(&at) && !banned.contains(&at) {
                        chosen.push(at);
                    }
                }
            }
        }
    }
    if chosen.is_empty() {
        return Err(nothing_remains("tls-ciphers", expression, &all.map(|(_, name, _)| name)));
    }
    Ok(chosen.into_iter().map(|at| all[at].0).collect())
}

/// The ciphers of TLS 1.3 that `tls-ciphersuites` names, in its order.
pub(super) fn tls13(list: &str) -> Result<Vec<SupportedCipherSuite>, SetupError> {
    let all = [
        (TLS13_AES_256_GCM_SHA384, "TLS_AES_256_GCM_SHA384"),
        (TLS13_CHACHA20_POLY1305_SHA256, "TLS_CHACHA20_POLY1305_SHA256"),
        (TLS13_AES_128_GCM_SHA256, "TLS_AES_128_GCM_SHA256"),
    ];
    if list.trim().is_empty() {
        return Ok(all.map(|(suite, _)| suite).to_vec());
    }
    let named = |word: &str| all.iter().find(|(_, name)| *name == word.trim()).map(|(suite, _)| *suite);
    let chosen: Vec<_> = list.split(':').filter_map(named).collect();
    if chosen.is_empty() {
        return Err(nothing_remains("tls-ciphersuites", list, &all.map(|(_, name)| name)));
    }
    Ok(chosen)
}

fn nothing_remains(directive: &'static str, list: &str, known: &[&str]) -> SetupError {
    let why =
        format!("{list:?} selects no supported cipher. Leave it empty, or choose from {}.", known.join(":"));
    SetupError { directive, why }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_select_what_they_do_in_openssl() {
        let chosen = |expression| {
            let position = |suite| of_tls12().iter().position(|row| row.0 == suite).unwrap();
            tls12(expression).unwrap().into_iter().map(position).collect::<Vec<_>>()
        };
        assert_eq!(chosen(""), [0, 1, 2, 3, 4, 5]);
        assert_eq!(chosen("DEFAULT:!MEDIUM:!aNULL:!RSA:!SHA256:@SECLEVEL=2"), [0, 1, 2, 3, 4, 5]);
        assert_eq!(chosen("ECDHE-RSA-AES128-GCM-SHA256:AES256-SHA:ECDHE+AESGCM"), [5, 0, 1, 4]);
        assert_eq!(chosen("HIGH:!aRSA:aRSA"), [0, 2, 4]);
        assert_eq!(chosen("HIGH:-aRSA:aRSA"), [0, 2, 4, 1, 3, 5]);
        assert_eq!(chosen("ALL:+AES256"), [2, 3, 4, 5, 0, 1]);
        assert_eq!(chosen("AES128 AES256 @STRENGTH"), [0, 1, 4, 5]);
    }

    #[test]
    fn a_list_of_which_nothing_remains_is_refused() {
        assert!(
            tls12("AES128-SHA256:DHE-RSA-AES256-GCM-SHA384").unwrap_err().why.contains("ECDHE-RSA-AES256")
        );
        assert!(tls13("TLS_AES_128_CCM_SHA256").unwrap_err().why.contains("TLS_AES_256_GCM_SHA384"));
        assert!(versions("TLSv1 TLSv1.1").unwrap_err().why.contains("Add TLSv1.2"));
        assert!(versions("SSLv3").unwrap_err().why.contains("SSLv3"));
        assert_eq!(versions("TLSv1.1 tlsv1.2").unwrap(), [&TLS12]);
    }
}
