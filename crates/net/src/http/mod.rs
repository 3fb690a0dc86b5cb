//! The server behind `http-port`: metrics for Prometheus, and health checks for load balancers.
//!
//! The server has a thread of its own, and only passes questions on to the program. If the program does not answer in time, the
//! server says 503 by itself. So a check gets its answer while the engine is busy, and no peer of this port can hold the engine.

mod info;
pub mod listener;
mod metrics;
mod names;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use hyper::header::{ALLOW, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
pub use listener::MOST_CONNECTIONS;
use listener::{Listener, Response, line, response};
pub use metrics::{Labels, Metrics};
use tokio::sync::oneshot;
use tokio::time::timeout_at;

use crate::listen::Takes;
use crate::tls::Certificates;

/// The time for which a health check waits for the program.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for which a scrape waits for the program: half of what Prometheus waits by default.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(5);

/// The addresses and the port of the HTTP server.
#[derive(Clone, Copy, Debug)]
pub struct Address<'a> {
    /// The addresses, in the form of the directive `bind`.
    pub bind: &'a [String],
    /// `http-port`; 0 for no server.
    pub port: u16,
    /// `http-tls`: the port takes only TLS, with the program's certificates and its rule for those of clients.
    pub tls: bool,
}

/// The question that an HTTP request puts to the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// `/metrics`.
    Metrics,
    /// `/ready`: whether the program does the work of its role.
    Ready,
    /// `/master`: whether this is a master that takes writes.
    Master,
    /// `/replica`: whether this is a replica that follows its master.
    Replica {
        /// `lag`: the most bytes by which the replica may be behind.
        most_lag_bytes: Option<u64>,
    },
}

/// The program's answer to a [`Question`].
#[derive(Debug)]
pub enum Answer {
    /// The result of a health check: 200, or 503 with the reason.
    Check(Result<(), String>),
    /// The program's figures. They are turned into text on the server's thread.
    Figures {
        /// Lines in the form of INFO.
        info: String,
        /// The figures that INFO does not have.
        metrics: Metrics,
    },
    /// 404: only a node has a role.
    NoNode,
    /// 403, with the reason.
    Forbidden(&'static str),
}

/// A question that waits for the program. Dropping it gives 503.
#[derive(Debug)]
pub struct Request {
    /// What is asked.
    pub question: Question,
    /// The request comes from a loopback address.
    pub is_local: bool,
    /// The time at which the server stops waiting for the answer.
    pub deadline: Instant,
    reply: oneshot::Sender<Answer>,
}

impl Request {
    /// Gives the answer. It is dropped if the peer or the server no longer waits.
    pub fn answer(self, answer: Answer) {
        drop(self.reply.send(answer));
    }
}

/// A program's HTTP server. It has no thread and no socket while its port is 0.
#[derive(Debug, Default)]
pub struct Server {
    certificates: Certificates,
    service: Arc<Service>,
    running: Option<Listener>,
}

impl Server {
    /// A server that listens nowhere yet.
    pub fn new(certificates: Certificates) -> Server {
        Server { certificates, service: Arc::default(), running: None }
    }

    /// Listens at `address`, and nowhere else.
    ///
    /// # Errors
    /// The cause and the fix. The listeners are then as before.
    pub fn listen(&mut self, Address { bind, port, tls }: Address<'_>) -> Result<(), String> {
        if port == 0 {
            self.running = None;
            return Ok(());
        }
        if bind.is_empty() {
            return Err("http-port has no address to listen on: set http-bind.".into());
        }
        let service = self.service.clone();
        let respond = move |head, is_local| service.clone().respond(head, is_local);
        let running = match &mut self.running {
            Some(running) => running,
            none => none.insert(
                Listener::start(self.certificates.clone(), respond)
                    .map_err(|error| format!("The thread for http-port cannot be started: {error}."))?,
            ),
        };
        let takes = if tls { Takes::Tls } else { Takes::Plain };
        let listened = running.ports.listen(bind, &[(port, takes)], 2 * MOST_CONNECTIONS as u32);
        listened.map_err(|error| format!("http-port cannot be opened. {error}"))
    }

    /// Begins to pass questions to `ask`; until then they get 503. `ask` runs within the server's runtime, and must not block.
    pub fn start(&self, ask: impl Fn(Request) + Send + Sync + 'static) {
        assert!(self.service.ask.set(Box::new(ask)).is_ok(), "a server is started once");
    }

    /// The addresses that are listened on.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.running.as_ref().map_or_else(Vec::new, |running| running.ports.addresses())
    }
}

/// The state that all HTTP connections share.
#[derive(Default)]
struct Service {
    ask: OnceLock<Box<dyn Fn(Request) + Send + Sync>>,
    /// Scrapes take turns, so that many at once take the engine no more often than one after another.
    scraping: tokio::sync::Mutex<()>,
}

impl std::fmt::Debug for Service {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Service").finish_non_exhaustive()
    }
}

impl Service {
    async fn respond(self: Arc<Self>, Parts { method, uri, .. }: Parts, is_local: bool) -> Response {
        // HAProxy checks with OPTIONS unless it is told otherwise.
        if ![Method::GET, Method::HEAD, Method::OPTIONS].contains(&method) {
            let mut response = line(StatusCode::METHOD_NOT_ALLOWED, "This port changes nothing: use GET.");
            response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD, OPTIONS"));
            return response;
        }
        let question = match parse(uri.path(), uri.query().unwrap_or_default()) {
            Ok(question) => question,
            Err((status, why)) => return line(status, why),
        };
        let is_scrape = question == Question::Metrics;
        let deadline = Instant::now() + if is_scrape { SCRAPE_TIMEOUT } else { CHECK_TIMEOUT };
        let asked = async {
            let _turn = if is_scrape { Some(self.scraping.lock().await) } else { None };
            let (reply, answer) = oneshot::channel();
            self.ask.get()?(Request { question, is_local, deadline, reply });
            answer.await.ok().map(response_to)
        };
        let response = timeout_at(deadline.into(), asked).await.ok().flatten();
        response.unwrap_or_else(|| {
            line(StatusCode::SERVICE_UNAVAILABLE, "The program is busy, and has not answered in time.")
        })
    }
}

fn parse(path: &str, query: &str) -> Result<Question, (StatusCode, &'static str)> {
    match (path, query) {
        ("/metrics", "") => Ok(Question::Metrics),
        ("/ready", "") => Ok(Question::Ready),
        ("/master", "") => Ok(Question::Master),
        ("/replica", "") => Ok(Question::Replica { most_lag_bytes: None }),
        ("/replica", _) => query
            .strip_prefix("lag=")
            .and_then(|amount| redoubt_wire::directives::memory(amount.as_bytes()))
            .map(|bytes| Question::Replica { most_lag_bytes: Some(bytes) })
            .ok_or((
                StatusCode::BAD_REQUEST,
                "/replica takes only a number of bytes, as in /replica?lag=1mb.",
            )),
        ("/metrics" | "/ready" | "/master", _) => {
            Err((StatusCode::BAD_REQUEST, "This path takes no parameters."))
        }
        _ => Err((
            StatusCode::NOT_FOUND,
            "The paths are /metrics and /ready, and on a node /master and /replica.",
        )),
    }
}

fn response_to(answer: Answer) -> Response {
    match answer {
        Answer::Check(Ok(())) => line(StatusCode::OK, "OK"),
        Answer::Check(Err(why)) => line(StatusCode::SERVICE_UNAVAILABLE, &why),
        Answer::NoNode => {
            line(StatusCode::NOT_FOUND, "Only a node has this path: use its http-port, or /ready.")
        }
        Answer::Forbidden(why) => line(StatusCode::FORBIDDEN, why),
        Answer::Figures { info, mut metrics } => {
            metrics.add_info(&info);
            response(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", metrics.to_string())
        }
    }
}
