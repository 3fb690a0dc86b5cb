//! The connections of an HTTP server, on a thread of their own. `http-port` and the console both stand on this.
//!
//! A connection serves one request, whose body is never read. Its size and time are limited, and a connection beyond the
//! most displaces the oldest, so that silent peers cannot keep others out.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::os::fd::AsRawFd;
use std::time::Duration;

use http_body_util::Full;
use hyper::StatusCode;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::timeout;

use crate::listen::{Accepted, Ports};
use crate::open_files;
use crate::tls::{Audience, Certificates};

/// The most connections at once.
pub const MOST_CONNECTIONS: usize = 64;
/// The most bytes of a request's line and headers.
pub(super) const MOST_HEAD_BYTES: usize = 8192;
/// The time for sending a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The life of a connection, which also ends one whose peer does not read.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(20);

/// A response whose body is in memory.
pub type Response = hyper::Response<Full<Bytes>>;

/// The listening sockets, and the thread, which ends when this is dropped.
#[derive(Debug)]
pub struct Listener {
    /// The sockets. There are none until [`Ports::listen`] is called.
    pub ports: Ports,
    _alive: oneshot::Sender<()>,
}

impl Listener {
    /// Starts the thread. `respond` gets the head of each request, and whether its peer has a loopback address.
    pub fn start<F: Future<Output = Response> + Send + 'static>(
        certificates: Certificates,
        respond: impl Fn(Parts, bool) -> F + Clone + Send + Sync + 'static,
    ) -> io::Result<Listener> {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .thread_name("http")
            .max_blocking_threads(MOST_CONNECTIONS)
            .build()?;
        let (handle, (alive, dropped)) = (runtime.handle().clone(), oneshot::channel::<()>());
        std::thread::Builder::new().name("http".into()).spawn(move || runtime.block_on(dropped))?;
        let ports = Ports::new(handle.clone(), certificates, Audience::Clients);
        let connections = Mutex::new(VecDeque::<AbortHandle>::new());
        ports.start(move |accepted| {
            if open_files::is_among_last(accepted.tcp().as_raw_fd()) {
                return;
            }
            let mut connections = connections.lock();
            connections.retain(|task| !task.is_finished());
            if connections.len() >= MOST_CONNECTIONS
                && let Some(oldest) = connections.pop_front()
            {
                oldest.abort();
            }
            connections.push_back(handle.spawn(serve(accepted, respond.clone())).abort_handle());
        });
        Ok(Listener { ports, _alive: alive })
    }
}

async fn serve<F: Future<Output = Response>>(accepted: Accepted, respond: impl Fn(Parts, bool) -> F) {
    let is_local = accepted.peer.ip().to_canonical().is_loopback();
    let Ok(stream) = accepted.register() else { return };
    let service = service_fn(move |request: hyper::Request<Incoming>| {
        let response = respond(request.into_parts().0, is_local);
        async move { Ok::<_, Infallible>(response.await) }
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .half_close(true)
        .max_buf_size(MOST_HEAD_BYTES)
        .max_header_size(MOST_HEAD_BYTES)
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service);
    // A peer's mistakes are not logged, or anybody could fill the log.
    drop(timeout(CONNECTION_TIMEOUT, connection).await);
}

/// A response of one line of text.
pub fn line(status: StatusCode, text: &str) -> Response {
    response(status, "text/plain; charset=utf-8", format!("{text}\n"))
}

/// A response that no cache may keep.
pub fn response(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
