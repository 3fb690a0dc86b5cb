//! Listening sockets, as the directives `bind`, `port` and `unixsocket` ask for them, and the connections that they accept.

use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpListener, TcpStream, UnixListener};

use crate::dial::address_of;

/// Why a program cannot listen, with what to do about it.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// The address is in use or not ours.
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
    #[error("Configured to not listen anywhere, exiting. Set 'port' and 'bind', or 'unixsocket'.")]
    Nowhere,
    /// The Unix socket's file cannot be created.
    #[error("Failed opening Unix socket {path}: {source}. Check that its folder exists and is writable.")]
    Unix {
        /// The path of the Unix socket.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

/// The addresses on which a program listens for clients.
#[derive(Clone, Copy, Debug)]
pub struct Addresses<'a> {
    /// The addresses of `bind`.
    pub bind: &'a [String],
    /// `port`; 0 for no TCP.
    pub port: u16,
    /// The value of `tcp-backlog`.
    pub backlog: u32,
    /// The path of `unixsocket`, if any.
    pub unixsocket: Option<&'a Path>,
    /// `unixsocketperm`; 0 leaves the mode to the umask.
    pub unixsocketperm: u32,
}

/// The bound sockets.
#[derive(Debug, Default)]
pub struct Listeners {
    /// The TCP listeners, one for each address.
    pub tcp: Vec<TcpListener>,
    /// The Unix socket, with the address that CLIENT LIST shows for its clients.
    pub unix: Option<(UnixListener, String)>,
    /// The listeners as INFO shows them.
    pub described: Vec<String>,
}

impl Addresses<'_> {
    /// Opens all listening sockets.
    pub fn listen(self) -> Result<Listeners, ListenError> {
        let mut listeners = Listeners::default();
        if self.port != 0 {
            listeners.tcp = tcp(self.bind, self.port, self.backlog)?;
        }
        if !listeners.tcp.is_empty() {
            let binds: String = self.bind.iter().map(|host| format!("bind={host},")).collect();
            listeners.described.push(format!("name=tcp,{binds}port={}", self.port));
        }
        if let Some(path) = self.unixsocket {
            let listener = bind_unix(path, self.unixsocketperm)
                .map_err(|source| ListenError::Unix { path: path.into(), source })?;
            listeners.unix = Some((listener, format!("{}:0", path.display())));
            listeners.described.push(format!("name=unix,bind={}", path.display()));
        }
        if listeners.described.is_empty() { Err(ListenError::Nowhere) } else { Ok(listeners) }
    }
}

/// Listens on `port` of each address of `bind`.
///
/// An address that starts with `-` may be missing, and is served as soon as it appears. So a program can wait for a
/// virtual address without listening on every other address as well.
pub fn tcp(bind: &[String], port: u16, backlog: u32) -> Result<Vec<TcpListener>, ListenError> {
    let mut listeners = Vec::new();
    for word in bind {
        let (host, optional) = word.strip_prefix('-').map_or((word.as_str(), false), |host| (host, true));
        match bind_tcp(host, port, backlog, optional) {
            Ok(listener) => listeners.push(listener),
            Err(source) if optional && is_missing_address(&source) => {}
            Err(source) => return Err(ListenError::Tcp { host: host.into(), port, source }),
        }
    }
    Ok(listeners)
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
pub fn tune(stream: &TcpStream, keepalive_s: u64) {
    // Errors are ignored: a connection works without either option.
    let _ = stream.set_nodelay(true);
    if keepalive_s > 0 {
        let third = Duration::from_secs((keepalive_s / 3).max(1));
        let probes = TcpKeepalive::new()
            .with_time(Duration::from_secs(keepalive_s))
            .with_interval(third)
            .with_retries(3);
        let _ = SockRef::from(stream).set_tcp_keepalive(&probes);
    }
}

fn bind_unix(path: &Path, mode: u32) -> io::Result<UnixListener> {
    // A socket left by an earlier run is removed. Any other file there means that the path is wrong.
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
    let listener = UnixListener::bind(path)?;
    if mode != 0 {
        fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
    }
    Ok(listener)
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
            "No interface has this address: mend bind, or write it with a leading '-', \
             with which it is served whenever it is there."
        }
        _ => "Mend bind or port.",
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    #[tokio::test]
    async fn a_socket_takes_the_place_of_an_old_one_and_of_nothing_else() {
        let folder = tempfile::tempdir().unwrap();
        let (socket, file) = (folder.path().join("s.sock"), folder.path().join("s.conf"));
        for _ in 0..2 {
            drop(bind_unix(&socket, 0).unwrap());
        }
        fs::write(&file, "port 1").unwrap();
        assert!(bind_unix(&file, 0).is_err());
        assert_eq!(fs::read(&file).unwrap(), b"port 1");
    }

    #[tokio::test]
    async fn an_address_that_may_be_missing_is_listened_on_before_it_is_there() {
        // TEST-NET-1 (RFC 5737) and the documentation's IPv6 network (RFC 3849) are on no host.
        let bind = |names: &[&str]| tcp(&names.iter().map(|&name| name.to_owned()).collect::<Vec<_>>(), 0, 1);
        let listeners = bind(&["127.0.0.1", "-192.0.2.1"]).unwrap();
        let bound: Vec<IpAddr> = listeners.iter().map(|l| l.local_addr().unwrap().ip()).collect();
        assert_eq!(bound, ["127.0.0.1".parse::<IpAddr>().unwrap(), "192.0.2.1".parse().unwrap()]);
        // Where there is no IPv6 at all, there is nothing to wait for.
        assert!(bind(&["127.0.0.1", "-2001:db8::1"]).is_ok());
        let error = bind(&["192.0.2.1"]).unwrap_err();
        assert!(error.to_string().contains("a leading '-'"), "{error}");
    }
}
