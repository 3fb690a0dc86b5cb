//! SENTINEL CONFIG and SENTINEL DEBUG: the settings of the whole Sentinel.

use redoubt_wire::glob::glob_match;

use super::change::{parse_u64, refuse};
use super::{Answer, Call};
use crate::core::config::{Globals, trust_secret, yes_no};
use crate::core::timers::Ms;
use crate::core::{Core, Output};

/// The parameters of SENTINEL CONFIG, in the order in which GET shows those that a pattern matches.
const PARAMETERS: [&str; 7] = [
    "resolve-hostnames",
    "announce-hostnames",
    "announce-ip",
    "announce-port",
    "sentinel-user",
    "sentinel-pass",
    "loglevel",
];
/// Redoubt's own parameters. GET shows `strict-trust` only by its full name, so that patterns give what Redis gives,
/// and never shows `trust-secret`.
const STRICT_TRUST: &str = "strict-trust";
const TRUST_SECRET: &str = "trust-secret";
const LOG_LEVELS: [&str; 5] = ["debug", "verbose", "notice", "warning", "nothing"];

impl Core {
    /// The parameters of SENTINEL CONFIG that `patterns` match, with their values. The driver adds further parameters.
    pub fn parameters(&self, patterns: &[String]) -> Vec<(&'static str, String)> {
        let mut shown: Vec<&str> = Vec::new();
        for pattern in patterns {
            let matches = |p: &&str| glob_match(pattern.as_bytes(), p.as_bytes(), true);
            let more: Vec<&str> =
                PARAMETERS.into_iter().filter(matches).filter(|p| !shown.contains(p)).collect();
            shown.extend(more);
            if pattern.eq_ignore_ascii_case(STRICT_TRUST) && !shown.contains(&STRICT_TRUST) {
                shown.push(STRICT_TRUST);
            }
        }
        shown.into_iter().map(|parameter| (parameter, self.parameter(parameter))).collect()
    }

    /// Checks the names and values that follow SENTINEL CONFIG SET, and returns them as pairs.
    ///
    /// # Errors
    /// Fails with the error text for the client, without its code.
    fn check_parameters(words: &[String]) -> Result<Vec<(String, String)>, String> {
        let mut changes: Vec<(String, String)> = Vec::new();
        for pair in words.chunks(2) {
            let option = pair[0].to_ascii_lowercase();
            if !PARAMETERS.iter().chain(&[STRICT_TRUST, TRUST_SECRET]).any(|known| *known == option) {
                return Err(format!("Invalid argument '{}' to SENTINEL CONFIG SET", pair[0]));
            }
            if changes.iter().any(|(o, _)| *o == option) {
                return Err(format!("Duplicate argument '{}' to SENTINEL CONFIG SET", pair[0]));
            }
            let Some(value) = pair.get(1) else {
                return Err(format!("Missing argument '{}' value", pair[0]));
            };
            if option == TRUST_SECRET {
                trust_secret(value)?;
            }
            if !valid(&option, value) {
                return Err(format!("Invalid value '{value}' to SENTINEL CONFIG SET '{}'", pair[0]));
            }
            changes.push((option, value.clone()));
        }
        Ok(changes)
    }

    /// Checks the parameters in `words` together with the driver's part of the same change: the port at which other
    /// Sentinels would reach this one, and whether certificates would be a proof.
    ///
    /// # Errors
    /// Fails with the error text for the client, without its code.
    pub fn check_change(&self, words: &[String], port: u16, expects_peer_names: bool) -> Result<(), String> {
        let changes = Core::check_parameters(words)?;
        let mut new = Globals { port, expects_peer_names, ..self.with_trust(&changes) };
        if let Some((_, value)) = changes.iter().find(|(option, _)| option == "announce-port") {
            new.announce_port = announce_port(value);
        }
        new.check_trust()?;
        if new.announced_port() == 0 && self.globals.announced_port() != 0 {
            return Err(
                "The other Sentinels could not reach this one any more, since it would have no port to \
                announce. Keep a port, or use port 0 only with a tls-port and 'tls-replication yes'"
                    .into(),
            );
        }
        Ok(())
    }

    /// Sets the port at which other Sentinels reach this Sentinel, and announces a changed port at once.
    pub fn set_port(&mut self, port: u16, now: Ms) {
        if std::mem::replace(&mut self.globals.port, port) != port {
            for m in 0..self.masters.len() {
                self.publish_to_all(m, now);
            }
        }
    }

    pub(super) fn config(&mut self, call: &mut Call) -> Answer {
        let action = call.args.first().map(|a| a.to_ascii_lowercase()).unwrap_or_default();
        match action.as_str() {
            "set" if call.args.len() >= 3 => self.config_set(call),
            "get" => self.config_get(call),
            _ => refuse(
                call,
                "Only SENTINEL CONFIG GET <param> [<param> <param> ...]/ SET <param> <value> [<param> <value> ...] are supported.",
            ),
        }
    }

    /// SENTINEL CONFIG SET. All arguments are checked before anything is changed.
    fn config_set(&mut self, call: &mut Call) -> Answer {
        let changes = match Core::check_parameters(&call.args[1..]) {
            Ok(changes) => changes,
            Err(text) => return refuse(call, &text),
        };
        if let Err(why) = self.set_trust(&changes, call.now) {
            return refuse(call, why);
        }
        let credentials = changes.iter().any(|(o, _)| o == "sentinel-user" || o == "sentinel-pass");
        for (option, value) in changes {
            self.set_parameter(&option, value);
        }
        if credentials {
            self.drop_peer_links(call.now);
        }
        self.ok_after_write(call)
    }

    /// The settings as they would be with the changes of `strict-trust` and `trust-secret`.
    fn with_trust(&self, changes: &[(String, String)]) -> Globals {
        let mut new = self.globals.clone();
        for (option, value) in changes {
            match option.as_str() {
                STRICT_TRUST => new.strict_trust = yes_no(value) == Some(true),
                TRUST_SECRET => new.trust_secret = (!value.is_empty()).then(|| value.clone()),
                _ => {}
            }
        }
        new
    }

    /// Applies the changes of `strict-trust` and `trust-secret`, which are valid only together.
    fn set_trust(&mut self, changes: &[(String, String)], now: Ms) -> Result<(), &'static str> {
        let new = self.with_trust(changes);
        new.check_trust()?;
        let has_new_secret = new.trust_secret != self.globals.trust_secret;
        if has_new_secret || new.strict_trust != self.globals.strict_trust {
            self.globals = new;
            self.trust_changed(has_new_secret, now);
        }
        Ok(())
    }

    fn set_parameter(&mut self, option: &str, value: String) {
        let g = &mut self.globals;
        let text = (!value.is_empty()).then(|| value.clone());
        match option {
            "resolve-hostnames" => g.resolve_hostnames = yes_no(&value) == Some(true),
            "announce-hostnames" => g.announce_hostnames = yes_no(&value) == Some(true),
            "announce-ip" => g.announce_ip = text,
            "announce-port" => g.announce_port = announce_port(&value),
            "sentinel-user" => g.sentinel_user = text,
            "sentinel-pass" => g.sentinel_pass = text,
            STRICT_TRUST | TRUST_SECRET => {}
            _ => {
                g.loglevel = value.to_ascii_lowercase();
                let level = g.loglevel.clone();
                self.out.push_back(Output::SetLogLevel { level });
            }
        }
    }

    fn config_get(&mut self, call: &mut Call) -> Answer {
        let shown = self.parameters(&call.args[1..]);
        call.reply.map(shown.len());
        for (parameter, value) in shown {
            call.reply.bulk(parameter.as_bytes());
            call.reply.bulk(value.as_bytes());
        }
        Answer::Now
    }

    fn parameter(&self, name: &str) -> String {
        let g = &self.globals;
        let yes_no = |b: bool| if b { "yes" } else { "no" }.to_string();
        match name {
            "resolve-hostnames" => yes_no(g.resolve_hostnames),
            "announce-hostnames" => yes_no(g.announce_hostnames),
            "announce-ip" => g.announce_ip.clone().unwrap_or_default(),
            "announce-port" => g.announce_port.unwrap_or(0).to_string(),
            "sentinel-user" => g.sentinel_user.clone().unwrap_or_default(),
            "sentinel-pass" => g.sentinel_pass.clone().unwrap_or_default(),
            STRICT_TRUST => yes_no(g.strict_trust),
            _ => g.loglevel.clone(),
        }
    }

    pub(super) fn debug(&mut self, call: &mut Call) -> Answer {
        if call.args.is_empty() {
            let knobs = self.timers.knobs();
            call.reply.map(knobs.len());
            for (name, value) in knobs {
                call.reply.bulk(name.as_bytes());
                call.reply.bulk_integer(*value as i64);
            }
            return Answer::Now;
        }
        for pair in call.args.clone().chunks(2) {
            let mut knobs = self.timers.knobs();
            let knob = knobs.iter_mut().find(|(name, _)| name.eq_ignore_ascii_case(&pair[0]));
            let (Some((_, knob)), Some(value)) = (knob, pair.get(1)) else {
                let text = format!("Unknown option or number of arguments for SENTINEL DEBUG '{}'", pair[0]);
                return refuse(call, &text);
            };
            match parse_u64(value).filter(|v| *v > 0) {
                Some(ms) => **knob = ms,
                None => {
                    return refuse(
                        call,
                        &format!("Invalid argument '{value}' for SENTINEL DEBUG '{}'", pair[0]),
                    );
                }
            }
        }
        // Evaluate every master now: shorter periods may have made a probe or timer due.
        self.masters.iter_mut().for_each(|m| m.due = call.now);
        call.reply.ok();
        Answer::Now
    }
}

fn announce_port(value: &str) -> Option<u16> {
    value.parse().ok().filter(|port| *port != 0)
}

fn valid(option: &str, value: &str) -> bool {
    match option {
        "resolve-hostnames" | "announce-hostnames" | STRICT_TRUST => yes_no(value).is_some(),
        "announce-port" => parse_u64(value).is_some_and(|port| port <= u16::MAX.into()),
        "loglevel" => LOG_LEVELS.iter().any(|l| l.eq_ignore_ascii_case(value)),
        _ => true,
    }
}
