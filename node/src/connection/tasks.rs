//! Carries out the tasks that commands have requested of the driver, and writes their replies.

use std::sync::Arc;
use std::time::Duration;

use redoubt_engine::commands::work::Work;
use redoubt_engine::config::ChangeError;
use redoubt_engine::request::Task;
use redoubt_engine::session::{ClientId, Session};
use redoubt_wire::resp::reply::{Protocol, Reply};
use redoubt_wire::warning;

use super::wait::wait_for_replicas;
use crate::cluster::migrate::migrate;
use crate::cluster::resharding::{answer_handover, import};
use crate::persistence::reload::{reload, reload_append_only_file};
use crate::persistence::save::{SaveError, background_save, save, save_flushed};
use crate::settings::acl::{self, load_users, save_users};
use crate::settings::config::{apply_config, rewrite_config, undo_config};
use crate::shared::{SHUTDOWN_FAILED, SLOW_COMMANDS, Shared};
use crate::worker::blocking;

/// The longest time that a Sentinel waits for its CONFIG REWRITE.
const SENTINELS_REWRITE: Duration = Duration::from_millis(200);

/// Carries `task` out for `client` and returns the encoded reply.
pub async fn perform(shared: &Arc<Shared>, client: ClientId, task: Task, protocol: Protocol) -> Vec<u8> {
    let mut reply = Reply::new(protocol);
    match task {
        Task::Send(_) => unreachable!("a connection sends its strings itself"),
        Task::Crash => {
            let outcome = nix::sys::signal::raise(nix::sys::signal::SIGSEGV);
            reply.error(&format!("ERR SIGSEGV did not end the process: {outcome:?}"));
        }
        Task::Freeze { us } => {
            // The whole node stops: the lock keeps the commands away, and the control thread waits for the lock as
            // soon as it needs the engine.
            let _core = shared.lock();
            let _bus = shared.cluster.as_ref().map(|bus| bus.freeze());
            shared.health.sleeps.during(|| std::thread::sleep(Duration::from_micros(us)));
            reply.ok();
        }
        Task::Save => match save_blocking(shared).await {
            Ok(()) => reply.ok(),
            Err(SaveError::Busy) => reply.error("ERR Background save already in progress"),
            Err(error) => reply.error(&format!("ERR {error}")),
        },
        Task::SaveFlushed => {
            let shared = shared.clone();
            blocking(move || save_flushed(&shared)).await;
        }
        Task::Bgsave { schedule } => match background_save(shared) {
            Ok(()) => reply.simple("Background saving started"),
            Err(SaveError::Busy) if schedule => {
                shared.lock().snapshot_points.save_waits = true;
                reply.simple("Background saving scheduled");
            }
            Err(_) => reply.error("ERR Background save already in progress"),
        },
        Task::SaveCluster { answer } => {
            let bus = shared.cluster.as_ref().expect("only a member of a cluster asks for it");
            match bus.saved().await {
                Ok(()) => reply.simple(&answer),
                Err(error) => reply.error(&format!("ERR error saving the cluster node config: {error}")),
            }
        }
        Task::ConfigRewrite => match rewrite_config_for(shared, client).await {
            Ok(()) => reply.ok(),
            Err(text) => reply.error(&text),
        },
        Task::ConfigApply { changed, previous, wanted } => {
            match apply_config(shared, &changed, &previous, wanted.as_deref()) {
                Ok(()) => reply.ok(),
                Err((name, reason)) => {
                    undo_config(shared, &changed, &previous);
                    reply.error(&ChangeError::failed(name, reason).to_string());
                }
            }
        }
        Task::Genpass { digits } => reply.bulk(acl::new_password(digits).as_bytes()),
        Task::AclLoad { file } => {
            let shared = shared.clone();
            match blocking(move || load_users(&shared, client, &file)).await {
                Ok(()) => reply.ok(),
                Err(text) => reply.error(&format!("ERR {text}")),
            }
        }
        Task::AclSave { file } => {
            let shared = shared.clone();
            match blocking(move || save_users(&shared, &file)).await {
                Ok(()) => reply.ok(),
                Err(text) => reply.error(text),
            }
        }
        Task::Shutdown(options) => {
            let answer = shared.request_shutdown(options, false).await;
            reply.error(answer.as_deref().unwrap_or(SHUTDOWN_FAILED));
        }
        Task::Reload { no_flush, no_save } => {
            let shared = shared.clone();
            match blocking(move || reload(&shared, no_flush, no_save)).await {
                Ok(()) => reply.ok(),
                Err(error) => {
                    warning!("DEBUG RELOAD: {error}");
                    reply.error("ERR Error trying to load the RDB dump, check server logs.");
                }
            }
        }
        Task::LoadFile => {
            let shared = shared.clone();
            match blocking(move || reload_append_only_file(&shared)).await {
                Ok(()) => reply.ok(),
                Err(error) => {
                    warning!("DEBUG LOADAOF: {error}");
                    reply.error("ERR Error trying to load the AOF files, check server logs.");
                }
            }
        }
        Task::Work(work) => return carry_out(shared, client, *work, reply).await,
        Task::Migrate(courier, parcel) => migrate(shared, client, courier, parcel, &mut reply).await,
        Task::Handover(request) => answer_handover(shared, client, *request, &mut reply).await,
        Task::Import(piece) => import(shared, client, *piece, &mut reply).await,
        Task::Wait(wait) => wait_for_replicas(shared, wait, &mut reply).await,
    }
    reply.buf
}

/// Carries out a slow command, and returns its encoded reply. A few run at a time. One that is under a memory limit runs
/// alone, since its room is all that the node has left.
async fn carry_out(shared: &Arc<Shared>, client: ClientId, mut work: Work, mut reply: Reply) -> Vec<u8> {
    let is_limited = shared.visit().engine.settings.config.clients_limit().is_some();
    let _places = shared.slow_commands.acquire_many(if is_limited { SLOW_COMMANDS } else { 1 }).await;
    let room = shared.lock().engine.reply_room(client);
    reply.limit_to(room);
    while work.turn(&shared.lock().engine, room) {
        tokio::task::yield_now().await;
    }
    let answer = move || {
        work.answer(&mut reply);
        // A client is measured by its buffer.
        reply.buf.shrink_to_fit();
        reply
    };
    let reply = blocking(answer).await;
    if !reply.is_cut() {
        return reply.buf;
    }
    let mut core = shared.visit();
    let instead = core.engine.replace_cut_reply(client, reply);
    let _ = shared.deliver(&mut core);
    instead
}

/// CONFIG REWRITE. A Sentinel sends it with each change of role, and its PING and INFO wait behind it. So a slow disk
/// finishes it in the background, or the node would seem to be down.
async fn rewrite_config_for(shared: &Arc<Shared>, client: ClientId) -> Result<(), String> {
    let is_sentinel = shared.visit().engine.clients.sessions.get(client).is_some_and(Session::is_sentinel);
    let shared = shared.clone();
    let rewrite = blocking(move || rewrite_config(&shared));
    if !is_sentinel {
        return rewrite.await;
    }
    let late = "ERR Rewriting config file: the disk is slow, so the rewrite goes on in the background";
    tokio::time::timeout(SENTINELS_REWRITE, rewrite).await.unwrap_or_else(|_| Err(late.into()))
}

/// Closes a client whose reply has not fitted into its room.
pub(super) fn close_for_room(shared: &Shared, client: ClientId) {
    let mut core = shared.visit();
    core.engine.close_for_room(client);
    let _ = shared.deliver(&mut core);
}

async fn save_blocking(shared: &Arc<Shared>) -> Result<(), SaveError> {
    let shared = shared.clone();
    blocking(move || save(&shared, false)).await
}
