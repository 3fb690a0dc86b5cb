//! The operator of a round, who knows nothing of Redoubt and takes the acts of the finding that `status` puts first.
//!
//! Every act that changes something counts as a command, and so does every verb, also one that fails or refuses. A
//! verb that is killed counts as a fault instead.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use redis::{FromRedisValue, RedisResult};
use redoubt_harness::compare::disks::files_under;
use redoubt_harness::logins::{Login, User};
use serde_json::Value;

use super::ledger::connect;
use super::rounds::{PAUSE, Round};
use super::site::Return;
use super::words_of;
use crate::Run;

/// The operator takes the next alternative when waiting has not helped for this long.
const PATIENCE: Duration = Duration::from_secs(20);
/// The advice is a dead end if it leaves nothing to do for this long. A Sentinel on a busy machine may rest for 30 s.
const DEAD_END: Duration = Duration::from_secs(90);
/// The advice goes in circles if it takes more commands than this.
const CIRCLES: usize = 16;
/// Until their timeouts have passed, members cannot tell a hanging disk or a cut link from a slow one.
const DETECTION: Duration = Duration::from_secs(15);
/// The kernel takes up to a second to notice a lost carrier, and the agent then has to report it.
const REPORTING: Duration = Duration::from_secs(3);

enum Outcome {
    Done,
    Killed,
    /// The act asks for what is the case already, or for patience.
    Waiting,
    Impossible,
}

impl Round {
    /// Obeys until `status --strict` passes. Returns its last report.
    pub fn obey(&mut self) -> Value {
        let (mut acted_at, mut advised_at, mut advice) = (Instant::now(), Instant::now(), Value::Null);
        loop {
            self.site.supervise();
            self.try_service();
            let run = self.site.run(["status", "--strict", "--json"]);
            let status = run.json();
            if run.code == 0 && !self.has_young_fault() {
                self.site.note("status --strict passes");
                return status;
            }
            let first = &status["first"];
            if (&first["name"], &first["acts"]) != (&advice["name"], &advice["acts"]) {
                self.site.note(format_args!("{} {} {}", first["name"], first["text"], first["acts"]));
                (advised_at, advice) = (Instant::now(), first.clone());
            }
            if acted_at.elapsed() > DEAD_END || self.commands > CIRCLES {
                let Run { out, err, .. } = self.site.run(["status", "--verbose"]);
                panic!(
                    "the advice leads nowhere after {} commands: {}\n{out}{err}",
                    self.commands, first["name"]
                );
            }
            for act in first["acts"].as_array().into_iter().flatten() {
                match self.take(act) {
                    Outcome::Done => {
                        self.commands += 1;
                        self.site.note(format_args!("COMMAND {} was {act}", self.commands));
                        acted_at = Instant::now();
                        break;
                    }
                    Outcome::Killed => {
                        acted_at = Instant::now();
                        break;
                    }
                    Outcome::Waiting if advised_at.max(acted_at).elapsed() < PATIENCE => break,
                    _ => {}
                }
            }
            std::thread::sleep(2 * PAUSE + acted_at.elapsed() / 10);
        }
    }

    fn try_service(&mut self) {
        let is_served = if self.may_be_split {
            self.ledger.write_in_doubt(&self.site)
        } else {
            self.ledger.write(&self.site)
        };
        if is_served && self.commands_until_service.is_none() && !self.has_young_fault() {
            self.site.note("service works");
            self.commands_until_service = Some(self.commands);
            self.let_return(Return::AfterService);
        }
    }

    fn has_young_fault(&self) -> bool {
        let has_sick_disk = self.site.in_reach().iter().any(|host| self.site.machines[*host].has_sick_disk);
        let is_hindered = self.site.machines.iter().any(|machine| !machine.hindrances.is_empty());
        let age = self.broken_at.elapsed();
        (has_sick_disk || !self.site.cuts.is_empty()) && age < DETECTION || is_hindered && age < REPORTING
    }

    /// Brings back the hosts that are to return at this point. Returns whether there were any.
    pub fn let_return(&mut self, when: Return) -> bool {
        let machines = self.site.machines.iter().enumerate();
        let hosts = Vec::from_iter(machines.filter(|(_, it)| it.away == Some(when)).map(|(host, _)| host));
        for &host in &hosts {
            self.site.note(format_args!("{} returns", self.site.name(host)));
            self.site.repair(host);
            self.ledger.expect_back(&self.site, host);
            self.site.set_away(&[host], None);
            self.site.boot(host);
            self.site.until_listening(host);
            self.may_be_split |= self.has_given_up && when != Return::OnRequest;
            self.broken_at = Instant::now();
        }
        !hosts.is_empty()
    }

    fn take(&mut self, act: &Value) -> Outcome {
        let list =
            |name: &str| Vec::from_iter(act[name].as_array().into_iter().flatten().filter_map(Value::as_str));
        let hosts = Vec::from_iter(list("members").into_iter().map(|member| self.site.host_of(member)));
        let host = act["host"].as_str().and_then(|host| self.site.host_of(host));
        let done_if = |has_changed| if has_changed { Outcome::Done } else { Outcome::Waiting };
        match act["act"].as_str().unwrap() {
            "wait" => return Outcome::Waiting,
            "start" => return self.start(&hosts),
            "repair" => return done_if(self.site.repair(host.unwrap())),
            "plug" => return done_if(self.site.plug(host.unwrap())),
            "execute" => return done_if(self.site.execute(host.unwrap(), &words_of(act))),
            // These hosts have no ssh, and are set up by hand.
            "run" if words_of(act) == ["deploy"] => return Outcome::Impossible,
            "agents" => {
                let told = self
                    .site
                    .in_reach()
                    .into_iter()
                    .filter(|host| self.site.tell_agent(*host, &list("sentinels")));
                return done_if(told.count() > 0);
            }
            "connect" => {
                let is_named = |(one, other): &(usize, usize)| {
                    hosts.contains(&Some(*one)) && hosts.contains(&Some(*other))
                };
                if !self.site.cuts.iter().any(is_named) {
                    return Outcome::Waiting;
                }
                self.site.set_cuts(Vec::new());
            }
            "archive" => {
                let file = Path::new(act["file"].as_str().unwrap());
                assert!(file.starts_with(self.site.volume(host.unwrap())), "{act}");
                self.ledger.archive(file);
                return done_if(fs::remove_file(file).is_ok());
            }
            "retire" => {
                let host = host.unwrap();
                files_under(&self.site.volume(host))
                    .unwrap()
                    .iter()
                    .for_each(|file| self.ledger.archive(file));
                self.site.cut_power(&[host]);
                self.site.set_away(&[host], Some(Return::Never));
            }
            "provide" => {
                let new = |round: &Round| {
                    round.site.in_reach().into_iter().find(|host| round.site.machines[*host].is_new)
                };
                if new(self).is_none() {
                    self.site.provide();
                }
                self.run(&["add", &self.site.name(new(self).unwrap())]);
            }
            "run" if words_of(act) == ["recover"] => {
                self.give_up_hosts();
                if std::mem::take(&mut self.kills_recover) {
                    self.site.note("FAULT: the recovery is killed");
                    self.kill_halfway("recover", "plan", 3);
                    return Outcome::Killed;
                }
                self.run(&["recover"]);
            }
            "run" => self.run(&words_of(act)),
            "send" => {
                let node = act["to"].as_str().unwrap().parse().unwrap();
                let Some(reply) = ask::<()>(node, &words_of(act)) else { return Outcome::Waiting };
                self.site.note(format_args!("{reply:?}"));
            }
            "declare" => return self.declare(&list("members"), &list("settings")),
            other => panic!("the operator does not know how to {other}"),
        }
        Outcome::Done
    }

    /// Keeps what the operator has changed. Any other setting is a verb's leftover, which needs advice of its own.
    fn declare(&mut self, members: &[&str], settings: &[&str]) -> Outcome {
        for member in members {
            let (host, node) = (self.site.host_of(member).unwrap(), member.parse().unwrap());
            for &key in settings {
                let list = |words: &[&str]| ask::<Vec<String>>(node, words)?.ok();
                let line = match key {
                    "maxmemory" => list(&["CONFIG", "GET", key]).map(|pair| pair.join(" ")),
                    "user reader" => {
                        list(&["ACL", "LIST"]).into_iter().flatten().find(|it| it.starts_with(key))
                    }
                    _ => None,
                };
                let Some(line) = line else { return Outcome::Waiting };
                // An edit on a sick disk fails with an error that names the cause.
                self.commands += usize::from(self.site.repair(host));
                self.site.declare(host, node.port(), key, &line);
            }
        }
        Outcome::Done
    }

    /// Gets members to run and answer, if that is in anybody's power.
    fn start(&mut self, hosts: &[Option<usize>]) -> Outcome {
        let (mut has_changed, mut is_any_running) = (false, false);
        for &host in hosts.iter().flatten() {
            match self.site.machines[host].away {
                Some(Return::OnRequest) => has_changed |= self.let_return(Return::OnRequest),
                Some(_) => {}
                None => {
                    // The log of a member that does not start names its disk.
                    has_changed |= self.site.repair(host) | self.site.boot(host);
                    is_any_running = true;
                }
            }
        }
        match (has_changed, is_any_running) {
            (true, _) => Outcome::Done,
            (_, true) => Outcome::Waiting,
            _ => Outcome::Impossible,
        }
    }

    /// The question of `recover` asks to make sure that the hosts out of reach are stopped.
    fn give_up_hosts(&mut self) {
        let away = Vec::from_iter(
            (0..self.site.machines.len()).filter(|host| self.site.machines[*host].away.is_some()),
        );
        self.site.cut_power(&away);
        if !self.may_be_split {
            self.ledger.demand_newest(&self.site);
        }
        self.has_given_up |= !away.is_empty();
    }

    fn run(&mut self, words: &[&str]) {
        let Run { code, out, err } = self.site.run(words.iter().copied());
        self.site.note(format_args!("redoubtctl {} exits with {code}:\n{out}{err}", words.join(" ")));
        if words[0] == "restore" && out.contains("From now on") {
            self.ledger.note_restore();
        }
        if let Some((_, rest)) = (out + &err).split_once("Free or repair the disk of ") {
            let host = self.site.host_of(rest.split(' ').next().unwrap()).unwrap();
            self.commands += usize::from(self.site.repair(host));
        }
        if let (["add", host], 0) = (words, code) {
            let host = self.site.host_of(host).unwrap();
            self.site.machines[host].is_new = false;
        }
    }
}

/// Sends a command to a node as its administrator. Returns `None` if the node is out of reach.
pub fn ask<T: FromRedisValue>(node: SocketAddr, words: &[&str]) -> Option<RedisResult<T>> {
    let (user, password) = Login::at(node, User::Administrator).credentials.unwrap();
    let mut link = connect(node)?;
    Some(link.ask::<()>(&["AUTH", user, &password]).and_then(|()| link.ask(words)))
}
