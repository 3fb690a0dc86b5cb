//! The links to one Sentinel, for all masters that it watches: one connection that asks and one that is subscribed.
//!
//! A vote is asked for with VOUCH. A Sentinel that does not know the subcommand is a classic one for as long
//! as that connection lasts, and is asked for the address and the epoch of the master; what else may be behind another
//! connection is found out anew.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use redoubt_wire::resp::value::Value;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::Instant;

use super::answers::{self, Vouch};
use super::connection::{Connection, OpenError};
use super::pipeline::Pipeline;
use super::{BackOff, sleep_until, subscription};
use crate::agent::{Event, Events, LinkId, MasterId};
use crate::config::{Endpoint, Login};
use crate::core::types::{Answer, Input, QUESTION_LIMIT};

/// The timeout for a silent connection: it may have been cut, with its next retransmission a minute away.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A query to a Sentinel: the master that it is about, and the round that it belongs to.
#[derive(Clone, Debug)]
pub(in crate::agent) struct Question {
    pub(in crate::agent) master: MasterId,
    /// The Sentinel's index among the master's configured Sentinels.
    pub(in crate::agent) sentinel: usize,
    pub(in crate::agent) round: u64,
    /// The master's name.
    pub(in crate::agent) name: Arc<str>,
    /// The node that a redoubt-sentinel is asked to vouch for. With `None`, the Sentinel is only asked which master it
    /// names.
    pub(in crate::agent) vouch_for: Option<(IpAddr, u16)>,
    /// The time after which an answer is ignored.
    pub(in crate::agent) limit: Duration,
}

/// The master and the node for which this host reports that it has released the addresses.
#[derive(Clone, Debug)]
pub(in crate::agent) struct Subject {
    pub(in crate::agent) name: Arc<str>,
    pub(in crate::agent) ip: IpAddr,
    pub(in crate::agent) port: u16,
}

enum Request {
    Ask(Question, Instant),
    Release(Subject),
    Report(Vec<String>),
    Name(String),
}

/// The state of the link to a Sentinel, for `status`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::agent) struct LinkState {
    /// The reason why there is no connection to the Sentinel; `None` while there is one.
    pub(in crate::agent) down: Option<String>,
    /// Whether the Sentinel is a classic one (without VOUCH), once that is known.
    pub(in crate::agent) classic: Option<bool>,
    /// The time since which no answer on this connection has come in time.
    late_since: Option<Instant>,
}

impl LinkState {
    fn down(why: String) -> LinkState {
        LinkState { down: Some(why), ..LinkState::default() }
    }

    /// Whether the answers keep coming too late. After a stall of that length the connection would have been given up.
    pub(in crate::agent) fn is_slow(&self) -> bool {
        self.late_since.is_some_and(|since| since.elapsed() >= TIMEOUT)
    }
}

/// The links to a Sentinel. The subscription ends when this is dropped, the other one when all of its requests have
/// been sent.
#[derive(Debug)]
pub(in crate::agent) struct SentinelLink {
    requests: UnboundedSender<Request>,
    state: Arc<Mutex<LinkState>>,
    task: JoinHandle<()>,
    subscription: AbortHandle,
}

impl SentinelLink {
    pub(in crate::agent) fn open(link: LinkId, sentinel: Endpoint, login: Login, events: Events) -> Self {
        let (requests, queue) = unbounded_channel();
        let state = Arc::new(Mutex::new(LinkState::down("not connected yet".into())));
        let subscription =
            tokio::spawn(subscription::run(link, sentinel.clone(), login.clone(), events.clone()))
                .abort_handle();
        let task = Task {
            link,
            sentinel,
            login,
            events,
            queue,
            state: Arc::clone(&state),
            asked: Pipeline::new(TIMEOUT),
            name: None,
            takes_reports: true,
        };
        SentinelLink { requests, state, task: tokio::spawn(task.run()), subscription }
    }

    /// Sends a query to the Sentinel; the answer arrives as an event.
    pub(in crate::agent) fn ask(&self, question: Question) {
        let until = Instant::now() + question.limit;
        drop(self.requests.send(Request::Ask(question, until)));
    }

    /// Reports that this host no longer holds the addresses, if there is a connection to a redoubt-sentinel.
    pub(in crate::agent) fn tell_released(&self, subject: Subject) {
        drop(self.requests.send(Request::Release(subject)));
    }

    /// Sends the command with a report on this host, if there is a connection to a Sentinel that takes reports.
    pub(in crate::agent) fn report(&self, command: Vec<String>) {
        drop(self.requests.send(Request::Report(command)));
    }

    /// Gives the connection this name, now and whenever it is made anew. Others read it in the Sentinel's CLIENT LIST.
    pub(in crate::agent) fn name(&self, name: String) {
        drop(self.requests.send(Request::Name(name)));
    }

    pub(in crate::agent) fn state(&self) -> LinkState {
        lock(&self.state).clone()
    }

    /// Closes the link once all queued requests are sent, and answered if that happens soon.
    pub(in crate::agent) async fn close(self) {
        drop(self.requests);
        self.subscription.abort();
        if tokio::time::timeout(QUESTION_LIMIT, self.task).await.is_err() {
            // On timeout, leave the link's task running: it ends with the process, or when its connection does.
        }
    }
}

/// Locks the state, ignoring poisoning: nothing panics under the lock, and the state is always consistent.
fn lock(state: &Mutex<LinkState>) -> MutexGuard<'_, LinkState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A request that was sent over the connection.
enum Asked {
    Vouch(Question),
    /// The query for the master's address. It is used for a classic Sentinel, or where the Sentinel must not count it
    /// as a vouch.
    Address,
    /// The query for the master's epoch, which follows that for its address.
    Epoch(Question, Result<SocketAddr, String>),
    Release,
    Report,
    /// The request that sets the connection's name. Its reply is ignored: for a user without that permission, the
    /// connection stays unnamed.
    Name,
}

struct Task {
    link: LinkId,
    sentinel: Endpoint,
    login: Login,
    events: Events,
    queue: UnboundedReceiver<Request>,
    state: Arc<Mutex<LinkState>>,
    asked: Pipeline<Asked>,
    name: Option<String>,
    /// False once the Sentinel has shown on this connection that it knows no reports.
    takes_reports: bool,
}

impl Task {
    async fn run(mut self) {
        let mut back_off = BackOff::default();
        let mut why = "not connected yet".to_owned();
        while let Some(opened) = self.connect(&why).await {
            let at;
            match opened {
                Ok(connection) => {
                    back_off.succeeded();
                    self.takes_reports = true;
                    *lock(&self.state) = LinkState::default();
                    drop(self.events.send(Event::Reconnected { link: self.link }).await);
                    let Some(ended) = self.serve(connection).await else { return };
                    at = back_off.next();
                    why = ended;
                }
                Err(OpenError::Refused) => {
                    at = back_off.next();
                    why = "it refuses connections".into();
                }
                Err(OpenError::Other(error)) => {
                    at = back_off.next();
                    why = error;
                }
            }
            *lock(&self.state) = LinkState::down(why.clone());
            let given_up: Vec<Asked> = self.asked.give_up().collect();
            for asked in given_up {
                self.nothing(&asked, &why).await;
            }
            if !self.pause(at, &why).await {
                return;
            }
        }
    }

    /// Answers every question with "no connection" until the next attempt may begin. Returns false if the link was
    /// dropped.
    async fn pause(&mut self, until: Instant, why: &str) -> bool {
        loop {
            tokio::select! {
                biased;
                request = self.queue.recv() => match request {
                    Some(request) => self.decline(request, why).await,
                    None => return false,
                },
                () = tokio::time::sleep_until(until) => return true,
            }
        }
    }

    /// Connects to the Sentinel; queries that come meanwhile get no answer from it.
    async fn connect(&mut self, why: &str) -> Option<Result<Connection, OpenError>> {
        let (sentinel, login) = (self.sentinel.clone(), self.login.clone());
        let attempt = async move { Connection::open(&sentinel, &login).await };
        tokio::pin!(attempt);
        loop {
            tokio::select! {
                biased;
                opened = &mut attempt => return Some(opened),
                request = self.queue.recv() => self.decline(request?, why).await,
            }
        }
    }

    async fn decline(&mut self, request: Request, why: &str) {
        match request {
            Request::Ask(question, _) => self.answer(question, Answer::Nothing(why.to_owned())).await,
            Request::Name(name) => self.name = Some(name),
            // Drop the release: a Sentinel that cannot be notified of it waits for the lease to end instead.
            Request::Release(_) | Request::Report(_) => {}
        }
    }

    /// Sends queries to the Sentinel until the connection ends. Returns the reason, or `None` when the link was
    /// dropped.
    async fn serve(&mut self, mut connection: Connection) -> Option<String> {
        if let Err(why) = self.tell_name(&mut connection).await {
            return Some(why);
        }
        let mut closing = false;
        loop {
            tokio::select! {
                biased;
                reply = connection.next() => match reply {
                    Ok(reply) => {
                        let Some((asked, until)) = self.asked.pop() else {
                            return Some("it answers what was not asked".into());
                        };
                        if let Err(why) = self.answered(&mut connection, asked, until, &reply).await {
                            return Some(why);
                        }
                    }
                    Err(why) => return Some(why),
                },
                request = self.queue.recv(), if !closing => match request {
                    Some(request) => {
                        if let Err(why) = self.request(&mut connection, request).await {
                            return Some(why);
                        }
                    }
                    None => closing = true,
                },
                () = sleep_until(self.asked.due()) => {
                    self.give_up_overdue().await;
                    if self.asked.is_silent() {
                        return Some(format!("no answer for {} ms", TIMEOUT.as_millis()));
                    }
                }
            }
            if closing && self.asked.is_empty() {
                return None;
            }
        }
    }

    async fn request(&mut self, connection: &mut Connection, request: Request) -> Result<(), String> {
        let classic = lock(&self.state).classic;
        match request {
            Request::Ask(question, until) => {
                if self.asked.is_full() {
                    self.answer(question, Answer::Nothing("it answers nothing".into())).await;
                    return Ok(());
                }
                match question.vouch_for {
                    Some(node) if classic != Some(true) => {
                        self.ask_to_vouch(connection, question, node, until).await
                    }
                    _ => self.ask_classic(connection, question, Some(until)).await,
                }
            }
            Request::Release(subject) if classic != Some(true) && !self.asked.is_full() => {
                self.asked.push(Asked::Release, None);
                let (ip, port) = (subject.ip.to_string(), subject.port.to_string());
                connection.send(&[&["SENTINEL", "VOUCH", &subject.name, &ip, &port, "RELEASE"]]).await
            }
            Request::Report(command) if self.takes_reports && !self.asked.is_full() => {
                self.asked.push(Asked::Report, None);
                connection.send(&[&command.iter().map(String::as_str).collect::<Vec<_>>()]).await
            }
            Request::Release(_) | Request::Report(_) => Ok(()),
            Request::Name(name) => {
                self.name = Some(name);
                self.tell_name(connection).await
            }
        }
    }

    async fn tell_name(&mut self, connection: &mut Connection) -> Result<(), String> {
        match &self.name {
            Some(name) if !self.asked.is_full() => {
                self.asked.push(Asked::Name, None);
                connection.send(&[&["CLIENT", "SETNAME", name]]).await
            }
            _ => Ok(()),
        }
    }

    async fn ask_to_vouch(
        &mut self,
        connection: &mut Connection,
        question: Question,
        (ip, port): (IpAddr, u16),
        until: Instant,
    ) -> Result<(), String> {
        let name = Arc::clone(&question.name);
        self.asked.push(Asked::Vouch(question), Some(until));
        connection.send(&[&["SENTINEL", "VOUCH", &name, &ip.to_string(), &port.to_string()]]).await
    }

    async fn ask_classic(
        &mut self,
        connection: &mut Connection,
        question: Question,
        until: Option<Instant>,
    ) -> Result<(), String> {
        let name = Arc::clone(&question.name);
        self.asked.push(Asked::Address, until);
        self.asked.push(Asked::Epoch(question, Err("it did not answer".into())), until);
        connection
            .send(&[&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", &name], &["SENTINEL", "MASTER", &name]])
            .await
    }

    async fn answered(
        &mut self,
        connection: &mut Connection,
        asked: Asked,
        until: Option<Instant>,
        reply: &Value,
    ) -> Result<(), String> {
        if matches!(asked, Asked::Vouch(_) | Asked::Epoch(..)) {
            let late_since = &mut lock(&self.state).late_since;
            *late_since = until.is_none().then(|| late_since.unwrap_or_else(Instant::now));
        }
        match asked {
            Asked::Vouch(question) => match answers::vouch(reply) {
                Vouch::Answer(answer) => {
                    lock(&self.state).classic = Some(false);
                    if until.is_some() {
                        self.answer(question, answer).await;
                    }
                }
                Vouch::Classic => {
                    lock(&self.state).classic = Some(true);
                    if until.is_some() {
                        self.ask_classic(connection, question, until).await?;
                    }
                }
            },
            Asked::Address => self.note_address(answers::address(reply)),
            Asked::Epoch(question, address) => {
                let answer = match answers::named(address, reply) {
                    Ok((address, epoch)) => Answer::Names { address, epoch },
                    Err(why) => Answer::Nothing(why),
                };
                if until.is_some() {
                    self.answer(question, answer).await;
                }
            }
            Asked::Release if matches!(answers::vouch(reply), Vouch::Classic) => {
                lock(&self.state).classic = Some(true);
            }
            Asked::Report => self.takes_reports &= !matches!(answers::vouch(reply), Vouch::Classic),
            Asked::Release | Asked::Name => {}
        }
        Ok(())
    }

    /// Stores the master's address with the query for its epoch, which comes next in the pipeline.
    fn note_address(&mut self, address: Result<SocketAddr, String>) {
        if let Some(Asked::Epoch(_, slot)) = self.asked.first_mut() {
            *slot = address;
        }
    }

    async fn give_up_overdue(&mut self) {
        let mut questions = Vec::new();
        for asked in self.asked.overdue() {
            match asked {
                Asked::Vouch(question) | Asked::Epoch(question, _) => questions.push(question.clone()),
                Asked::Address | Asked::Release | Asked::Report | Asked::Name => {}
            }
        }
        for question in questions {
            let why = format!("no answer within {} ms", question.limit.as_millis());
            self.answer(question, Answer::Nothing(why)).await;
        }
    }

    async fn nothing(&self, asked: &Asked, why: &str) {
        if let Asked::Vouch(question) | Asked::Epoch(question, _) = asked {
            self.answer(question.clone(), Answer::Nothing(why.to_owned())).await;
        }
    }

    async fn answer(&self, question: Question, answer: Answer) {
        let Question { master, sentinel, round, .. } = question;
        let input = Input::Sentinel { round, sentinel, answer };
        // Sending fails only when the agent is ending.
        drop(self.events.send(Event::Input { master, input }).await);
    }
}
