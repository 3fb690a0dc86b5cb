//! CLIENT: the subcommands that a node and a Sentinel both have.

use super::kill::{ClientType, Filter, Known, NO_ID};
use super::line::{Candidate, ClientLine};
use super::options::{BAD_NAME, LibraryField, PauseRequest, UnblockRequest, is_printable, on_or_off};
use super::tracking::{PrefixChange, Tracking};
use super::{Host, ReplyMode, SYNTAX};
use crate::commands::client_help::client_help;
use crate::commands::spec::CommandSpec;
use crate::commands::unknown_form;
use crate::resp::number::parse_integer;
use crate::resp::reply::Reply;

/// The parts of a node or Sentinel that the CLIENT command needs.
pub trait ClientHost: Host {
    /// The program's record of a connection.
    type Client;

    /// The spec of the program's CLIENT command. HELP lists its subcommands, and only a node has NO-TOUCH.
    const SPEC: &'static CommandSpec;

    /// All connections in any order, the caller's included. With a `kind`, those of other kinds may be left out.
    fn clients(&self, kind: Option<ClientType>) -> Vec<&Self::Client>;

    /// The connection with this client id, which may be the caller's.
    fn client(&self, id: u64) -> Option<&Self::Client>;

    /// A connection as the filters of KILL and LIST see it.
    fn candidate<'c>(&self, client: &'c Self::Client) -> Candidate<'c>;

    /// A connection's line in CLIENT LIST.
    fn line<'c>(&self, client: &'c Self::Client) -> ClientLine<'c>;

    /// The number of databases, which the filter DB is checked against.
    fn databases(&self) -> usize {
        1
    }

    /// Whether CLIENT KILL leaves this connection open even if the filters match. A Sentinel spares none.
    fn is_spared(&self, _client: &Self::Client) -> bool {
        false
    }

    /// Closes a connection: the caller's after the reply, any other at once.
    fn close(&mut self, id: u64);

    /// The present time in ms, on the clock that ends pauses.
    fn pause_clock_ms(&self) -> i64;

    /// Begins a pause. It never shortens or weakens one that is in force.
    fn pause(&mut self, request: PauseRequest);

    /// Ends the pause that CLIENT PAUSE began.
    fn unpause(&mut self);

    /// Ends a client's wait and says whether it was waiting. No command of a Sentinel blocks its client.
    fn unblock(&mut self, _request: UnblockRequest) -> bool {
        false
    }

    /// The caller's CLIENT TRACKING settings; `None` is the same as tracking that is off.
    fn tracking(&self) -> Option<&Tracking>;

    /// Runs `change` on the caller's tracking settings and records the prefixes that it adds or removes. The second argument of
    /// `change` says whether another client with a given number exists.
    ///
    /// # Errors
    /// The error of `change`.
    fn change_tracking(
        &mut self,
        change: impl FnOnce(&mut Tracking, &dyn Fn(u64) -> bool) -> Result<PrefixChange, String>,
    ) -> Result<(), String>;
}

/// Runs the subcommand `spec` of CLIENT. REPLY OFF and REPLY SKIP write no reply.
///
/// # Errors
/// The text of the error reply.
pub fn run<H: ClientHost>(
    host: &mut H,
    spec: &CommandSpec,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), String> {
    let caller = host.caller_id();
    match (spec.name, &args[2..]) {
        ("help", _) => client_help(H::SPEC, reply),
        ("id", _) => reply.integer(caller as i64),
        ("getname", _) => reply.bulk_or_null(Some(&**host.settings().name).filter(|name| !name.is_empty())),
        ("getredir", _) => reply.integer(host.tracking().map_or(-1, Tracking::redirection)),
        ("trackinginfo", _) => host.tracking().unwrap_or(&Tracking::default()).describe(reply),
        ("info", _) => write_lines(host, host.client(caller), reply),
        ("list", options) => write_lines(host, listed(host, options)?, reply),
        ("kill", filters) => kill(host, filters, reply)?,
        ("reply", [mode]) => set_reply_mode(host.settings().reply_mode, mode, reply)?,
        ("unblock", words) => reply.integer(host.unblock(UnblockRequest::parse(words)?).into()),
        _ => {
            change(host, spec, args)?;
            reply.ok();
        }
    }
    Ok(())
}

/// Runs a subcommand whose reply is OK.
fn change(host: &mut impl ClientHost, spec: &CommandSpec, args: &[&[u8]]) -> Result<(), String> {
    let caller = host.caller_id();
    match (spec.name, &args[2..]) {
        ("setname", [name]) if !is_printable(name) => return Err(BAD_NAME.into()),
        ("setname", [name]) => *host.settings().name = (*name).into(),
        ("setinfo", [attribute, value]) => {
            let field = LibraryField::parse(attribute, value)?;
            let library = host.settings().library.get_or_insert_default();
            match field {
                LibraryField::Name => library.name = value.to_vec(),
                LibraryField::Version => library.version = value.to_vec(),
            }
        }
        ("no-evict", [mode]) => *host.settings().no_evict = on_or_off(mode)?,
        ("pause", words) => host.pause(PauseRequest::parse(words, host.pause_clock_ms())?),
        ("unpause", _) => host.unpause(),
        ("tracking", words) => {
            host.change_tracking(|tracking, exists| tracking.change(words, |id| id == caller || exists(id)))?;
        }
        ("caching", [word]) => {
            host.change_tracking(|tracking, _| tracking.set_caching(word).map(|()| PrefixChange::default()))?;
        }
        _ => return Err(unknown_form(args)),
    }
    Ok(())
}

/// The connections that the filters of CLIENT LIST select. With `ID client-id …` alone they keep the order of the call.
fn listed<'h, H: ClientHost>(host: &'h H, words: &[&[u8]]) -> Result<Vec<&'h H::Client>, String> {
    let ids =
        words.split_first().filter(|(option, ids)| option.eq_ignore_ascii_case(b"id") && !ids.is_empty());
    if let Some(ids) =
        ids.and_then(|(_, ids)| ids.iter().map(|id| parse_integer(id)).collect::<Option<Vec<_>>>())
    {
        return Ok(ids.into_iter().filter_map(|id| host.client(id.try_into().ok()?)).collect());
    }
    let known = Known { has_user: &|user| host.users().get(user).is_some(), databases: host.databases() };
    match Filter::of_list(words, known) {
        Ok(filter) => Ok(selected(host, &filter)),
        // Redis takes all words after ID for ids.
        Err(error) if error == SYNTAX && ids.is_some() => Err(NO_ID.into()),
        Err(error) => Err(error),
    }
}

/// The connections that match a filter, in the order of their ids.
fn selected<'h, H: ClientHost>(host: &'h H, filter: &Filter<'_>) -> Vec<&'h H::Client> {
    let mut clients = match filter.ids() {
        Some(ids) => ids.iter().filter_map(|id| host.client(*id)).collect(),
        None => host.clients(filter.kind()),
    };
    filter.retain(
        &mut clients,
        #[inline(always)]
        |client| host.candidate(client),
        host.caller_id(),
    );
    clients.sort_by_cached_key(|client| host.candidate(client).id);
    clients
}

fn write_lines<'h, H: ClientHost>(
    host: &'h H,
    clients: impl IntoIterator<Item = &'h H::Client>,
    reply: &mut Reply,
) {
    let mut text = String::new();
    for client in clients {
        host.line(client).write(&mut text);
        text.push('\n');
    }
    reply.verbatim("txt", text.as_bytes());
}

/// CLIENT KILL addr, and CLIENT KILL filter value …
fn kill<H: ClientHost>(host: &mut H, words: &[&[u8]], reply: &mut Reply) -> Result<(), String> {
    let known = Known { has_user: &|user| host.users().get(user).is_some(), databases: host.databases() };
    let filter = Filter::of_kill(words, known)?;
    let victims = selected(host, &filter).into_iter().filter(|client| !host.is_spared(client));
    let victims: Vec<u64> = victims.map(|client| host.candidate(client).id).collect();
    victims.iter().for_each(|id| host.close(*id));
    filter.answer(victims.len(), reply);
    Ok(())
}

/// CLIENT REPLY ON|OFF|SKIP. Only ON is answered.
fn set_reply_mode(mode: &mut ReplyMode, word: &[u8], reply: &mut Reply) -> Result<(), String> {
    match word.to_ascii_lowercase().as_slice() {
        b"on" => {
            *mode = ReplyMode::On;
            reply.ok();
        }
        b"off" => *mode = ReplyMode::Off,
        b"skip" if *mode == ReplyMode::Off => {}
        b"skip" => *mode = ReplyMode::SkipNext,
        _ => return Err(SYNTAX.into()),
    }
    Ok(())
}
