//! Commands of clients: what concerns the connection is answered here, what concerns the
//! monitored masters by the state machine.

use redoubt_wire::commands::spec::{CommandSpec, Flags};
use redoubt_wire::resp::http::is_http;
use redoubt_wire::resp::reply::{Protocol, Reply};
use redoubt_wire::session::{client, login};

use super::acl::Acl;
use super::acl::guests;
use super::caller::Caller;
use super::clients::Client;
use super::command_table;
use super::roster::Listeners;
use super::settings::Settings;
use super::{Driver, info, reserved};
use crate::core::timers::Ms;
use crate::core::{ClientId, Input};

/// The next action after a command that the driver answers itself.
pub(super) enum Then {
    /// The reply is sent.
    Reply(Reply),
    /// Like `Reply`, but CLIENT REPLY does not suppress it.
    Push(Reply),
    /// The reply is sent, and the connection is closed.
    Close(Reply),
    /// No reply is sent, and the next request may be read.
    Silence,
    /// The reply is sent later, when the work that it waits for is done.
    Later,
}

pub(super) const NOAUTH: &str = "NOAUTH Authentication required.";
/// This is more than a Sentinel has kinds of event.
const ANONYMOUS_SUBSCRIPTIONS: usize = 100;
const ANONYMOUS_CHANNEL_BYTES: usize = 128;

impl Driver {
    /// Carries out one request of a client.
    pub(super) fn request(&mut self, id: ClientId, argv: Vec<Vec<u8>>, now: Ms) {
        let Some(client) = self.clients.all.get_mut(&id) else { return };
        client.active_at = now;
        self.clients.commands_processed += 1;
        self.carry_out_request(id, argv, now);
    }

    /// Carries out the commands that a pause has held back.
    pub(super) fn end_pause(&mut self, now: Ms) {
        for (id, argv) in self.pause.end() {
            self.carry_out_request(id, argv, now);
        }
    }

    fn carry_out_request(&mut self, id: ClientId, argv: Vec<Vec<u8>>, now: Ms) {
        let Some(client) = self.clients.all.get_mut(&id) else { return };
        let protocol = client.protocol;
        let admitted = admit(client, &argv, &self.settings, &mut self.acl, now);
        if self.clients.is_on_trial(id) {
            let words: Vec<&[u8]> = argv.iter().map(Vec::as_slice).collect();
            let spec = admitted.as_ref().ok().copied().or_else(|| command_table::find(&words));
            if admitted.as_ref().is_ok_and(|spec| reserved::is_claim(spec)) {
                self.clients.end_trial(id);
            } else if !spec.is_some_and(reserved::is_introduction) {
                return self.clients.turn_away(id);
            }
        }
        let Some(client) = self.clients.all.get_mut(&id) else { return };
        let spec = match admitted {
            Ok(spec) => spec,
            // The rest of an HTTP request holds no commands, except those that a web page may have planted.
            Err(_) if is_http(&argv[0]) => {
                if let Some(line) = self.http_warnings.line(&client.remote.addr, now) {
                    redoubt_wire::log::warning!("{line}");
                }
                return client.connection.abort();
            }
            Err(error) => {
                let mut reply = Reply::new(protocol);
                reply.error(&error);
                return self.then(id, Then::Reply(reply), now);
            }
        };
        if self.pause.holds(spec, now) {
            return self.pause.hold(id, argv);
        }
        if (spec.parent, spec.name) == (Some("client"), "setinfo")
            && argv[2].eq_ignore_ascii_case(b"lib-name")
            && self.core.turns_library_away(&argv[3], now)
        {
            return self.then(id, Then::Close(Reply::new(protocol)), now);
        }
        // CLIENT CACHING applies only to the next command.
        if spec.parent != Some("client") {
            client.tracking.end_caching();
        }
        if let Some(source) = Acl::guest_address(client).filter(|_| self.settings.protected_mode.is_none())
            && let Some(reply) = guests::answer_to_stranger(&mut self.core, spec, &argv, source, protocol)
        {
            return self.then(id, Then::Reply(reply), now);
        }
        if (spec.parent, spec.name) == (Some("sentinel"), "config")
            && let Some(then) = self.config(id, &argv[2..], protocol)
        {
            return self.then(id, then, now);
        }
        match spec.parent.unwrap_or(spec.name) {
            name @ ("sentinel" | "publish" | "role") => {
                // Check the certificate on each call: `tls-expected-peer-name` may have changed since the client
                // connected.
                let names = self.settings.network.peer_names();
                let shown = self.clients.all.get(&id).and_then(|client| client.remote.certificate.as_ref());
                if shown.is_some_and(|certificate| certificate.has_name_in(names)) {
                    self.core.handle(now, Input::ClientCertified { client: id });
                }
                // The command may have been renamed, so pass on its original name.
                let argv =
                    std::iter::once(name.as_bytes().to_vec()).chain(argv.into_iter().skip(1)).collect();
                self.core.handle(now, Input::Command { client: id, argv, protocol });
            }
            name => {
                let then = self.connection_command(id, name, spec, &argv, now);
                self.then(id, then, now);
            }
        }
    }

    pub(super) fn then(&mut self, id: ClientId, then: Then, now: Ms) {
        let open = self.acl.default_user().is_open();
        if let Some(client) = self.clients.all.get(&id) {
            let may_command = open || (client.authenticated && !client.is_anonymous);
            client.connection.set_may_command(may_command);
            if may_command && self.clients.is_on_trial(id) && reserved::is_sentinel(client) {
                self.clients.end_trial(id);
            }
        }
        match then {
            Then::Later => {}
            Then::Reply(reply) => self.clients.finish_request(id, &reply.buf, now),
            Then::Push(reply) => self.clients.finish_push(id, &reply.buf, now),
            Then::Silence => self.clients.next_request(id),
            Then::Close(reply) => {
                if let Some(client) = self.clients.all.get(&id) {
                    client.connection.send(&reply.buf);
                    client.connection.close();
                }
            }
        }
    }

    fn connection_command(
        &mut self,
        id: ClientId,
        name: &str,
        spec: &'static CommandSpec,
        argv: &[Vec<u8>],
        now: Ms,
    ) -> Then {
        if name == "shutdown" {
            return self.shutdown(id, argv);
        }
        let Some(client) = self.clients.all.get_mut(&id) else { return Then::Silence };
        let mut reply = Reply::new(client.protocol);
        let words: Vec<&[u8]> = argv.iter().map(Vec::as_slice).collect();
        match name {
            "ping" => ping(client, argv, &mut reply),
            "auth" | "hello" | "client" | "acl" => {
                let mut caller = Caller::new(self, id, now);
                let outcome = match name {
                    "auth" => login::auth(&mut caller, &words, &mut reply),
                    "hello" => login::hello(&mut caller, &words, &mut reply),
                    "client" => client::run(&mut caller, spec, &words, &mut reply),
                    _ => return caller.acl_command(spec, &words, reply),
                };
                return caller.finish(outcome, reply);
            }
            "command" => command_table::answer(spec, &words, &mut reply),
            "subscribe" | "psubscribe" => {
                let listeners =
                    if name == "subscribe" { &mut self.clients.channels } else { &mut self.clients.patterns };
                subscribe(client, listeners, name, &argv[1..], &mut reply);
                return Then::Push(reply);
            }
            "unsubscribe" | "punsubscribe" => {
                let listeners = if name == "unsubscribe" {
                    &mut self.clients.channels
                } else {
                    &mut self.clients.patterns
                };
                unsubscribe(client, listeners, name, &argv[1..], &mut reply);
                return Then::Push(reply);
            }
            "info" => reply.bulk(info::text(self, &words[1..], now).as_bytes()),
            _ => reply.error("ERR internal: a command in the table has no handler"),
        }
        Then::Reply(reply)
    }

    /// Handles SHUTDOWN. There is nothing to save, so most options change nothing.
    fn shutdown(&mut self, id: ClientId, argv: &[Vec<u8>]) -> Then {
        let protocol = self.clients.all.get(&id).map_or(Protocol::Resp2, |client| client.protocol);
        let mut reply = Reply::new(protocol);
        let options: Vec<Vec<u8>> = argv[1..].iter().map(|option| option.to_ascii_lowercase()).collect();
        let has = |option: &[u8]| options.iter().any(|given| given == option);
        let known = |option: &Vec<u8>| {
            [&b"nosave"[..], b"save", b"now", b"force", b"abort"].contains(&option.as_slice())
        };
        let aborts = has(b"abort");
        if !options.iter().all(known) || (has(b"save") && has(b"nosave")) || (aborts && options.len() > 1) {
            reply.error("ERR syntax error");
            return Then::Reply(reply);
        }
        if aborts {
            reply.error("ERR No shutdown in progress.");
            return Then::Reply(reply);
        }
        self.stop(self.now());
        // Nothing behind this request is carried out.
        Then::Later
    }
}

/// The command that these arguments call, if the client may call it now.
///
/// # Errors
/// Fails with the error that the client gets, checked in Redis's order: clients see which error comes first.
fn admit(
    client: &mut Client,
    argv: &[Vec<u8>],
    settings: &Settings,
    acl: &mut Acl,
    now: Ms,
) -> Result<&'static CommandSpec, String> {
    let texts = || argv.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect::<Vec<_>>();
    let own_name = settings.renames.original(&String::from_utf8_lossy(&argv[0])).map(str::as_bytes);
    let words: Vec<&[u8]> = own_name.into_iter().chain(argv[1..].iter().map(Vec::as_slice)).collect();
    let Some(own_name) = own_name else { return Err(unknown_command(&texts())) };
    let Some(spec) = command_table::find(&words) else {
        let container = String::from_utf8_lossy(own_name).to_uppercase();
        let sub: String = texts()[1].chars().take(128).collect();
        return Err(format!("ERR unknown subcommand '{sub}'. Try {container} HELP."));
    };
    client.last_command = Some(spec);
    if !spec.accepts(words.len())
        || (spec.parent.is_none() && !spec.subcommands.is_empty() && spec.name != "command")
    {
        return Err(format!("ERR wrong number of arguments for '{}' command", spec.full_name()));
    }
    let before_login = spec.flags.has(Flags::NO_AUTH);
    if !acl.default_user().is_open() && !client.authenticated && !before_login {
        return Err(NOAUTH.into());
    }
    acl.permit(client, spec, &words, now)?;
    if settings.protected_mode.is_none() {
        Acl::permit_guest(client, spec)?;
    }
    let subscribes = matches!(spec.name, "subscribe" | "psubscribe");
    let is_large = || {
        client.subscriptions() >= ANONYMOUS_SUBSCRIPTIONS
            || words.iter().any(|word| word.len() > ANONYMOUS_CHANNEL_BYTES)
    };
    if subscribes && client.is_anonymous && is_large() {
        return Err(format!(
            "NOAUTH Log in to have more than {ANONYMOUS_SUBSCRIPTIONS} subscriptions, or long channel names."
        ));
    }
    let in_context = ["subscribe", "unsubscribe", "psubscribe", "punsubscribe", "ping"].contains(&spec.name);
    if client.protocol == Protocol::Resp2 && client.subscriptions() > 0 && !in_context {
        return Err(format!(
            "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
            spec.full_name()
        ));
    }
    Ok(spec)
}

fn unknown_command(words: &[String]) -> String {
    let cut = |w: &str| w.chars().take(128).collect::<String>();
    let mut args = String::new();
    for word in &words[1..] {
        if args.len() >= 128 {
            break;
        }
        args += &format!("'{}' ", cut(word));
    }
    format!("ERR unknown command '{}', with args beginning with: {args}", cut(&words[0]))
}

fn ping(client: &Client, argv: &[Vec<u8>], reply: &mut Reply) {
    if argv.len() > 2 {
        return reply.error("ERR wrong number of arguments for 'ping' command");
    }
    let text = argv.get(1);
    if client.protocol == Protocol::Resp2 && client.subscriptions() > 0 {
        reply.array(2);
        reply.bulk(b"pong");
        reply.bulk(text.map_or(b"", |t| t));
    } else {
        match text {
            Some(text) => reply.bulk(text),
            None => reply.simple("PONG"),
        }
    }
}

fn confirm(client: &Client, kind: &str, channel: Option<&[u8]>, reply: &mut Reply) {
    reply.push(3);
    reply.bulk(kind.as_bytes());
    match channel {
        Some(channel) => reply.bulk(channel),
        None => reply.null(),
    }
    reply.integer(client.subscriptions() as i64);
}

fn subscribe(
    client: &mut Client,
    listeners: &mut Listeners,
    kind: &str,
    channels: &[Vec<u8>],
    reply: &mut Reply,
) {
    for channel in channels {
        let set = if kind == "subscribe" { &mut client.channels } else { &mut client.patterns };
        set.insert(channel.clone());
        listeners.add(channel, client.id);
        confirm(client, kind, Some(channel), reply);
    }
}

fn unsubscribe(
    client: &mut Client,
    listeners: &mut Listeners,
    kind: &str,
    channels: &[Vec<u8>],
    reply: &mut Reply,
) {
    let set = if kind == "unsubscribe" { &client.channels } else { &client.patterns };
    let leaving: Vec<Vec<u8>> =
        if channels.is_empty() { set.iter().cloned().collect() } else { channels.to_vec() };
    if leaving.is_empty() {
        return confirm(client, kind, None, reply);
    }
    for channel in leaving {
        let set = if kind == "unsubscribe" { &mut client.channels } else { &mut client.patterns };
        set.remove(&channel);
        listeners.remove(&channel, client.id);
        confirm(client, kind, Some(&channel), reply);
    }
}
