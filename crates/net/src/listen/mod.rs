//! Listening sockets, as the directives `bind`, `port`, `tls-port` and `unixsocket` ask for them, and the connections that they accept.

mod handshakes;
mod ports;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

pub use handshakes::{MOST_HANDSHAKES, MOST_SLOW};
pub use ports::{Accepted, Ports, Takes};
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpListener, UnixListener};
use tokio::runtime::Handle;

use crate::dial::address_of;
use crate::tls::{Audience, Certificates};

/// Why a program cannot listen, with what to do about it.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// A TCP address cannot be bound: it is in use, or does not belong to this host.
    #[error(
        "Could not create server TCP listening socket {host}:{port}: bind: {source}. Failed listening on port {port}. {}",
        hint(source)
    )]
    Tcp {
        /// The address as `bind` gives it.
        host: String,
        /// The port that could not be bound.
        port: u16,
        /// The operating system's error.
        source: io::Error,
    },
    /// None of the addresses could be bound.
    #[error(
        "Configured to not listen anywhere, exiting. Set 'port' or 'tls-port' and 'bind', or 'unixsocket'."
    )]
    Nowhere,
    /// The Unix socket's file cannot be created.
    #[error("Failed opening Unix socket {path}: {source}. Check that its folder exists and is writable.")]
    Unix {
        /// The path of the Unix socket.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The Unix socket cannot be given to the group of `unixsocketgroup`.
    #[error(
        "Failed giving the Unix socket to the group '{group}': {source}. Set 'unixsocketgroup' to a group of this program's user."
    )]
    Group {
        /// The group's name.
        group: String,
        /// The operating system's error.
        source: io::Error,
    },
}

/// The addresses on which a program listens for clients.
#[derive(Clone, Copy, Debug)]
pub struct Addresses<'a> {
    /// The addresses of `bind`.
    pub bind: &'a [String],
    /// The value of `port`; 0 for no plain TCP.
    pub port: u16,
    /// The value of `tls-port`; 0 for no TLS. If it equals `port`, that port accepts both TLS and plain connections.
    pub tls_port: u16,
    /// The value of `tcp-backlog`.
    pub backlog: u32,
    /// The path of `unixsocket`, if any.
    pub unixsocket: Option<&'a Path>,
    /// The value of `unixsocketperm`; 0 leaves the mode to the umask.
    pub unixsocketperm: u32,
    /// The value of `unixsocketgroup`; empty for the group of the process.
    pub unixsocketgroup: &'a str,
}

/// The bound sockets.
#[derive(Debug)]
pub struct Listeners {
    /// The TCP listeners.
    pub tcp: Ports,
    /// The Unix socket, with the address that CLIENT LIST shows for its clients.
    pub unix: Option<(UnixListener, String)>,
}

impl Addresses<'_> {
    /// Opens all listening sockets, on the current runtime.
    pub fn listen(self, certificates: &Certificates) -> Result<Listeners, ListenError> {
        let mut tcp = Ports::new(Handle::current(), certificates.clone(), Audience::Clients);
        self.move_to(&mut tcp)?;
        let unix = self.unixsocket.map(|path| {
            let failed = |source| ListenError::Unix { path: path.into(), source };
            let listener = bind_unix(path).map_err(failed)?;
            // Set the group before the mode, which may open the socket to its group.
            let group = self.unixsocketgroup;
            set_group(path, group).map_err(|source| ListenError::Group { group: group.into(), source })?;
            if self.unixsocketperm != 0 {
                fs::set_permissions(path, fs::Permissions::from_mode(self.unixsocketperm)).map_err(failed)?;
            }
            Ok::<_, ListenError>((listener, format!("{}:0", path.display())))
        });
        let unix = unix.transpose()?;
        if unix.is_none() && tcp.addresses().is_empty() {
            Err(ListenError::Nowhere)
        } else {
            Ok(Listeners { tcp, unix })
        }
    }

    /// Moves the TCP listeners of a running program to these addresses. After an error they are as before.
    pub fn move_to(self, tcp: &mut Ports) -> Result<(), ListenError> {
        let mut ports = vec![(self.port, Takes::Plain), (self.tls_port, Takes::Tls)];
        if self.port == self.tls_port {
            ports = vec![(self.port, Takes::Both)];
        }
        ports.retain(|(port, _)| *port != 0);
        tcp.listen(self.bind, &ports, self.backlog)
    }

    /// The listeners as INFO shows them.
    pub fn describe(self) -> Vec<String> {
        let binds: String = self.bind.iter().map(|host| format!("bind={host},")).collect();
        let tcp =
            |name, port| (port != 0 && !binds.is_empty()).then(|| format!("name={name},{binds}port={port}"));
        let unix = self.unixsocket.map(|path| format!("name=unix,bind={}", path.display()));
        [tcp("tcp", self.port), unix, tcp("tls", self.tls_port)].into_iter().flatten().collect()
    }
}

/// Accepts the next connection: `next(|| listener.accept())`.
///
/// Failures are temporary (too many open files, mostly), but retrying at once would spin. So the delay grows, and only
/// the first failure is logged.
pub async fn next<T, F: Future<Output = io::Result<T>>>(accept: impl Fn() -> F) -> T {
    let mut pause = Duration::ZERO;
    loop {
        match accept().await {
            Ok(accepted) => return accepted,
            Err(error) if pause.is_zero() => redoubt_wire::warning!(
                "Accepting client connection: {error}. New clients have to wait until this is over."
            ),
            Err(_) => {}
        }
        pause = (pause * 2).clamp(Duration::from_millis(10), Duration::from_secs(1));
        tokio::time::sleep(pause).await;
    }
}

/// Makes a connection send without delay, and probe a peer that is silent for `keepalive_s` (`tcp-keepalive`; 0 for
/// never).
pub fn tune(stream: &impl AsFd, keepalive_s: u64) {
    let socket = SockRef::from(stream);
    // Ignore errors: a connection also works without `TCP_NODELAY` and keepalive.
    let _ = socket.set_tcp_nodelay(true);
    if keepalive_s > 0 {
        let third = Duration::from_secs((keepalive_s / 3).max(1));
        let probes = TcpKeepalive::new()
            .with_time(Duration::from_secs(keepalive_s))
            .with_interval(third)
            .with_retries(3);
        let _ = socket.set_tcp_keepalive(&probes);
    }
}

fn bind_unix(path: &Path) -> io::Result<UnixListener> {
    // Remove a Unix socket left by an earlier run. Any other kind of file at its path means that the path is wrong.
    match fs::symlink_metadata(path) {
        Ok(found) if found.file_type().is_socket() => fs::remove_file(path)?,
        Ok(_) => {
            return Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                "something else than a socket is there",
            ));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    UnixListener::bind(path)
}

/// Gives a Unix socket to the group of this name, unless the name is empty.
fn set_group(path: &Path, name: &str) -> io::Result<()> {
    if name.is_empty() {
        return Ok(());
    }
    let group =
        nix::unistd::Group::from_name(name)?.ok_or_else(|| io::Error::other("there is no such group"))?;
    if std::os::unix::fs::MetadataExt::gid(&path.symlink_metadata()?) == group.gid.as_raw() {
        return Ok(());
    }
    std::os::unix::fs::lchown(path, None, Some(group.gid.as_raw())).map_err(|error| {
        io::Error::other(format!(
            "{error}. This user has to be in the group. Under systemd, add the lines SupplementaryGroups={name}, \
             PrivateUsers=no and SystemCallFilter=@chown with `systemctl edit`"
        ))
    })
}

/// Binds a TCP listener. An IPv6 socket accepts only IPv6, so that both families can have the same port.
fn bind_tcp(name: &str, port: u16, backlog: u32, may_be_missing: bool) -> io::Result<TcpListener> {
    let address = match name {
        "*" => SocketAddr::from(([0, 0, 0, 0], port)),
        "::*" => SocketAddr::from(([0u16; 8], port)),
        _ => SocketAddr::new(address_of(name)?, port),
    };
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    if may_be_missing {
        // On a system without free binding, the address either exists now or is skipped.
        let _ = if address.is_ipv6() { socket.set_freebind_v6(true) } else { socket.set_freebind_v4(true) };
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
    TcpListener::from_std(socket.into())
}

fn is_missing_address(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::AddrNotAvailable | io::ErrorKind::Unsupported)
        || error.raw_os_error() == Some(nix::libc::EAFNOSUPPORT)
}

fn hint(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            "Another process listens there (see ss -ltnp): stop it or set another port."
        }
        io::ErrorKind::PermissionDenied => "Ports below 1024 need a privilege: set another port.",
        io::ErrorKind::AddrNotAvailable => {
            "No interface has this address: correct bind, or write it with a leading '-', \
             with which it is served whenever it is there. If this host is a copy of another, see 'start-apart' in docs/hosts.md."
        }
        _ => "Correct bind or port.",
    }
}
