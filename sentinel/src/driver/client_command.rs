//! CLIENT: what a connection is, and what becomes of it.

use redoubt_wire::commands::client_help::client_help;
use redoubt_wire::commands::spec::CommandSpec;
use redoubt_wire::resp::number::parse_integer;
use redoubt_wire::resp::reply::Reply;
use redoubt_wire::session::kill::{Candidate, ClientType, KillFilter};
use redoubt_wire::session::line::ClientLine;
use redoubt_wire::session::options::{
    BAD_NAME, LibraryField, PauseRequest, UnblockRequest, is_printable, on_or_off,
};

use super::Driver;
use super::clients::{Client, ReplyMode};
use super::command_table::CLIENT;
use super::session::Then;
use crate::core::ClientId;
use crate::core::timers::Ms;

const SYNTAX: &str = "ERR syntax error";

/// A client as filters see it.
fn candidate(client: &Client) -> Candidate<'_> {
    Candidate {
        id: client.id.0,
        kind: if client.subscriptions() > 0 { ClientType::Pubsub } else { ClientType::Normal },
        addr: &client.remote.addr,
        laddr: &client.remote.laddr,
        user: Some(client.user.name()),
    }
}

/// A client as CLIENT LIST shows it.
pub(super) fn line(client: &Client, now: Ms) -> String {
    let command = client.last_command.map(CommandSpec::full_name);
    ClientLine {
        id: client.id.0,
        addr: &client.remote.addr,
        laddr: &client.remote.laddr,
        fd: client.remote.fd,
        name: client.name.as_bytes(),
        age_s: (now - client.connected_at) / 1000,
        idle_s: (now - client.active_at) / 1000,
        flags: &[
            (client.subscriptions() > 0, 'P'),
            (client.tracking.is_on(), 't'),
            (client.tracking.broadcasts(), 'B'),
            (client.remote.is_unix, 'U'),
            (client.no_evict, 'e'),
        ],
        db: 0,
        channels: client.channels.len(),
        patterns: client.patterns.len(),
        shard_channels: 0,
        queued: None,
        queued_bytes: 0,
        input: 0,
        input_free: 0,
        replies: 0,
        pushes: client.connection.unsent(),
        total: size_of::<Client>() + client.connection.unsent(),
        command: command.as_deref(),
        user: &client.user.shown_name(),
        redirection: client.tracking.redirection(),
        protocol: client.protocol,
        lib_name: client.lib_name.as_bytes(),
        lib_version: client.lib_version.as_bytes(),
    }
    .to_string()
}

impl Driver {
    /// Carries out CLIENT; the arity fits `spec`.
    pub(super) fn client_command(
        &mut self,
        id: ClientId,
        spec: &CommandSpec,
        argv: &[Vec<u8>],
        now: Ms,
    ) -> Then {
        let words: Vec<&[u8]> = argv.iter().map(Vec::as_slice).collect();
        let Some(client) = self.clients.all.get_mut(&id) else { return Then::Silence };
        let mut reply = Reply::new(client.protocol);
        let done = match (spec.name, &words[2..]) {
            ("id", _) => {
                reply.integer(id.0 as i64);
                Ok(())
            }
            ("getname", _) => {
                let name = Some(client.name.as_bytes()).filter(|name| !name.is_empty());
                reply.bulk_or_null(name);
                Ok(())
            }
            ("getredir", _) => {
                reply.integer(client.tracking.redirection());
                Ok(())
            }
            ("trackinginfo", _) => {
                client.tracking.describe(&mut reply);
                Ok(())
            }
            ("tracking", options) => ok(self.clients.set_tracking(id, options), &mut reply),
            ("caching", [word]) => ok(client.tracking.set_caching(word), &mut reply),
            ("setname", [name]) => ok(set_name(client, name), &mut reply),
            ("setinfo", [attribute, value]) => ok(set_info(client, attribute, value), &mut reply),
            ("info", _) => {
                reply.verbatim("txt", format!("{}\n", line(client, now)).as_bytes());
                Ok(())
            }
            ("no-evict", [mode]) => ok(on_or_off(mode).map(|on| client.no_evict = on), &mut reply),
            ("reply", [mode]) => match mode.to_ascii_lowercase().as_slice() {
                b"on" => {
                    client.reply_mode = ReplyMode::On;
                    reply.ok();
                    Ok(())
                }
                b"off" => {
                    client.reply_mode = ReplyMode::Off;
                    return Then::Silence;
                }
                b"skip" => {
                    if client.reply_mode != ReplyMode::Off {
                        client.reply_mode = ReplyMode::SkipNext;
                    }
                    return Then::Silence;
                }
                _ => Err(SYNTAX.into()),
            },
            ("pause", request) => ok(self.pause_clients(request, now), &mut reply),
            ("unpause", _) => {
                self.end_pause(now);
                reply.ok();
                Ok(())
            }
            // No command of a Sentinel blocks its client, so that there is never one to wake.
            ("unblock", request) => UnblockRequest::parse(request).map(|_| reply.integer(0)),
            ("list", options) => self.list(options, now).map(|text| reply.verbatim("txt", text.as_bytes())),
            ("kill", options) => return self.kill(id, options, reply),
            _ => {
                client_help(&CLIENT, &mut reply);
                Ok(())
            }
        };
        if let Err(text) = done {
            reply.error(&text);
        }
        Then::Reply(reply)
    }

    /// CLIENT PAUSE timeout [WRITE|ALL].
    fn pause_clients(&mut self, request: &[&[u8]], now: Ms) -> Result<(), String> {
        let PauseRequest { until_ms, all } = PauseRequest::parse(request, now as i64)?;
        // A part of the present millisecond is over already, and no pause may be shorter than asked for.
        self.pause.begin(until_ms as Ms + Ms::from(until_ms as Ms > now), all, now);
        Ok(())
    }

    /// CLIENT LIST [TYPE type] [ID client-id …].
    fn list(&self, options: &[&[u8]], now: Ms) -> Result<String, String> {
        let all = self.clients.all.values();
        let chosen: Vec<&Client> = match options {
            [] => all.collect(),
            [word, wanted] if word.eq_ignore_ascii_case(b"type") => {
                let wanted = ClientType::parse(wanted)?;
                all.filter(|client| candidate(client).kind == wanted).collect()
            }
            [word, ids @ ..] if word.eq_ignore_ascii_case(b"id") && !ids.is_empty() => {
                let wanted: Option<Vec<i64>> = ids.iter().map(|id| parse_integer(id)).collect();
                let wanted = wanted.ok_or("ERR Invalid client ID")?;
                let by_id = |id: i64| self.clients.all.get(&ClientId(u64::try_from(id).ok()?));
                wanted.into_iter().filter_map(by_id).collect()
            }
            _ => return Err(SYNTAX.into()),
        };
        Ok(chosen.iter().map(|c| line(c, now) + "\n").collect())
    }

    fn kill(&mut self, me: ClientId, options: &[&[u8]], mut reply: Reply) -> Then {
        let has_user = |user: &[u8]| self.acl.has_user(&String::from_utf8_lossy(user));
        let filter = match KillFilter::parse(options, has_user) {
            Ok(filter) => filter,
            Err(text) => {
                reply.error(&text);
                return Then::Reply(reply);
            }
        };
        let all = self.clients.all.values();
        let hit: Vec<ClientId> =
            all.filter(|client| filter.fits(&candidate(client), me.0)).map(|client| client.id).collect();
        filter.answer(hit.len(), &mut reply);
        for client in hit.iter().filter(|id| **id != me).filter_map(|id| self.clients.all.get(id)) {
            client.connection.abort();
        }
        if hit.contains(&me) { Then::Close(reply) } else { Then::Reply(reply) }
    }
}

/// OK, or the error that takes its place.
fn ok(done: Result<(), String>, reply: &mut Reply) -> Result<(), String> {
    done.map(|()| reply.ok())
}

fn set_name(client: &mut Client, name: &[u8]) -> Result<(), String> {
    if !is_printable(name) {
        return Err(BAD_NAME.into());
    }
    client.name = String::from_utf8_lossy(name).into_owned();
    Ok(())
}

fn set_info(client: &mut Client, attribute: &[u8], value: &[u8]) -> Result<(), String> {
    let field = match LibraryField::parse(attribute, value)? {
        LibraryField::Name => &mut client.lib_name,
        LibraryField::Version => &mut client.lib_version,
    };
    *field = String::from_utf8_lossy(value).into_owned();
    Ok(())
}
