//! Waiting for a condition, with a deadline and a report of the last state seen.

use std::fmt::Display;
use std::time::{Duration, Instant};

use crate::error::{LabError, Result};

/// The pause between two probes of a condition.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

/// Runs a probe until it succeeds, for `limit` at most. A failed probe says what it saw, and the last such text is in
/// the error. `what` is read after the word "until".
pub async fn until<T, E: Display>(
    what: &str,
    limit: Duration,
    probe: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T> {
    probing(what, limit, PROBE_INTERVAL, probe).await
}

/// Like `until`, for a probe that asks many servers: the pause between probes grows with the wait.
pub async fn calmly_until<T, E: Display>(
    what: &str,
    limit: Duration,
    probe: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T> {
    probing(what, limit, 40 * PROBE_INTERVAL, probe).await
}

/// Like `calmly_until`, for a thread without a runtime. Its probe has to return by itself.
pub fn blocking_until<T>(what: &str, limit: Duration, mut probe: impl FnMut() -> Option<T>) -> Result<T> {
    let start = Instant::now();
    loop {
        if let Some(found) = probe() {
            return Ok(found);
        }
        if start.elapsed() >= limit {
            return Err(LabError::Deadline {
                what: what.into(),
                seconds: limit.as_secs_f64(),
                seen: "not yet".into(),
            });
        }
        std::thread::sleep((start.elapsed() / 6).clamp(PROBE_INTERVAL / 5, 40 * PROBE_INTERVAL));
    }
}

/// Like `until`, with pauses that grow up to `longest_pause`.
pub(crate) async fn probing<T, E: Display>(
    what: &str,
    limit: Duration,
    longest_pause: Duration,
    mut probe: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T> {
    let start = Instant::now();
    let mut seen = "nothing yet: the first probe did not return".to_string();
    loop {
        // A probe may hang on a stopped server, so enforce the deadline on each probe.
        let left = limit.saturating_sub(start.elapsed());
        match tokio::time::timeout(left, probe()).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(saw)) => seen = saw.to_string(),
            Err(_elapsed) => {}
        }
        if start.elapsed() >= limit {
            return Err(LabError::Deadline { what: what.to_string(), seconds: limit.as_secs_f64(), seen });
        }
        tokio::time::sleep((start.elapsed() / 6).clamp(PROBE_INTERVAL, longest_pause)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn returns_what_the_probe_found() {
        let mut n = 0;
        let found = until("n is 3", Duration::from_secs(5), async || {
            n += 1;
            if n == 3 { Ok(n) } else { Err(n) }
        });
        assert_eq!(found.await.unwrap(), 3);
    }

    #[tokio::test]
    async fn names_the_condition_and_what_was_seen() {
        let limit = Duration::from_millis(30);
        let error = until::<(), _>("pigs fly", limit, async || Err("they walk")).await.unwrap_err();
        let text = error.to_string();
        assert!(text.contains("until pigs fly") && text.contains("they walk"), "{text}");
    }

    #[tokio::test]
    async fn a_hanging_probe_does_not_outlast_the_deadline() {
        let limit = Duration::from_millis(30);
        let probe = async || std::future::pending::<Result<(), String>>().await;
        until("it answers", limit, probe).await.unwrap_err();
    }
}
