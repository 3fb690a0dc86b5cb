//! Explains why a handshake failed, with a hint at the fix, and logs that at a bounded rate.

use std::io::{self, ErrorKind};

use rustls::{AlertDescription as Alert, CertificateError as Flaw, Error};

use super::certificate::date;

/// The error of a connection on which TLS has failed. Its kind is [`ErrorKind::InvalidData`].
pub(crate) fn explain(error: Error) -> io::Error {
    let text = match &error {
        Error::InvalidCertificate(flaw) => format!("its certificate {}", of_certificate(flaw)),
        Error::NoCertificatesPresented => {
            "it showed no certificate. Give it one, or for clients set tls-auth-clients to optional".into()
        }
        Error::AlertReceived(alert) => of_alert(*alert),
        Error::InvalidMessage(_) => {
            "it does not speak TLS. Check the port, and that both sides use TLS".into()
        }
        Error::PeerIncompatible(what) => format!(
            "it has no version or cipher in common with this side ({what:?}). Compare tls-protocols and tls-ciphers"
        ),
        other => other.to_string(),
    };
    io::Error::new(ErrorKind::InvalidData, text)
}

/// The error of a peer that hung up before the handshake was complete.
pub(crate) fn hung_up() -> io::Error {
    let text = "it closed the connection during the TLS handshake. Check that the port is one for TLS, and see the peer's log";
    io::Error::new(ErrorKind::UnexpectedEof, text)
}

pub(super) fn of_certificate(flaw: &Flaw) -> String {
    match flaw {
        Flaw::UnknownIssuer => {
            "is not signed by a trusted authority. Trust its authority here, or add the intermediate ones to its file".into()
        }
        Flaw::ExpiredContext { not_after, .. } => format!("expired on {}. Renew it", date(not_after.as_secs() as i64)),
        Flaw::NotValidYetContext { not_before, .. } => {
            format!("is not valid before {}. Compare the clocks", date(not_before.as_secs() as i64))
        }
        Flaw::InvalidPurpose => "is not for this side of a connection. \
             Issue it for both serverAuth and clientAuth, or give the peer a tls-client-cert-file"
            .into(),
        Flaw::Other(refusal) => refusal.to_string(),
        other => format!("cannot be used ({other}). Issue it again"),
    }
}

fn of_alert(alert: Alert) -> String {
    match alert {
        Alert::CertificateRequired => "it wants a certificate, and this side has none. Give it one".into(),
        Alert::UnknownCA => {
            "it does not trust the authority of this side's certificate. Add that to its authorities".into()
        }
        Alert::CertificateExpired => {
            "it takes this side's certificate for expired. Renew that, or compare the clocks".into()
        }
        Alert::UnsupportedCertificate => "it refuses this side's certificate for this use. \
             Issue that for both serverAuth and clientAuth, or set tls-client-cert-file"
            .into(),
        Alert::BadCertificate | Alert::CertificateUnknown | Alert::DecryptError => {
            format!(
                "it refuses this side's certificate ({alert:?}). Check the authority and the names that it expects"
            )
        }
        Alert::ProtocolVersion | Alert::HandshakeFailure => format!(
            "it ended the handshake ({alert:?}). Compare tls-protocols and tls-ciphers, and check that it gets a certificate"
        ),
        other => format!("it ended the connection with the alert {other:?}. See its log"),
    }
}

#[cfg(feature = "tokio")]
pub(crate) use logging::log;

#[cfg(feature = "tokio")]
mod logging {
    use std::net::{IpAddr, SocketAddr};
    use std::time::{Duration, Instant};

    use parking_lot::Mutex;

    /// The rate limit of the log: at most `MOST_LINES` failures in each period, and each cause once for each host.
    const PERIOD: Duration = Duration::from_secs(60);
    const MOST_LINES: usize = 20;

    static LIMIT: Mutex<Limit> = Mutex::new(Limit { since: None, logged: Vec::new(), skipped: 0 });

    /// Logs that TLS with `peer` has failed, unless too many failures have been logged lately.
    pub(crate) fn log(peer: SocketAddr, error: &std::io::Error) {
        let cause = error.to_string();
        let Some(skipped) = LIMIT.lock().admit(Instant::now(), peer.ip(), &cause) else { return };
        let more = if skipped > 0 {
            format!(" ({skipped} earlier failures were not logged.)")
        } else {
            String::new()
        };
        redoubt_wire::warning!("TLS with {peer} failed: {cause}.{more}");
    }

    struct Limit {
        since: Option<Instant>,
        logged: Vec<(IpAddr, String)>,
        skipped: u64,
    }

    impl Limit {
        /// If the failure is to be logged, returns the number of those that were skipped before it.
        fn admit(&mut self, now: Instant, host: IpAddr, cause: &str) -> Option<u64> {
            if self.since.is_none_or(|since| now - since >= PERIOD) {
                self.since = Some(now);
                self.logged.clear();
            }
            if self.logged.len() == MOST_LINES
                || self.logged.iter().any(|seen| seen.0 == host && seen.1 == cause)
            {
                self.skipped += 1;
                return None;
            }
            self.logged.push((host, cause.to_owned()));
            Some(std::mem::take(&mut self.skipped))
        }
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn a_flood_of_failures_is_counted_and_hides_no_other_host() {
            let (mut limit, start) = (Limit { since: None, logged: Vec::new(), skipped: 0 }, Instant::now());
            let host = |last: u8| IpAddr::from([10, 0, 0, last]);
            assert_eq!((0..1000).filter_map(|_| limit.admit(start, host(0), "expired")).count(), 1);
            assert_eq!(limit.admit(start, host(1), "expired"), Some(999));
            assert_eq!(
                (2..=255).filter_map(|n| limit.admit(start, host(n), "expired")).count(),
                MOST_LINES - 2
            );
            assert_eq!(limit.admit(start + PERIOD, host(0), "expired"), Some(236));
        }
    }
}
