//! A relay between a replica and its master that cuts the link at a chosen byte, makes it slow, holds a snapshot back, or lets
//! one connection through at a time.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

/// A relay between a replica and its master. Its tasks end with the test's runtime.
pub struct Relay {
    port: u16,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The number of the master's bytes that may still pass, and the waiter to notify of the cut.
    cut: Option<(usize, oneshot::Sender<()>)>,
    pause: Option<Duration>,
    one_at_a_time: bool,
    holds_snapshots: bool,
    connections: usize,
}

impl Relay {
    pub async fn to(master: SocketAddr) -> Relay {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let relay = Relay { port: listener.local_addr().unwrap().port(), state: Arc::default() };
        let state = relay.state.clone();
        tokio::spawn(async move {
            while let Ok((replica, _)) = listener.accept().await {
                let mut now = state.lock().unwrap();
                if !now.one_at_a_time || now.connections == 0 {
                    now.connections += 1;
                    tokio::spawn(carry(replica, master, state.clone()));
                }
            }
        });
        relay
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// Lets `bytes` more bytes from the master pass, and returns when the link is cut after them.
    pub async fn cut_after(&self, bytes: usize) {
        let (done, cut) = oneshot::channel();
        self.state.lock().unwrap().cut = Some((bytes, done));
        cut.await.unwrap();
    }

    /// Pauses for `pause` after each chunk of up to 64 KiB from the master.
    pub fn slow_down(&self, pause: Option<Duration>) {
        self.state.lock().unwrap().pause = pause;
    }

    /// Sets whether a connection stalls at the start of a snapshot.
    pub fn hold_snapshots(&self, on: bool) {
        self.state.lock().unwrap().holds_snapshots = on;
    }

    pub fn refuse_second_connections(&self) {
        self.state.lock().unwrap().one_at_a_time = true;
    }
}

async fn carry(mut replica: TcpStream, master: SocketAddr, state: Arc<Mutex<State>>) {
    let mut master = TcpStream::connect(master).await.unwrap();
    let ((mut from_replica, mut to_replica), (mut from_master, mut to_master)) =
        (replica.split(), master.split());
    let down = async {
        let mut chunk = vec![0; 64 * 1024];
        while let Ok(read @ 1..) = from_master.read(&mut chunk).await {
            let (cut, pause) = {
                let mut state = state.lock().unwrap();
                let cut = state.cut.take_if(|(left, _)| *left < read);
                if let Some((left, _)) = &mut state.cut {
                    *left -= read;
                }
                (cut, state.pause)
            };
            let passes = cut.as_ref().map_or(read, |(left, _)| *left);
            let begins = memchr::memmem::find(&chunk[..passes], b"$EOF:");
            let (before, snapshot) = chunk[..passes].split_at(begins.unwrap_or(passes));
            let sent = to_replica.write_all(before).await;
            while begins.is_some() && state.lock().unwrap().holds_snapshots {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            if sent.and(to_replica.write_all(snapshot).await).is_err() || cut.is_some() {
                return cut;
            }
            if let Some(pause) = pause {
                tokio::time::sleep(pause).await;
            }
        }
        None
    };
    tokio::select! {
        cut = down => cut.into_iter().for_each(|(_, done)| done.send(()).unwrap()),
        _ = tokio::io::copy(&mut from_replica, &mut to_master) => {}
    }
    state.lock().unwrap().connections -= 1;
}
