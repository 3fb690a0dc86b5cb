//! The virtual address from end to end: hosts in network namespaces, real programs, real frames. Each test breaks
//! something, and checks that the address moves and that two hosts never answer. `bench vip` measures the outages.

#[path = "../repeats/mod.rs"]
mod repeats;
mod stranded;

use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, TcpStream};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use redoubt_harness::binaries::find_in_path;
use redoubt_harness::deployment::MASTER_NAME;
use redoubt_harness::netns::isolated;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::tls::Tls;
use redoubt_harness::vip::site::{CLIENT, NODE_PORT, SENTINEL_PORT, VIP, VIP6};
use redoubt_harness::vip::{Fault, Mover, Shape, Site};

const LIMIT: Duration = Duration::from_secs(40);
/// The time after which an agent that is dead, hung or cut off holds nothing: the lease, plus the kernel's granularity.
const LEASE: Duration = Duration::from_millis(410);

/// Runs a test of this name on the hosts of a deployment.
fn on_site(test: &str, shape: impl FnOnce() -> Shape, body: impl AsyncFnOnce(&mut Site)) {
    run_on_site(&format!("with_netns{test}"), shape, body);
}

/// Like [`on_site`], with the test's whole name.
fn run_on_site(test: &str, shape: impl FnOnce() -> Shape, body: impl AsyncFnOnce(&mut Site)) {
    isolated(test, || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
            body(&mut Site::start(shape(), scratch).await.unwrap()).await;
        });
    });
}

/// The default deployment. These tests measure no outage, so the client writes seldom and leaves the processors to
/// other tests.
fn usual() -> Shape {
    Shape { write_pause: Duration::from_millis(20), ..Shape::usual().unwrap() }
}

/// Injects the fault in each of `count` rounds, and asserts the guarantees that hold under every fault.
async fn rounds(site: &mut Site, fault: Fault, count: u64) {
    for round in 1..=count {
        let cost = site.round(fault).await.unwrap();
        println!("{round}/{count}: {cost:?}");
        assert!(cost.neighbour, "the client's neighbour table names the new host");
        assert!(cost.kept, "who took over stays the master");
        assert_eq!(cost.dual_ms, 0.0, "two hosts answered");
    }
}

fn set_down_after(site: &Site, ms: &str) {
    let words = ["SENTINEL", "SET", MASTER_NAME, "down-after-milliseconds", ms];
    (0..3).for_each(|host| site.ask::<()>(host, SENTINEL_PORT, &words).unwrap());
}

/// Kills the agent that holds the address. The address must fall silent within the lease, and answer again once the
/// agent is back.
async fn kill_and_start_the_agent(site: &mut Site) {
    let holder = site.settled().await.unwrap();
    let mac = site.net.host(holder).mac;
    // The agent is to be back before the master moves, also on a busy machine.
    set_down_after(site, "10000");
    let start = Instant::now();
    site.agent(holder).kill().unwrap();
    let killed = Instant::now();
    // Wait long enough to notice if the address answers beyond its lease.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let last = site.holders(start - LIMIT).last_of(mac).expect("it answered until it was killed");
    let silent_after = last.saturating_duration_since(killed);
    println!("an agent that is killed: its address answered for {silent_after:?} more");
    assert!(silent_after <= LEASE);
    let again = Instant::now();
    site.start_agent(holder).unwrap();
    assert_eq!(site.taken_over(again, None).await.unwrap(), holder);
    assert_eq!(site.holders(start).dual(), Duration::ZERO);
    assert_eq!(site.neighbour().unwrap(), Some(holder), "the client's neighbour table");
    let outage = site.writer.longest_gap_since(again);
    println!("an agent that is started again after a second: {outage:?} without service");
}

/// Stops each kind of process for longer than the lease, while a client of each address waits for a reply.
async fn stall_each_kind(site: &mut Site) {
    let (holder, start) = (site.settled().await.unwrap(), Instant::now());
    let connect =
        |address: IpAddr| site.net.host(CLIENT).run(|| TcpStream::connect((address, NODE_PORT)).unwrap());
    let mut clients = [VIP, VIP6].map(connect);
    type Send = fn(&mut Site, usize, Signal);
    let kinds: [(&str, u64, Send); 3] = [
        ("the node", 2, |site, holder, signal| site.node(holder).signal(signal).unwrap()),
        ("the agent", 1, |site, holder, signal| site.agent(holder).signal(signal).unwrap()),
        ("all Sentinels", 1, |site, _, signal| {
            (0..3).for_each(|host| site.sentinel(host).signal(signal).unwrap())
        }),
    ];
    for (kind, seconds, send) in kinds {
        send(site, holder, Signal::SIGSTOP);
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        clients.iter_mut().for_each(|client| client.write_all(b"PING\r\n").unwrap());
        send(site, holder, Signal::SIGCONT);
        for client in &mut clients {
            let mut reply = [0; 7];
            client.set_read_timeout(Some(LIMIT)).unwrap();
            client.read_exact(&mut reply).unwrap_or_else(|error| panic!("after a stall of {kind}: {error}"));
            assert_eq!(&reply, b"+PONG\r\n");
        }
    }
    assert_eq!(site.holders(start).dual(), Duration::ZERO);
}

/// The node closes a connection while the lease has run out, by a command and then by its death. The client only waits,
/// and has to learn of it all the same.
async fn close_clients_in_a_lapse(site: &mut Site) {
    for dies in [false, true] {
        let holder = site.settled().await.unwrap();
        let mut client = site.net.host(CLIENT).run(|| TcpStream::connect((VIP, NODE_PORT)).unwrap());
        client.set_read_timeout(Some(LIMIT)).unwrap();
        client.write_all(b"PING\r\n").unwrap();
        client.read_exact(&mut [0; 7]).unwrap();
        (0..3).for_each(|host| site.sentinel(host).signal(Signal::SIGSTOP).unwrap());
        tokio::time::sleep(2 * LEASE).await;
        if dies {
            site.node(holder).kill().unwrap();
        } else {
            site.ask::<()>(holder, NODE_PORT, &["CLIENT", "KILL", &client.local_addr().unwrap().to_string()])
                .unwrap();
        }
        (0..3).for_each(|host| site.sentinel(host).signal(Signal::SIGCONT).unwrap());
        let end = client.read(&mut [0]).map_err(|error| error.kind());
        assert!(matches!(end, Ok(0) | Err(ErrorKind::ConnectionReset)), "dies: {dies}, {end:?}");
    }
}

fn rounds_wanted() -> u64 {
    repeats::count("REDOUBT_VIP_ROUNDS", 2, 5)
}

mod with_netns {
    use super::*;

    #[test]
    fn a_master_that_is_killed() {
        on_site("::a_master_that_is_killed", usual, async |site| {
            rounds(site, Fault::Sigkill, rounds_wanted()).await;
        });
    }

    #[test]
    fn a_master_that_is_killed_with_tls_only() {
        let certificates = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let shape = || {
            Tls::issue(certificates.path()).unwrap().require();
            usual()
        };
        on_site("::a_master_that_is_killed_with_tls_only", shape, async |site| {
            rounds(site, Fault::Sigkill, 1).await;
        });
    }

    #[test]
    fn a_master_that_hangs() {
        on_site("::a_master_that_hangs", usual, async |site| {
            rounds(site, Fault::Sigstop, rounds_wanted()).await;
        });
    }

    #[test]
    fn stalls_that_cause_no_failover_cost_no_connection() {
        let shape = || Shape { addresses: vec![VIP, VIP6], down_after_ms: 10_000, ..usual() };
        on_site("::stalls_that_cause_no_failover_cost_no_connection", shape, async |site| {
            stall_each_kind(site).await;
            close_clients_in_a_lapse(site).await;
        });
    }

    #[test]
    fn a_host_that_is_cut_off() {
        on_site("::a_host_that_is_cut_off", usual, async |site| {
            rounds(site, Fault::Cut, rounds_wanted()).await;
        });
    }

    /// The kernel ends the lease that a dead agent can no longer release.
    #[test]
    fn a_host_that_is_cut_off_while_its_agent_dies() {
        on_site("::a_host_that_is_cut_off_while_its_agent_dies", usual, async |site| {
            rounds(site, Fault::CutAgentKilled, rounds_wanted()).await;
        });
    }

    #[test]
    fn a_host_that_is_cut_off_while_its_agent_hangs() {
        on_site("::a_host_that_is_cut_off_while_its_agent_hangs", usual, async |site| {
            rounds(site, Fault::CutAgentHangs, rounds_wanted()).await;
        });
    }

    #[test]
    fn an_agent_that_is_killed() {
        on_site("::an_agent_that_is_killed", usual, kill_and_start_the_agent);
    }

    /// The client's writes go to an IPv6 address; an IPv4 address moves with it.
    #[test]
    fn an_ipv6_address_beside_an_ipv4_address() {
        let shape = || Shape { addresses: vec![VIP6, VIP], ..usual() };
        on_site("::an_ipv6_address_beside_an_ipv4_address", shape, async |site| {
            rounds(site, Fault::Sigkill, rounds_wanted()).await;
            rounds(site, Fault::Cut, rounds_wanted()).await;
            kill_and_start_the_agent(site).await;
        });
    }

    #[test]
    fn everything_that_is_restarted() {
        on_site("::everything_that_is_restarted", usual, async |site| {
            let start = Instant::now();
            site.restart_everything().await.unwrap();
            site.settled().await.unwrap();
            let holders = site.holders(start);
            assert_eq!(holders.dual(), Duration::ZERO, "{holders:?}");
            println!("everything restarted: {:?} without service", site.writer.longest_gap_since(start));
        });
    }

    #[test]
    fn twenty_manual_failovers_in_a_row() {
        on_site("::twenty_manual_failovers_in_a_row", usual, async |site| {
            rounds(site, Fault::Manual, 20).await;
            for host in 0..3 {
                let log = site.sentinel_log(host).unwrap();
                assert!(!log.contains("+odown"), "each move is a handover, and no timeout: {log}");
            }
        });
    }

    mod with_redis_server {
        use super::*;

        #[test]
        fn the_original_sentinels_with_agents() {
            let shape = || {
                let mut shape = usual();
                shape.binaries.sentinel = find_in_path("redis-sentinel").unwrap();
                // redis-sentinel may take a second to connect to a new master. With down-after at one second, it then
                // replaces the new master too.
                shape.down_after_ms = 2000;
                shape
            };
            on_site("::with_redis_server::the_original_sentinels_with_agents", shape, async |site| {
                rounds(site, Fault::Sigkill, repeats::count("REDOUBT_VIP_ROUNDS", 1, 2)).await;
                rounds(site, Fault::Cut, repeats::count("REDOUBT_VIP_ROUNDS", 1, 2)).await;
            });
        }
    }
}

/// The commonly used recipe works unchanged under our Sentinels: a shell script on every host that adds the address and
/// announces it where the sixth argument is the host's own address, and removes it elsewhere.
#[test]
fn with_netns_and_arping_the_known_recipe_moves_the_address() {
    let shape = || Shape { mover: Mover::Recipe, ..usual() };
    on_site("_and_arping_the_known_recipe_moves_the_address", shape, async |site| {
        for fault in [Fault::Sigkill, Fault::Manual] {
            let cost = site.round(fault).await.unwrap();
            println!("{cost:?}");
            assert!(cost.neighbour, "the script announced it");
            // The script's output is logged when it exits, and its announcement takes a second.
            let said = redoubt_harness::wait::until("the script's words are logged", LIMIT, async || {
                let log = site.sentinel_log(cost.to).map_err(|error| error.to_string())?;
                if log.contains("eth0 has 10.0.0.100/32") { Ok(()) } else { Err(log) }
            });
            said.await.unwrap();
        }
    });
}

/// The agents take turns on each host, so each also finds the other's rules in the kernel.
#[test]
fn with_netns_and_with_released_agents_of_the_last_release_stand_beside_ours() {
    on_site("_and_with_released_agents_of_the_last_release_stand_beside_ours", usual, async |site| {
        let released = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("../released/redoubt-vip-hook");
        let (ours, start) = (redoubt_harness::binaries::vip_hook().unwrap(), Instant::now());
        for fault in [Fault::Manual, Fault::Cut, Fault::CutAgentHangs, Fault::CutAgentKilled] {
            for (leaves, follows) in [(&ours, &released), (&released, &ours)] {
                let holder = site.settled().await.unwrap();
                for host in 0..3 {
                    site.shape.mover = Mover::Agent(if host == holder { leaves } else { follows }.clone());
                    site.agent(host).kill().unwrap();
                    site.start_agent(host).unwrap();
                }
                rounds(site, fault, 1).await;
            }
        }
        assert_eq!(site.holders(start).dual(), Duration::ZERO);
    });
}
