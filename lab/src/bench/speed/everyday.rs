//! `bench speed`: a server's processor time for a request of everyday work, row by row, and the mean against its peers.
//!
//! Each row gets new servers, since it has directives and data of its own. Its rounds alternate between the servers,
//! after one that is not counted: that lets a cache fill up, and the allocators take their memory.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

use redoubt_harness::error::{LabError, Result};
use redoubt_harness::launcher::pin_to;
use redoubt_harness::loadgen::aside;
use redoubt_harness::loadgen::{self, Generator, Observed, Request, Workload};
use redoubt_harness::peers::Contestant;
use redoubt_harness::procfs;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::Server;
use redoubt_harness::statistics::median;
use redoubt_harness::tls::{self, Tls};

use super::audience::Audience;
use super::rows::{Company, DIRECTIVES, Row};
use super::{FLOOR, Options, Sample, start, two_cores};
use crate::bench::table::{Table, figure};

/// The time that a replica has to connect, and to apply a round's writes.
const REPLICA_LIMIT: Duration = Duration::from_secs(60);

/// Measures the rows one after the other, with a line on stderr for each.
pub async fn run(options: &Options, rows: &[&'static Row]) -> Result<Vec<Sample>> {
    let certificates = Scratch::new(false)?;
    let mut samples = Vec::new();
    for (row, number) in rows.iter().zip(1..) {
        eprintln!("{}, row {number} of {} ...", row.name, rows.len());
        if row.has_tls && tls::required().is_none() {
            Tls::issue(certificates.path())?.require();
        }
        samples.extend(run_row(options, row).await?);
    }
    Ok(samples)
}

async fn run_row(options: &Options, row: &'static Row) -> Result<Vec<Sample>> {
    let (server_core, client_core) = two_cores()?;
    let scratch = Scratch::new(options.keep)?;
    let value_size = format!("value-size {}", row.value_size);
    let mut servers = Vec::new();
    for (contestant, variant) in options.servers() {
        if contestant.name == FLOOR {
            if row.company == Company::Nobody && !row.has_tls {
                servers.push((start(&contestant, vec![&value_size], server_core, &scratch).await?, None));
            }
            continue;
        }
        let mut lines = [&DIRECTIVES[..], row.directives].concat();
        lines.extend(options.directives.iter().map(String::as_str).chain(variant.split_terminator(',')));
        let server = start(&contestant, lines, server_core, &scratch).await?;
        fill(server.addr(), row).await?;
        let replica = match row.company {
            Company::Replica => Some(start_replica(&contestant, &server, client_core, &scratch).await?),
            _ => None,
        };
        servers.push((server, replica));
    }
    let mut samples = Vec::new();
    for round in 0..=options.rounds {
        for (server, replica) in servers.iter().cycle().skip(round).take(servers.len()) {
            let (addr, pid) = (server.addr(), server.pid()?);
            let (connections, duration) = (options.connections, options.duration);
            let (observed, cpu_ns) = aside(move || {
                pin_to(client_core)?;
                measure(addr, pid, row, connections, duration)
            })
            .await?;
            if let Some(replica) = replica {
                replica.catches_up(server, REPLICA_LIMIT).await?;
            }
            samples
                .extend((round > 0).then(|| Sample::new(server, row.name, row.pipeline, &observed, cpu_ns)));
        }
    }
    Ok(samples)
}

async fn fill(addr: SocketAddr, row: &'static Row) -> Result<()> {
    aside(move || {
        for line in row.fill {
            for digit in 0..if line.contains('?') { 10 } else { 1 } {
                let line = line.replace('?', &digit.to_string());
                loadgen::fill(addr, Request { line: &line, value_size: row.value_size }, row.keys)?;
            }
        }
        Ok(())
    })
    .await
}

async fn start_replica(of: &Contestant, master: &Server, core: usize, scratch: &Scratch) -> Result<Server> {
    let replica = Contestant { name: format!("replica of {}", of.name), program: of.program.clone() };
    let follow = format!("replicaof {} {}", master.host(), master.port());
    let replica = start(&replica, vec![&follow], core, scratch).await?;
    replica.follows(master, REPLICA_LIMIT).await?;
    Ok(replica)
}

/// Runs one round. Returns the clients' figures, and the server's processor time until its last message had arrived.
fn measure(
    addr: SocketAddr,
    pid: u32,
    row: &Row,
    mut connections: usize,
    duration: Duration,
) -> Result<(Observed, u64)> {
    let mut audience = match row.company {
        Company::Nobody | Company::Replica => None,
        Company::Subscribers(count) => Some(Audience::subscribers(addr, count, row.value_size)?),
        Company::Workers => {
            connections = connections.div_ceil(5);
            Some(Audience::workers(addr, 4 * connections, row.value_size)?)
        }
    };
    let request = Request { line: row.line, value_size: row.value_size };
    let workload =
        Workload { request, keyspace: row.keys, connections, pipeline: row.pipeline, most: u64::MAX };
    let mut generator = Generator::connect(addr, workload, rand::random())?;
    if row.is_skewed {
        generator.skew();
    }
    let sent = OnceLock::new();
    let before = procfs::cpu_time_ns(pid)?;
    let observed = std::thread::scope(|scope| {
        let listening =
            audience.as_mut().map(|audience| scope.spawn(|| audience.listen(|| sent.get().copied())));
        let observed = generator.run(duration);
        sent.get_or_init(|| observed.as_ref().map_or(0, |observed| observed.requests));
        let panicked = |_| Err(LabError::Other("the receivers of messages panicked".into()));
        listening.map_or(Ok(()), |thread| thread.join().unwrap_or_else(panicked)).and(observed)
    })?;
    Ok((observed, procfs::cpu_time_ns(pid)?.saturating_sub(before)))
}

/// The medians of each server's processor time for a request, and the first server's against its best peer's. That
/// ratio is the median of the rounds' ratios, from which a machine's slow moments drop out.
pub fn table(options: &Options, samples: &[Sample]) -> Table {
    let names = Vec::from_iter(options.servers().map(|(contestant, _)| contestant.name));
    let peers = options.contestants.iter().skip(1).map(|peer| peer.name.as_str());
    table_of(&names, &Vec::from_iter(peers.filter(|peer| *peer != FLOOR)), samples)
}

/// That table for the servers with these `names`, of which some are `peers`.
pub(crate) fn table_of(names: &[String], peers: &[&str], samples: &[Sample]) -> Table {
    let head = Vec::from_iter(names.iter().map(|name| format!("{name}, us")));
    let head = head.iter().map(String::as_str);
    let mut table = Table::new(&Vec::from_iter(["row"].into_iter().chain(head).chain(["vs best peer"])));
    let mut ratios = Vec::new();
    for row in samples.chunk_by(|one, other| one.request == other.request) {
        let rounds = |name: &str| {
            Vec::from_iter(row.iter().filter(|sample| sample.server == name).map(|sample| sample.cpu_us))
        };
        let against = |peer: &&str| {
            median(rounds(&names[0]).into_iter().zip(rounds(peer)).map(|(own, peer)| own / peer))
        };
        let ratio = peers.iter().filter_map(against).reduce(f64::max);
        ratios.extend(ratio);
        let medians = names.iter().map(|name| figure(median(rounds(name)), 2));
        table.row([row[0].request.clone()].into_iter().chain(medians).chain([figure(ratio, 2)]).collect());
    }
    if !ratios.is_empty() {
        let mean = (ratios.iter().map(|ratio| ratio.ln()).sum::<f64>() / ratios.len() as f64).exp();
        let mut cells = vec![String::new(); names.len() + 2];
        (cells[0], cells[names.len() + 1]) = ("geometric mean".into(), figure(Some(mean), 2));
        table.row(cells);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_row_is_compared_with_its_own_best_peer_and_never_with_the_bare_loop() {
        let names = ["ours", "one", "other", FLOOR];
        let options = Options {
            contestants: names.map(|name| Contestant { name: name.into(), program: "none".into() }).into(),
            directives: Vec::new(),
            variants: Vec::new(),
            kinds: Vec::new(),
            rounds: 1,
            duration: Duration::ZERO,
            keyspace: 1,
            value_size: 1,
            connections: 1,
            pipelines: Vec::new(),
            keep: false,
        };
        let mut samples = Vec::new();
        for (request, costs) in [("get", [1.0, 4.0, 8.0, 0.5]), ("set", [3.0, 9.0, 3.0, 0.5])] {
            samples.extend(names.iter().zip(costs).map(|(server, cpu_us)| Sample {
                server: server.to_string(),
                request: request.into(),
                pipeline: 1,
                cpu_us,
                per_second: 0.0,
                p50_us: 0.0,
                p99_us: 0.0,
            }));
        }
        let text = table(&options, &samples).to_string();
        let ratios = Vec::from_iter(text.lines().skip(1).filter_map(|line| line.split(' ').next_back()));
        assert_eq!(ratios, ["0.25", "1.00", "0.50"], "{text}");
    }
}
