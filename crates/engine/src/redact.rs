//! Hides secrets in commands that are shown to people: MONITOR and SLOWLOG.

use super::commands::Command;
use crate::config::is_sensitive;

/// The text that is shown instead of a secret.
const REDACTED: &[u8] = b"(redacted)";

/// The arguments of a call, with secrets redacted.
pub fn shown<'a>(command: &Command, args: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let mut shown = args.to_vec();
    match command.full_name.as_str() {
        "auth" => shown[1..].fill(REDACTED),
        "hello" => {
            let auth = args.iter().position(|a| a.eq_ignore_ascii_case(b"auth"));
            if let Some(secrets) = auth.and_then(|at| shown.get_mut(at + 1..)) {
                secrets.iter_mut().take(2).for_each(|arg| *arg = REDACTED);
            }
        }
        "migrate" => {
            let mut rest = shown.iter_mut().skip(6);
            while let Some(word) = rest.next() {
                let secrets = match &word.to_ascii_lowercase()[..] {
                    b"auth" => 1,
                    b"auth2" => 2,
                    b"keys" => break,
                    _ => 0,
                };
                rest.by_ref().take(secrets).for_each(|arg| *arg = REDACTED);
            }
        }
        "cluster|migrateslots" => {
            let mut rest = shown.iter_mut();
            while rest.any(|word| word.eq_ignore_ascii_case(b"auth")) {
                rest.by_ref().take(2).for_each(|arg| *arg = REDACTED);
            }
        }
        "acl|setuser" => shown[2..].fill(REDACTED),
        "config|set" => {
            // A call that lacks a word is refused, but still shown. So each position counts.
            for at in 3..args.len() {
                if is_sensitive(args[at - 1]) {
                    shown[at] = REDACTED;
                }
            }
        }
        _ => {}
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::COMMANDS;

    #[track_caller]
    fn check(args: &[&[u8]], expected: &[&[u8]]) {
        assert_eq!(shown(COMMANDS.resolve(args).unwrap(), args), expected);
    }

    #[test]
    fn secrets_are_hidden_and_nothing_else() {
        check(&[b"AUTH", b"u", b"p"], &[b"AUTH", REDACTED, REDACTED]);
        check(
            &[b"HELLO", b"3", b"auth", b"u", b"p", b"SETNAME", b"n"],
            &[b"HELLO", b"3", b"auth", REDACTED, REDACTED, b"SETNAME", b"n"],
        );
        check(
            &[b"CONFIG", b"SET", b"port", b"1", b"RequirePass", b"p"],
            &[b"CONFIG", b"SET", b"port", b"1", b"RequirePass", REDACTED],
        );
        check(&[b"ACL", b"SETUSER", b"u", b">p"], &[b"ACL", b"SETUSER", REDACTED, REDACTED]);
        check(
            &[b"MIGRATE", b"h", b"1", b"", b"0", b"0", b"AUTH2", b"keys", b"p", b"KEYS", b"auth", b"k"],
            &[b"MIGRATE", b"h", b"1", b"", b"0", b"0", b"AUTH2", REDACTED, REDACTED, b"KEYS", b"auth", b"k"],
        );
        check(&[b"SET", b"requirepass", b"v"], &[b"SET", b"requirepass", b"v"]);
    }

    #[test]
    fn a_call_that_lacks_a_word_shows_no_secret_either() {
        check(&[b"HELLO", b"AUTH", b"u", b"p"], &[b"HELLO", b"AUTH", REDACTED, REDACTED]);
        check(
            &[b"CONFIG", b"SET", b"port", b"masterauth", b"p"],
            &[b"CONFIG", b"SET", b"port", b"masterauth", REDACTED],
        );
    }
}
