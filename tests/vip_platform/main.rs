//! The Linux side of the virtual IP, on hosts in network namespaces: what the kernel really does with what
//! `redoubt-vip-hook` tells it. Every test asks from another host, as clients would.

use std::io::Write;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::process::Stdio;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use redoubt_harness::netns::{Heard, Host, INTERFACE, Net, isolated, mac_text};
use redoubt_vip_hook::clock;
use redoubt_vip_hook::core::types::{AddressState, VirtualAddress};
use redoubt_vip_hook::platform::packet::PacketSocket;
use redoubt_vip_hook::platform::{
    Event, Fence, Platform, capabilities, facts, fence, frames, uninstall_fence,
};

mod change;
mod host;
mod lease;
mod network;
mod qemu;
mod renewal;

const LEASE: Duration = Duration::from_millis(400);
/// A lease that outlasts the test, for tests that are not about its end.
const LONG_LEASE: Duration = Duration::from_secs(600);
/// The most by which the kernel may end a lease late.
const GRANULARITY: Duration = Duration::from_millis(10);
/// The timeout for expected events, on a machine that is busy with other tests.
const LIMIT: Duration = Duration::from_secs(30);

fn virtual_address(address: &str) -> VirtualAddress {
    let address: IpAddr = address.parse().unwrap();
    VirtualAddress {
        address,
        prefix_len: if address.is_ipv4() { 32 } else { 128 },
        interface: INTERFACE.into(),
    }
}

fn vip() -> VirtualAddress {
    virtual_address("10.0.0.100")
}

fn vip6() -> VirtualAddress {
    virtual_address("fd00::100")
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Retries until `is_so` returns true.
fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !is_so() {
        assert!(Instant::now() < deadline, "waited in vain until {what}");
        std::thread::sleep(ms(5));
    }
}

/// Runs code with a platform and a runtime in a host.
fn on<T: Send>(
    host: &Host,
    addresses: Vec<VirtualAddress>,
    code: impl AsyncFnOnce(&mut Platform) -> T + Send,
) -> T {
    host.run(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let mut platform = Platform::open(addresses).unwrap();
            code(&mut platform).await
        })
    })
}

/// The next event for which `wanted` returns a value.
async fn event<T>(platform: &mut Platform, wanted: impl Fn(Event) -> Option<T>) -> T {
    tokio::time::timeout(LIMIT, async {
        loop {
            if let Some(found) = wanted(platform.next().await.unwrap()) {
                return found;
            }
        }
    })
    .await
    .expect("the event comes")
}

async fn state_becomes(platform: &mut Platform, link_up: bool, present: bool) {
    let wanted = |mac| AddressState { link_up, present, ours: present, mac };
    event(platform, |event| match event {
        Event::Address { state, .. } => (state == wanted(state.mac)).then_some(()),
        Event::Claimed { .. } => None,
    })
    .await;
}

/// Makes a host echo each datagram that arrives at `port`.
fn echo(host: &Host, port: u16) {
    let (ready, is_ready) = mpsc::channel();
    host.spawn(move || {
        let socket = UdpSocket::bind(("::", port)).unwrap();
        ready.send(()).unwrap();
        let mut buffer = [0; 64];
        while let Ok((length, from)) = socket.recv_from(&mut buffer) {
            // Ignore a failed send: the address or its route may be gone by now.
            let _ = socket.send_to(&buffer[..length], from);
        }
    });
    is_ready.recv().unwrap();
}

/// Sends a datagram to `to` in each period for `time`, and returns the send times of the datagrams that were answered.
fn answered(host: &Host, to: SocketAddr, period: Duration, time: Duration) -> Vec<Instant> {
    exchange(host, to, period, time, ms(50)).1
}

/// Sends a datagram to `to` each millisecond for `time`, and asserts that all are answered.
fn assert_all_answered(host: &Host, to: SocketAddr, time: Duration) {
    let (sent, answers) = exchange(host, to, ms(1), time, LIMIT);
    assert_eq!(answers.len(), sent, "datagrams that were answered");
}

/// Sends datagrams, and returns their number and the send times of those that were answered. Late answers get `linger`
/// to come.
fn exchange(
    host: &Host,
    to: SocketAddr,
    period: Duration,
    time: Duration,
    linger: Duration,
) -> (usize, Vec<Instant>) {
    host.run(|| {
        let any: SocketAddr = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }.parse().unwrap();
        let socket = UdpSocket::bind(any).unwrap();
        // The answer comes from the host's own address: a wildcard socket sends from what the route prefers. Poll
        // without a timeout, which the kernel would round up to its tick and so slow this sender.
        socket.set_nonblocking(true).unwrap();
        let (start, mut sent, mut answers) = (Instant::now(), Vec::new(), Vec::new());
        let mut buffer = [0; 8];
        while start.elapsed() < time + if answers.len() < sent.len() { linger } else { Duration::ZERO } {
            let number = sent.len() as u32;
            // Limit the unanswered datagrams: many more would overflow the socket of an echo server that is merely
            // late.
            let has_room = sent.len() - answers.len() < 100;
            if start.elapsed() < time && start.elapsed() >= period * number && has_room {
                sent.push(Instant::now());
                let _ = socket.send_to(&number.to_le_bytes(), to);
            }
            while let Ok((4, _)) = socket.recv_from(&mut buffer) {
                answers.push(sent[u32::from_le_bytes(*buffer.first_chunk().unwrap()) as usize]);
            }
            std::thread::sleep(Duration::from_micros(200));
        }
        (sent.len(), answers)
    })
}

/// Runs `lines` as a batch of `ip` commands, one per line.
fn run_batch(host: &Host, lines: &str) {
    let mut ip = host.command("ip").args(["-batch", "-"]).stdin(Stdio::piped()).spawn().unwrap();
    ip.stdin.take().unwrap().write_all(lines.as_bytes()).unwrap();
    assert!(ip.wait().unwrap().success());
}
