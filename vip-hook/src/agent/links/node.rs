//! The link to the local node: one connection, on which the agent asks for the node's role.
//!
//! There is no pause between attempts to connect: one is made for each question, since a refused attempt is an answer,
//! and at once when the connection ends, since what is asked next decides whether the address stays.
//!
//! Late answers are passed on too, and silence is not: the state machine has to know the node's last word on a connection.

use std::collections::VecDeque;
use std::time::Duration;

use redoubt_insync::State;
use redoubt_wire::resp::value::Value;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::Instant;

use super::connection::{Connection, OpenError};
use super::pipeline::Pipeline;
use super::{answers, sleep_until};
use crate::agent::{Event, Events, MasterId};
use crate::config::{Endpoint, Login};
use crate::core::types::{Hint, Input, NodeRole, QUESTION_LIMIT};

/// The timeout after which a silent connection to the node is given up. It is long, since each new connection to a hung
/// node would wait in its queue.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout while connecting. An attempt to connect has timeouts of its own, except for the name lookup.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3600);

/// The link to a node; it ends when this is dropped.
#[derive(Debug)]
pub(in crate::agent) struct NodeLink {
    questions: UnboundedSender<Question>,
}

#[derive(Debug)]
struct Question {
    round: u64,
    until: Instant,
}

impl NodeLink {
    pub(in crate::agent) fn open(master: MasterId, node: Endpoint, login: Login, events: Events) -> Self {
        let (questions, queue) = unbounded_channel();
        tokio::spawn(Task { master, node, login, events, queue }.run());
        NodeLink { questions }
    }

    /// Asks the node for its role; the answer arrives as an event.
    pub(in crate::agent) fn ask(&self, round: u64) {
        let until = Instant::now() + QUESTION_LIMIT;
        // Sending cannot fail: the task ends only after this link is dropped.
        drop(self.questions.send(Question { round, until }));
    }
}

/// How a connection to the node ended.
struct Ended {
    why: String,
    /// Whether the connection ever gave an answer. A node that accepts connections only to close them is not retried
    /// without a pause.
    was_of_use: bool,
}

/// The queries on one connection: ROLE, preceded by INFO for as long as that reports in-sync sets.
#[derive(Default)]
struct Talk {
    skips_info: bool,
    /// For each outstanding reply, whether it answers INFO rather than ROLE.
    is_info: VecDeque<bool>,
    state: Option<State>,
}

impl Talk {
    async fn ask(&mut self, connection: &mut Connection) -> Result<(), String> {
        let from = usize::from(self.skips_info);
        self.is_info.extend(&[true, false][from..]);
        connection.send(&[answers::ABOUT_SET, &["ROLE"]][from..]).await
    }

    /// Consumes a reply if it is INFO's, and returns whether it was.
    fn took_info(&mut self, reply: &Value) -> bool {
        let is_info = self.is_info.pop_front() == Some(true);
        if is_info {
            self.state = answers::set_state(reply);
            self.skips_info =
                self.state.is_none() && !reply.error_text().is_some_and(|text| text.starts_with(b"BUSY"));
        }
        is_info
    }
}

struct Task {
    master: MasterId,
    node: Endpoint,
    login: Login,
    events: Events,
    queue: UnboundedReceiver<Question>,
}

impl Task {
    async fn run(mut self) {
        let mut waiting = Pipeline::new(ATTEMPT_TIMEOUT);
        while let Some(opened) = self.connect(&mut waiting).await {
            match opened {
                Ok(connection) => {
                    let Some(ended) = self.serve(connection, &mut waiting).await else { return };
                    self.tell(Input::NodeDisconnected).await;
                    while let Some((question, _)) = waiting.pop() {
                        self.answer(question, NodeRole::Unknown(ended.why.clone())).await;
                    }
                    if ended.was_of_use {
                        // Trigger a round of queries at once, to find out whether the node still listens.
                        self.tell(Input::Hint(Hint::Other)).await;
                    } else if !self.wait_for_question(&mut waiting).await {
                        return;
                    }
                }
                Err(error) => {
                    let role = match error {
                        OpenError::Refused => NodeRole::Gone,
                        OpenError::Other(why) => NodeRole::Unknown(why),
                    };
                    for question in waiting.give_up() {
                        self.answer(question, role.clone()).await;
                    }
                    if !self.wait_for_question(&mut waiting).await {
                        return;
                    }
                }
            }
        }
    }

    /// Waits for the next question, which triggers the next attempt to connect. Returns false if none will come.
    async fn wait_for_question(&mut self, waiting: &mut Pipeline<u64>) -> bool {
        let question = self.queue.recv().await;
        question.map(|question| waiting.push(question.round, Some(question.until))).is_some()
    }

    /// Connects to the node. Queries that come meanwhile wait for the connection until their deadlines.
    async fn connect(&mut self, waiting: &mut Pipeline<u64>) -> Option<Result<Connection, OpenError>> {
        let (node, login) = (self.node.clone(), self.login.clone());
        let attempt = async move { Connection::open(&node, &login).await };
        tokio::pin!(attempt);
        loop {
            tokio::select! {
                biased;
                opened = &mut attempt => return Some(opened),
                question = self.queue.recv() => {
                    let question = question?;
                    waiting.push(question.round, Some(question.until));
                }
                () = sleep_until(waiting.due()) => self.give_up_overdue(waiting).await,
            }
        }
    }

    /// Sends queries to the node until the connection ends. Returns the reason, or `None` when the link was dropped.
    async fn serve(&mut self, mut connection: Connection, waiting: &mut Pipeline<u64>) -> Option<Ended> {
        let mut asked = Pipeline::new(TIMEOUT);
        let mut was_of_use = false;
        let mut talk = Talk::default();
        while let Some((round, until)) = waiting.pop() {
            // A question that timed out while the connection was being made has already been answered.
            if until.is_some() {
                asked.push(round, None);
                if let Err(why) = talk.ask(&mut connection).await {
                    *waiting = asked;
                    return Some(Ended { why, was_of_use });
                }
            }
        }
        let why = loop {
            tokio::select! {
                biased;
                reply = connection.next() => match reply {
                    Ok(reply) if talk.took_info(&reply) => {}
                    Ok(reply) => match asked.pop() {
                        Some((round, _)) => {
                            was_of_use = true;
                            self.answer(round, answers::role_in_set(&reply, talk.state)).await;
                        }
                        None => break "it answers what was not asked".into(),
                    },
                    Err(why) => break why,
                },
                question = self.queue.recv() => {
                    let question = question?;
                    if asked.is_full() {
                        continue;
                    }
                    asked.push(question.round, None);
                    if let Err(why) = talk.ask(&mut connection).await {
                        break why;
                    }
                }
                () = sleep_until(asked.due()) => break format!("no answer for {} s", TIMEOUT.as_secs()),
            }
        };
        *waiting = asked;
        Some(Ended { why, was_of_use })
    }

    async fn give_up_overdue(&self, waiting: &mut Pipeline<u64>) {
        let overdue: Vec<u64> = waiting.overdue().copied().collect();
        for round in overdue {
            let why = format!("no connection within {} ms", QUESTION_LIMIT.as_millis());
            self.answer(round, NodeRole::Unknown(why)).await;
        }
    }

    async fn answer(&self, round: u64, role: NodeRole) {
        self.tell(Input::Node { round, role }).await;
    }

    async fn tell(&self, input: Input) {
        // Sending fails only when the agent is ending.
        drop(self.events.send(Event::Input { master: self.master, input }).await);
    }
}
