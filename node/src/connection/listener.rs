//! Listeners: bind the configured addresses, accept, refuse politely, hand over.

use std::io;
use std::os::fd::AsRawFd;
use std::sync::Arc;

use redoubt_engine::Engine;
use redoubt_engine::config::Config;
use redoubt_net::listen::{self, Addresses, ListenError, Listeners};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use super::worker::{Workers, in_order};
use crate::clock;
use crate::connection::ClientHandle;
use crate::connection::{Connection, Socket};
use crate::fault::Vital;
use crate::process::open_files;
use crate::shared::Shared;

/// The timeout for closing the listeners at exit, in ms.
const CLOSING_MS: u64 = 200;

/// Binds the addresses that `config` names.
pub fn bind(config: &Config) -> Result<Listeners, ListenError> {
    let Config { bind, port, tcp_backlog, unixsocket, unixsocketperm, .. } = config;
    Addresses {
        bind,
        port: *port,
        backlog: *tcp_backlog,
        unixsocket: unixsocket.as_deref(),
        unixsocketperm: *unixsocketperm,
    }
    .listen()
}

/// Accepts connections until the process ends.
pub async fn accept(listeners: Listeners, shared: Arc<Shared>, workers: Arc<Workers>) {
    let _vital = Vital::new("what accepts connections");
    let maxclients = shared.visit().engine.settings.config.maxclients;
    let possible = open_files::make_room(maxclients);
    if possible < maxclients {
        shared.visit().engine.settings.config.maxclients = possible;
    }
    let mut tasks = tokio::task::JoinSet::new();
    for listener in listeners.tcp {
        shared.acceptors.lock().push(tasks.spawn(accept_tcp(listener, shared.clone(), workers.clone())));
    }
    if let Some((listener, address)) = listeners.unix {
        shared.acceptors.lock().push(tasks.spawn(accept_unix(listener, address, shared.clone(), workers)));
    }
    while let Some(ended) = tasks.join_next().await {
        assert!(!ended.is_err_and(|fault| fault.is_panic()), "a listener has failed");
    }
}

impl Shared {
    /// Closes the listeners before the process ends. The kernel would close them last, and let a client in that has just lost its
    /// connection.
    pub(crate) fn stop_accepting(&self) {
        let acceptors = self.acceptors.lock();
        acceptors.iter().for_each(|task| task.abort());
        let end_ms = clock::monotonic_ms() + CLOSING_MS;
        while acceptors.iter().any(|task| !task.is_finished()) && clock::monotonic_ms() < end_ms {
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
    }
}

async fn accept_tcp(listener: TcpListener, shared: Arc<Shared>, workers: Arc<Workers>) {
    loop {
        let (stream, peer) = listen::next(|| listener.accept()).await;
        let laddr = stream.local_addr().map_or(String::new(), |a| a.to_string());
        let keepalive_s = shared.visit().engine.settings.config.tcp_keepalive_secs as u64;
        listen::tune(&stream, keepalive_s);
        let fd = stream.as_raw_fd();
        let local = peer.ip().to_canonical().is_loopback();
        let Ok(stream) = stream.into_std() else { continue };
        admit(&shared, &workers, peer.to_string(), laddr, fd, local, move || TcpStream::from_std(stream));
    }
}

async fn accept_unix(listener: UnixListener, address: String, shared: Arc<Shared>, workers: Arc<Workers>) {
    loop {
        let (stream, _) = listen::next(|| listener.accept()).await;
        let fd = stream.as_raw_fd();
        let Ok(stream) = stream.into_std() else { continue };
        admit(&shared, &workers, address.clone(), address.clone(), fd, true, move || {
            UnixStream::from_std(stream)
        });
    }
}

/// Registers the client and starts its connection, or sends it the reason for refusing it.
fn admit<S: Socket>(
    shared: &Arc<Shared>,
    workers: &Workers,
    addr: String,
    laddr: String,
    fd: i32,
    local: bool,
    register: impl FnOnce() -> io::Result<S> + Send + 'static,
) {
    let mut core = shared.visit();
    if let Err(text) = may_connect(&core.engine, fd, local) {
        core.engine.figures.stats.connections_rejected += 1;
        drop(core);
        workers.spawn(async move {
            use tokio::io::AsyncWriteExt;
            if let Ok(mut socket) = register() {
                let _ = socket.write_all(text.as_bytes()).await;
            }
        });
        return;
    }
    let (id, outbox) = core.connect(&addr, &laddr, fd, clock::unix_ms());
    drop(core);
    let client = ClientHandle { shared: shared.clone(), id };
    workers.spawn(async move {
        if let Ok(socket) = register() {
            // Spawn a separate task, which is as small as the connection: it does not keep the memory that registering
            // needed.
            let mut connection = Connection::new(client, socket, outbox);
            tokio::spawn(async move { in_order(std::pin::pin!(connection.serve())).await });
        }
    });
}

fn may_connect(engine: &Engine, fd: i32, local: bool) -> Result<(), &'static str> {
    if engine.clients.sessions.len() >= engine.settings.config.maxclients as usize
        || open_files::is_kept_for_node(fd)
    {
        return Err("-ERR max number of clients reached\r\n");
    }
    if engine.settings.config.protected_mode
        && engine.clients.acl.users().default_user().needs_no_password()
        && !local
    {
        return Err(PROTECTED);
    }
    Ok(())
}

const PROTECTED: &str = "-DENIED Redis is running in protected mode because protected mode is enabled and no password is set for the default user. In this mode connections are only accepted from the loopback interface. If you want to connect from external computers, you may adopt one of the following solutions: 1) Disable protected mode by sending the command 'CONFIG SET protected-mode no' from the loopback interface, and make sure that the server is not reachable from the internet. 2) Set 'protected-mode no' in the configuration file and restart. 3) Set up an authentication password with the 'requirepass' directive.\r\n";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_would_take_a_descriptor_of_the_nodes_is_told() {
        let engine = Engine::new(Config { maxclients: 1, ..Config::default() }, 1, || 0);
        assert_eq!(may_connect(&engine, 3, true), Ok(()));
        assert_eq!(may_connect(&engine, i32::MAX, true), Err("-ERR max number of clients reached\r\n"));
    }
}
