//! The command line of `redoubt-lab bench speed`.

use std::time::Duration;

use clap::Args;
use clap::builder::PossibleValuesParser;
use redoubt_harness::peers::Contestant;
use redoubt_harness::{LabError, Result, tls};

use super::common::{ServersArgs, save};
use crate::bench;
use crate::bench::requests::KINDS;
use crate::bench::speed::everyday;
use crate::bench::speed::rows::ROWS;

#[derive(Args, Debug)]
pub struct SpeedArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// The rows of everyday work to measure [default: all]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', conflicts_with = "single", value_parser = PossibleValuesParser::new(ROWS.iter().map(|row| row.name)))]
    rows: Vec<String>,
    /// Directives for every server, such as 'appendonly yes,appendfsync always'
    #[arg(long, value_name = "LINE,...", value_delimiter = ',')]
    directives: Vec<String>,
    /// Measure the first server with these directives as well, such as 'cluster-enabled yes'; repeat it
    #[arg(long, value_name = "LINE,...")]
    variant: Vec<String>,
    /// Rounds; the report shows their medians
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..))]
    rounds: usize,
    /// How long one measurement takes [default: 400, or 1500 for single commands]
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(10..))]
    duration_ms: Option<u64>,
    /// Connections
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=10_000))]
    connections: usize,
    /// Measure a loop as well that answers with constants: what the kernel takes, below which no server can go
    #[arg(long)]
    pub floor: bool,
    #[command(flatten)]
    single: SingleArgs,
}

// Any of these options replaces everyday work by single commands.
#[derive(Args, Debug, Default, PartialEq)]
#[group(id = "single")]
#[command(next_help_heading = "Single commands instead of everyday work")]
struct SingleArgs {
    /// What is asked. ZRANGEBYSCORE gets 10 members, LRANGE 100 elements; MSET sets 10 keys; EVAL's script has two commands [default: SET,GET,INCR]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', ignore_case = true, value_parser = PossibleValuesParser::new(KINDS.iter().map(|kind| kind.name).chain(["all"])))]
    requests: Vec<String>,
    /// How many different keys [default: 1000000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    keyspace: Option<u64>,
    /// Bytes of a value [default: 64]
    #[arg(long, value_name = "BYTES")]
    value_size: Option<usize>,
    /// Requests in one write, one measurement for each [default: 1,16]
    #[arg(long, value_name = "N,...", value_delimiter = ',', value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=1_000))]
    pipeline: Vec<usize>,
}

pub async fn run(args: SpeedArgs) -> Result<()> {
    let mut contestants = args.servers.contestants()?;
    if args.floor {
        let program =
            std::env::current_exe().map_err(LabError::io("cannot find the lab's own executable"))?;
        contestants.push(Contestant { name: bench::speed::FLOOR.into(), program });
    }
    let is_everyday = args.single == SingleArgs::default();
    let SingleArgs { mut requests, keyspace, value_size, pipeline } = args.single;
    if requests.is_empty() {
        requests = ["SET", "GET", "INCR"].map(String::from).into();
    }
    let is_asked = |name| requests.iter().any(|asked| asked.eq_ignore_ascii_case(name));
    let options = bench::speed::Options {
        contestants,
        directives: args.directives,
        variants: args.variant,
        kinds: KINDS.iter().filter(|kind| is_asked(kind.name) || is_asked("all")).collect(),
        rounds: args.rounds,
        duration: Duration::from_millis(args.duration_ms.unwrap_or(if is_everyday { 400 } else { 1_500 })),
        keyspace: keyspace.unwrap_or(1_000_000),
        value_size: value_size.unwrap_or(64),
        connections: args.connections,
        pipelines: if pipeline.is_empty() { vec![1, 16] } else { pipeline },
        keep: args.servers.keep,
    };
    let over_tls = tls::required().map_or("", |_| ", over TLS");
    if is_everyday {
        let is_asked = |name: &str| args.rows.is_empty() || args.rows.iter().any(|asked| asked == name);
        let rows = Vec::from_iter(ROWS.iter().filter(|row| is_asked(row.name)));
        let samples = everyday::run(&options, &rows).await?;
        println!(
            "processor time for a request; {} connections{over_tls}; medians of {} rounds",
            options.connections, options.rounds
        );
        print!("{}", everyday::table(&options, &samples));
        let has_peers = options.contestants.iter().skip(1).any(|server| server.name != bench::speed::FLOOR);
        let ratios = if has_peers {
            "Below 1, the first server takes less than its best peer"
        } else {
            "Add --peers for ratios"
        };
        println!("Less is better. {ratios}. docs/figures.md explains the rows.");
        return save(args.servers.json, &samples);
    }
    let samples = bench::speed::run(&options).await?;
    println!(
        "{} connections, {} keys, values of {} bytes{over_tls}; medians of {} rounds",
        options.connections, options.keyspace, options.value_size, options.rounds
    );
    print!("{}", bench::speed::table(&options, &samples));
    save(args.servers.json, &samples)
}
