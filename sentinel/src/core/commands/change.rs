//! The subcommands that change what is watched and how.

use redoubt_wire::glob::glob_match;
use redoubt_wire::resp::number::parse_integer;

use super::{Answer, Call};
use crate::core::config::{MasterConfig, valid_master_name};
use crate::core::model::{Cause, Target};
use crate::core::names::Unresolved;
use crate::core::options::{self, Kind, Refused, Rules, Syntax};
use crate::core::timers::Ms;
use crate::core::vip::not_to_be_monitored;
use crate::core::{Core, Level};

impl Core {
    pub(super) fn monitor(&mut self, call: &mut Call) -> Answer {
        let [name, host, port, quorum] = [0, 1, 2, 3].map(|i| call.args[i].clone());
        let Some(quorum) = parse_integer(quorum.as_bytes()) else { return refuse(call, "Invalid quorum") };
        let Some(port) = parse_integer(port.as_bytes()) else { return refuse(call, "Invalid port") };
        let Some(quorum) = u32::try_from(quorum).ok().filter(|q| *q > 0) else {
            return refuse(call, "Quorum must be 1 or greater.");
        };
        let mut addr = match self.resolve(&host, 0) {
            Ok(addr) => addr,
            Err(Unresolved::Pending) => return Answer::AfterLookup(host),
            Err(Unresolved::Invalid) => return refuse(call, "Invalid IP address or hostname specified"),
        };
        let Ok(port) = u16::try_from(port) else { return refuse(call, "Invalid port number.") };
        addr.port = port;
        if let Some((ip, owner)) = self.owner_of_virtual_ip(&addr.ip) {
            return refuse(call, &not_to_be_monitored(ip, self.masters[owner].name()));
        }
        if !valid_master_name(&name) {
            return refuse(
                call,
                "Invalid master name: it must not hold spaces, commas or control characters",
            );
        }
        if self.index_by_name(&name).is_some() {
            return refuse(call, "Duplicate master name.");
        }
        let cfg = MasterConfig::new(&name, quorum, &self.timers);
        let m = self.add_master(cfg, addr, call.now);
        self.evaluate(self.masters[m].id, call.now);
        self.ok_after_write(call)
    }

    pub(super) fn remove(&mut self, call: &mut Call) -> Answer {
        let Some(m) = self.named(call) else { return Answer::Now };
        if self.say_farewell(m, call.now) {
            return Answer::AfterFarewell(m);
        }
        self.event(Level::Warning, "-monitor", m, &Target::Master, "");
        self.remove_master(m);
        self.ok_after_write(call)
    }

    pub(super) fn reset(&mut self, call: &mut Call) -> Answer {
        let pattern = call.args[0].clone().into_bytes();
        let hit: Vec<usize> = (0..self.masters.len())
            .filter(|m| glob_match(&pattern, self.masters[*m].name().as_bytes(), false))
            .collect();
        for m in &hit {
            self.reset_master(*m, call.now);
            self.save();
            self.evaluate(self.masters[*m].id, call.now);
        }
        call.reply.integer(hit.len() as i64);
        Answer::Now
    }

    pub(super) fn failover(&mut self, call: &mut Call) -> Answer {
        let is = |word: &String, keyword: &str| word.eq_ignore_ascii_case(keyword);
        let (cause, to) = match call.args.get(1..).unwrap_or_default() {
            [] => (Cause::Operator, None),
            [mode] if is(mode, "coordinated") => (Cause::Coordinated, None),
            [mode, to, host, port] if is(mode, "coordinated") && is(to, "to") => {
                (Cause::Coordinated, Some((host.clone(), port.parse().unwrap_or(0))))
            }
            [mode] if is(mode, "accept-loss") => (Cause::AcceptLoss, None),
            _ => return refuse(call, "syntax error"),
        };
        let Some(m) = self.named(call) else { return Answer::Now };
        let master = &mut self.masters[m];
        let name = master.name().to_string();
        if master.failover.is_some() || master.insync.is_failing_over() {
            call.reply.error("INPROG Failover already in progress");
            return Answer::Now;
        }
        let mut addresses = master.replicas.values().map(|replica| &replica.me.addr);
        master.named_successor =
            to.as_ref().and_then(|(host, port)| addresses.find(|addr| addr.is(host, *port))).cloned();
        if to.is_some() && master.named_successor.is_none() {
            return refuse(
                call,
                &format!("The node after TO is no replica of '{name}': see SENTINEL REPLICAS"),
            );
        }
        if self.has_set(m) || cause == Cause::AcceptLoss {
            match self.order_failover(m, cause, call.now) {
                Ok(()) => {
                    let how = if cause == Cause::AcceptLoss { ", accepting the loss of writes" } else { "" };
                    self.log(Level::Notice, format!("Executing user requested FAILOVER of '{name}'{how}"));
                    call.reply.ok();
                }
                Err(text) => call.reply.error(&text),
            }
        } else if to.is_some() && self.best_replica(m, cause, call.now).is_none() {
            call.reply.error(
                "NOGOODSLAVE The replica after TO is out of reach, has replica-priority 0, or may lack the master's data",
            );
        } else if self.best_replica(m, Cause::Operator, call.now).is_none() {
            call.reply.error("NOGOODSLAVE No suitable replica to promote");
        } else if self.best_replica(m, cause, call.now).is_none() {
            call.reply.error(&format!(
                "NOGOODSLAVE No replica of '{name}' is known to have the master's data (see replica_may_differ and \
                 master_sync_held in their INFO): let one synchronise in full, or use SENTINEL FAILOVER {name} without COORDINATED"
            ));
        } else if cause == Cause::Coordinated && !self.can_hand_over(m) {
            let text = format!(
                "the master of '{name}' is out of reach, so its writes cannot be handed over: \
                 use SENTINEL FAILOVER {name} without COORDINATED"
            );
            return refuse(call, &text);
        } else {
            let how = if cause == Cause::Coordinated { " coordinated" } else { "" };
            self.log(Level::Notice, format!("Executing user requested{how} FAILOVER of '{name}'"));
            self.start_failover(m, cause, call.now);
            call.reply.ok();
        }
        Answer::Now
    }

    pub(super) fn flushconfig(&mut self, call: &mut Call) -> Answer {
        self.ok_after_write(call)
    }

    pub(super) fn set(&mut self, call: &mut Call) -> Answer {
        let Some(m) = self.named(call) else { return Answer::Now };
        let args = call.args.clone();
        let mut at = 1;
        while at < args.len() {
            let option = args[at].as_str();
            let values = if option.eq_ignore_ascii_case("rename-command") { 2 } else { 1 };
            let outcome = match args.get(at + 1..=at + values) {
                Some(values) => self.set_option(m, option, values, call.now),
                None => Err(unknown_option(option)),
            };
            if let Err(refused) = outcome {
                // The options before the refused option stay in effect, as in Redis, and are saved.
                self.save();
                let text = match refused {
                    Refused::Value(value) => {
                        format!("Invalid argument '{value}' for SENTINEL SET '{option}'")
                    }
                    Refused::Text(text) => text,
                };
                return refuse(call, &text);
            }
            let secret = options::row(option).is_some_and(|row| row.rules.has(Rules::HIDDEN));
            let shown = if secret { "******".to_string() } else { args[at + 1..=at + values].join(" ") };
            self.event(Level::Warning, "+set", m, &Target::Master, &format!(" {option} {shown}"));
            at += 1 + values;
        }
        self.masters[m].due = call.now;
        self.ok_after_write(call)
    }

    fn set_option(&mut self, m: usize, option: &str, values: &[String], now: Ms) -> Result<(), Refused> {
        let value = &values[0];
        let row = options::row(option).ok_or_else(|| unknown_option(option))?;
        let cfg = &mut self.masters[m].cfg;
        match (&row.kind, row.name) {
            (Kind::OfMaster(field), _) => {
                if matches!(field.syntax, Syntax::Script(_)) && !self.globals.allow_scripts_reconfig {
                    return Err(Refused::Text(
                        "Reconfiguration of scripts path is denied for security reasons. Check the \
                         deny-scripts-reconfig configuration directive in your Sentinel configuration"
                            .into(),
                    ));
                }
                field.syntax.check_argument(row.name, value, self.executable)?;
                (field.set)(cfg, value);
                if row.rules.has(Rules::LOGIN) {
                    self.drop_node_links(m, now);
                }
            }
            (_, "vip") => self.set_virtual_ips(m, value, now).map_err(Refused::Text)?,
            (_, "rename-command") => {
                let new = &values[1];
                if let Some(empty) = values.iter().find(|v| v.is_empty()) {
                    return Err(Refused::Value(empty.clone()));
                }
                let old = value.to_ascii_lowercase();
                cfg.renames.remove(&old);
                if !value.eq_ignore_ascii_case(new) {
                    cfg.renames.insert(old, new.clone());
                }
            }
            _ => return Err(unknown_option(option)),
        }
        Ok(())
    }
}

fn unknown_option(option: &str) -> Refused {
    Refused::Text(format!("Unknown option or number of arguments for SENTINEL SET '{option}'"))
}

pub(super) fn refuse(call: &mut Call, text: &str) -> Answer {
    call.reply.error(&format!("ERR {text}"));
    Answer::Now
}

pub(super) fn parse_u64(text: &str) -> Option<u64> {
    parse_integer(text.as_bytes()).and_then(|n| u64::try_from(n).ok())
}
