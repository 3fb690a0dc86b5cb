//! The ways in which a request fails: whether it is worth repeating, and what the operator can do.

use std::time::Duration;

/// The repetitions that any passing fault gets. An archiver then reports the fault, and tries again by itself.
const FEW_REPEATS: u32 = 3;
/// The time for which a store that asks us to slow down is tried.
const THROTTLED: Duration = Duration::from_secs(50);
/// The time for which a reader tries each request, since it could only begin again from the start.
pub const PATIENCE: Duration = Duration::from_secs(600);

/// A failed attempt.
pub struct Fault {
    pub kind: Kind,
    /// The end of a sentence on the cause, and one on the fix.
    pub why: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The same request would fail again.
    Lasting,
    /// The store says that it has trouble.
    Passing,
    Throttled,
    /// The keys have expired. Only a role can get new ones.
    Expired,
    /// No sensible reply has come. If none ever has, the settings are the likely cause.
    Unanswered,
}

impl Fault {
    pub fn of_reply(status: u16, body: &[u8]) -> Fault {
        let code = error_code(body);
        let kind = match (status, code.as_str()) {
            (429, _) | (_, "SlowDown" | "Throttling" | "KMS.ThrottlingException") => Kind::Throttled,
            (_, "ExpiredToken") => Kind::Expired,
            (_, "IDPCommunicationError") => Kind::Passing,
            // The token service says this of a wrong token, but also while it cannot fetch the issuer's key.
            (_, "InvalidIdentityToken") => Kind::Unanswered,
            (501 | 505 | 507, _) => Kind::Lasting,
            (408 | 500.., _) | (_, "RequestTimeout" | "BadDigest" | "OperationAborted") => Kind::Passing,
            _ => Kind::Lasting,
        };
        Fault { kind, why: format!("it replies {status} {code}. {}", advice(status, &code)) }
    }

    /// Whether any client repeats the request after so many repetitions in this time.
    pub fn is_repeated(&self, repeats: u32, elapsed: Duration) -> bool {
        match self.kind {
            Kind::Lasting | Kind::Expired => false,
            Kind::Throttled => elapsed < THROTTLED,
            Kind::Passing | Kind::Unanswered => repeats < FEW_REPEATS,
        }
    }
}

impl From<ureq::Error> for Fault {
    fn from(error: ureq::Error) -> Fault {
        if let ureq::Error::BadUri(_) = error {
            return Fault { kind: Kind::Lasting, why: "its URL is not valid.".into() };
        }
        let why = format!("{error}. Check the endpoint, the network, and `cacert` in archive.conf.");
        Fault { kind: Kind::Unanswered, why }
    }
}

/// The word in the element `Code` of an error reply.
pub fn error_code(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let rest = text.split_once("<Code>").map_or("", |(_, rest)| rest);
    rest.chars().take_while(|it| it.is_ascii_alphanumeric() || *it == '.').take(64).collect()
}

fn advice(status: u16, code: &str) -> &'static str {
    match (status, code) {
        (_, "InvalidObjectState") => {
            "The object is in cold storage. Have the store thaw the archive's objects, and remove the rule that moves them there."
        }
        (_, "InvalidStorageClass") => "Correct `storage-class` in archive.conf.",
        (_, "RequestTimeTooSkewed") => "Set this machine's clock right.",
        (_, "ExpiredToken" | "InvalidToken") => "Renew the keys and their session token.",
        (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch") => {
            "Check the keys in archive.conf, and the region in the URL."
        }
        _ if code.starts_with("KMS.") => {
            "Check that the bucket's encryption key is enabled, and that these keys may use it."
        }
        (300..=400, _) => "Check the region and the endpoint in the URL, and that the keys have not expired.",
        (401 | 403, _) => "Check the keys in archive.conf, their rights, and this machine's clock.",
        (407, _) => "The proxy wants a login. Check `proxy` in archive.conf.",
        (404, _) => "Create the bucket, or correct the URL.",
        _ => "Check the store's health and free space.",
    }
}
