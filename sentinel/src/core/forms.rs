//! The syntax of the options of the `sentinel` directive, for error messages.

use super::timers::Ms;

/// The arguments that follow an option in the configuration file; `None` for an unknown option.
fn form(option: &str) -> Option<&'static str> {
    Some(match option {
        "monitor" => "<master> <ip> <port> <quorum>",
        "vip" => "<master> <ip>",
        "down-after-milliseconds"
        | "failover-timeout"
        | "down-on-refused"
        | "master-reboot-down-after-period"
        | "primary-reboot-down-after-period" => "<master> <milliseconds>",
        "failover-paused-until" => "<master> <seconds since 1970>",
        "recover-after-power-cut" => "<master> yes|no",
        "parallel-syncs" => "<master> <number>",
        "notification-script" | "client-reconfig-script" => "<master> <path>",
        "auth-pass" => "<master> <password>",
        "auth-user" => "<master> <user>",
        "rename-command" => "<master> <command> <its other name>",
        "config-epoch" | "leader-epoch" => "<master> <epoch>",
        "known-replica" | "known-slave" => "<master> <ip> <port>",
        "known-sentinel" => "<master> <ip> <port> <id>",
        "announce-ip" => "<ip>",
        "announce-port" => "<port>",
        "sentinel-user" => "<user>",
        "sentinel-pass" => "<password>",
        "trust-secret" => "<secret>",
        "current-epoch" => "<epoch>",
        "myid" => "<id>",
        "deny-scripts-reconfig" | "resolve-hostnames" | "announce-hostnames" | "strict-trust" => "yes|no",
        _ => return None,
    })
}

/// The correct syntax of an option's line, which an error message suggests as the fix.
pub(super) fn fix(option: &str) -> Option<String> {
    form(option).map(|form| format!("Write 'sentinel {option} {form}'."))
}

/// Parses a positive time in milliseconds.
///
/// # Errors
/// Fails with Redis's error text, and a hint on what to write instead.
pub(super) fn milliseconds(word: &str) -> Result<Ms, String> {
    let why = "negative or zero time parameter.";
    match word.parse::<Ms>() {
        Ok(0) => Err(why.into()),
        Ok(ms) => Ok(ms),
        Err(_) => Err(match with_unit(word) {
            Some(ms) => format!("{why}\nTimes are numbers of milliseconds: write {ms} instead of '{word}'."),
            None => format!("{why}\nTimes are numbers of milliseconds above 0, and '{word}' is none."),
        }),
    }
}

/// Reads a time of day. The range ends in 2106, so that a time in milliseconds is not taken for one in seconds.
///
/// # Errors
/// The word is no such time.
pub(super) fn unix_seconds(word: &str) -> Result<u32, String> {
    word.parse()
        .map_err(|_| format!("'{word}' is not a time in seconds since 1970, such as `date +%s` prints."))
}

/// Converts a time with a unit, such as `5s`, `1.5 min` or `500ms`, to milliseconds.
fn with_unit(word: &str) -> Option<Ms> {
    let unit_at = word.find(|c: char| c.is_alphabetic())?;
    let (number, unit) = word.split_at(unit_at);
    let factor = match unit.to_ascii_lowercase().as_str() {
        "ms" | "msec" => 1.0,
        "s" | "sec" | "secs" | "second" | "seconds" => 1_000.0,
        "m" | "min" | "mins" | "minute" | "minutes" => 60_000.0,
        "h" | "hour" | "hours" => 3_600_000.0,
        _ => return None,
    };
    let ms = number.trim().parse::<f64>().ok()? * factor;
    (1.0..1e12).contains(&ms).then_some(ms as Ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_with_a_unit_is_told_in_milliseconds() {
        for (word, told) in [
            ("5s", "write 5000 instead of '5s'"),
            ("1.5min", "write 90000 instead"),
            ("500ms", "write 500 instead"),
            ("soon", "'soon' is none"),
            ("-5", "'-5' is none"),
            ("1e99s", "is none"),
        ] {
            let error = milliseconds(word).unwrap_err();
            assert!(
                error.starts_with("negative or zero time parameter.\n") && error.contains(told),
                "{error}"
            );
        }
        assert_eq!(milliseconds("0").unwrap_err(), "negative or zero time parameter.");
        assert_eq!(milliseconds("30000"), Ok(30_000));
    }
}
