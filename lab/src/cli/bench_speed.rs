//! The command line of `redoubt-lab bench speed`.

use std::time::Duration;

use clap::Args;
use clap::builder::PossibleValuesParser;
use redoubt_lab::bench::requests::KINDS;
use redoubt_lab::bench::{self, Contestant};
use redoubt_lab::{LabError, Result, tls};

use super::common::{ServersArgs, save};

#[derive(Args, Debug)]
pub struct SpeedArgs {
    #[command(flatten)]
    servers: ServersArgs,
    /// What is asked. ZRANGEBYSCORE gets 10 members, LRANGE 100 elements; MSET sets 10 keys; EVAL's script has two commands
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', default_value = "SET,GET,INCR", ignore_case = true, value_parser = PossibleValuesParser::new(KINDS.iter().map(|kind| kind.name).chain(["all"])))]
    requests: Vec<String>,
    /// Directives for every server, such as 'appendonly yes,appendfsync always'
    #[arg(long, value_name = "LINE,...", value_delimiter = ',')]
    directives: Vec<String>,
    /// Measure the first server with these directives as well, such as 'cluster-enabled yes'; repeat it
    #[arg(long, value_name = "LINE,...")]
    variant: Vec<String>,
    /// Rounds; the report shows their medians
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..))]
    rounds: usize,
    /// How long one measurement takes
    #[arg(long, value_name = "MS", default_value_t = 1_500, value_parser = clap::value_parser!(u64).range(10..))]
    duration_ms: u64,
    /// How many different keys
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    keyspace: u64,
    /// Bytes of a value
    #[arg(long, value_name = "BYTES", default_value_t = 64)]
    value_size: usize,
    /// Connections
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=10_000))]
    connections: usize,
    /// Requests in one write, one measurement for each
    #[arg(long, value_name = "N,...", value_delimiter = ',', default_values_t = [1, 16], value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=1_000))]
    pipeline: Vec<usize>,
    /// Measure a loop as well that answers with constants: what the kernel takes, below which no server can go
    #[arg(long)]
    pub floor: bool,
}

pub async fn run(args: SpeedArgs) -> Result<()> {
    let mut contestants = args.servers.contestants()?;
    if args.floor {
        let program =
            std::env::current_exe().map_err(LabError::io("cannot find the lab's own executable"))?;
        contestants.push(Contestant { name: bench::speed::FLOOR.into(), program });
    }
    let is_asked = |name| args.requests.iter().any(|asked| asked.eq_ignore_ascii_case(name));
    let options = bench::speed::Options {
        contestants,
        directives: args.directives,
        variants: args.variant,
        kinds: KINDS.iter().filter(|kind| is_asked(kind.name) || is_asked("all")).collect(),
        rounds: args.rounds,
        duration: Duration::from_millis(args.duration_ms),
        keyspace: args.keyspace,
        value_size: args.value_size,
        connections: args.connections,
        pipelines: args.pipeline,
        keep: args.servers.keep,
    };
    let samples = bench::speed::run(&options).await?;
    println!(
        "{} connections, {} keys, values of {} bytes{}; medians of {} rounds",
        options.connections,
        options.keyspace,
        options.value_size,
        tls::required().map_or("", |_| ", over TLS"),
        options.rounds
    );
    print!("{}", bench::speed::table(&options, &samples));
    save(args.servers.json, &samples)
}
