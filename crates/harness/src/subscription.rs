//! A subscription to everything that the Sentinels of a deployment publish.
//!
//! The events time the steps of a failover. `+switch-master` also tells the load's clients to ask for the master again.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use parking_lot::Mutex;
use redis::RedisResult;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::error::{LabError, Result};
use crate::{client, wait};

const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

/// An event that a Sentinel published.
#[derive(Debug, Clone)]
pub struct Event {
    /// The time at which the event reached the lab.
    pub at: Instant,
    /// The Sentinel's index in the deployment.
    pub sentinel: usize,
    /// The event's name, e.g. `+sdown`.
    pub channel: String,
    /// The event's text.
    pub message: String,
}

/// Records events in the background until dropped.
#[derive(Debug)]
pub struct Subscription {
    shared: Arc<Shared>,
    _tasks: JoinSet<()>,
}

#[derive(Debug)]
struct Shared {
    events: Mutex<Vec<Event>>,
    /// The Sentinel that published `+switch-master` last.
    switched: watch::Sender<SocketAddr>,
    subscribed: AtomicUsize,
}

impl Subscription {
    /// Subscribes to all events of the given Sentinels.
    pub async fn start(sentinels: &[SocketAddr]) -> Result<Subscription> {
        let first = *sentinels.first().ok_or_else(|| LabError::Other("there are no Sentinels".into()))?;
        let shared = Arc::new(Shared {
            events: Mutex::default(),
            switched: watch::Sender::new(first),
            subscribed: AtomicUsize::new(0),
        });
        let mut tasks = JoinSet::new();
        for (index, addr) in sentinels.iter().copied().enumerate() {
            tasks.spawn(listen(shared.clone(), index, addr));
        }
        let count = sentinels.len();
        wait::until("every Sentinel has our subscription", client::LONG_TIMEOUT, async || {
            let subscribed = shared.subscribed.load(Ordering::Relaxed);
            if subscribed == count { Ok(()) } else { Err(format!("{subscribed} of {count}")) }
        })
        .await?;
        Ok(Subscription { shared, _tasks: tasks })
    }

    /// Signals each further `+switch-master`, with the address of the Sentinel that published it.
    pub fn switches(&self) -> watch::Receiver<SocketAddr> {
        self.shared.switched.subscribe()
    }

    /// The events from number `from` on.
    pub fn events(&self, from: usize) -> Vec<Event> {
        self.shared.events.lock().get(from..).unwrap_or_default().to_vec()
    }
}

async fn listen(shared: Arc<Shared>, sentinel: usize, addr: SocketAddr) {
    loop {
        // Errors are ignored: the task retries until the Sentinel is back.
        let _ = listen_once(&shared, sentinel, addr).await;
        tokio::time::sleep(RECONNECT_PAUSE).await;
    }
}

async fn listen_once(shared: &Shared, sentinel: usize, addr: SocketAddr) -> RedisResult<()> {
    let mut pubsub = client::subscriber(addr).await?;
    pubsub.psubscribe("*").await?;
    shared.subscribed.fetch_add(1, Ordering::Relaxed);
    let mut messages = pubsub.on_message();
    while let Some(message) = messages.next().await {
        let at = Instant::now();
        let text = String::from_utf8_lossy(message.get_payload_bytes()).into_owned();
        let channel = message.get_channel_name();
        if channel == "+switch-master" {
            shared.switched.send_replace(addr);
        }
        shared.events.lock().push(Event { at, sentinel, channel: channel.into(), message: text });
    }
    shared.subscribed.fetch_sub(1, Ordering::Relaxed);
    Ok(())
}
