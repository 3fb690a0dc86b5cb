//! How each benchmark measures, and what its columns mean. `--help` prints this before the examples.

/// Each benchmark's verb, and its method.
const METHODS: &[(&str, &str)] = &[
    (
        "bench failover",
        "In each round a node gets SIGKILL or SIGSTOP, and returns half a second after writes have resumed. All rounds of a \
         fault share one deployment. As in `compare`, the outage is the longest time in which a shard acknowledged no \
         write, here from one round's fault to the next. \"Beyond\" is the outage minus the timeout, or after a master's \
         SIGKILL minus --down-on-refused. If a replica fails, it is the whole outage.\n\n\
         In cluster mode, three masters and three replicas run, and the masters take turns. Three \
         clients send 3,000 writes a second over all slots, answered or not. They give up on an answer after 250 ms, and \
         ask for the slot map every 5 ms while writes fail. Without --init, nodes save nothing, and five more rounds kill \
         two masters of a 6+6 cluster at once.",
    ),
    (
        "bench clients",
        "Each library appends to a list on the master that fails, and pauses for 10 ms after each write or error. Its \
         figure is the longest time between two acknowledged writes, and \">15\" means that the lab gave up on it. The old \
         master stays away. To measure your own versions, name your Python in REDOUBT_TEST_PYTHON, and run the lab in the \
         folder that has your node_modules.\n\n\
         With --init, \"recommended\" is the file that `redoubtctl init` writes for the library, and \"installed\" adds \
         only the login and the certificate to the library's defaults. The lab's redis-rs, hiredis and perl-redis have no \
         TLS. They get the timeouts of those files, and a deployment from `init --no-tls --no-passwords`. Without --init \
         there is no in-sync set, and \"recommended\" has timeouts of 500 ms.\n\n\
         At a virtual IP, \"recommended\" has the timeouts and pauses of those files, and the three libraries without TLS are left \
         out. For --vip and for --fault cut, the hosts are network namespaces that the lab makes.",
    ),
    (
        "bench proxy",
        "One deployment of `redoubtctl init` gets each load in turns: directly, directly beside 200 idle sessions, through \
         HAProxy, and through redoubt-proxy. Both proxies have one thread, plain connections from the clients, and TLS to the \
         master. The figures are processor time for one request, without that of handshakes. Each ratio is the median of the \
         rounds' ratios. The nodes rewrite no append-only file, so each round takes up to 2 GB of the disk. Needs haproxy.",
    ),
    (
        "bench proxy-faults",
        "The hosts of `redoubtctl init` are network namespaces that the lab makes. Each library has only the proxy's address \
         and the login. It sends an INCR and a transaction of two more, checks the counts, and pauses for 10 ms. In a \
         partition the master's host loses the other hosts, and the proxy still reaches it. A pause is the longest time \
         between two such rounds. The servers' pause is that of a client which tries all nodes every 10 ms, and each \
         library's row says by how much its own was longer.\n\n\
         A driver of your own gets the arguments `proxy KEY 0 HOST:PORT`, and the password of the user application in the \
         file `password`. It counts in KEY, KEY:a and KEY:b, and prints `ok NUMBER UNIX_TIME` or `error TEXT` for each round.",
    ),
    (
        "bench archive",
        "The deployment of `redoubtctl init` gets SETs of 100 bytes, in turns without an archive and with a new one in a \
         folder. The master's times leave out its daily snapshot, and it rewrites no append-only file meanwhile. \
         `archive extract` then rebuilds the last moment and writes it to disk, and a replica restarts from the same snapshot \
         and writes.",
    ),
    (
        "bench undo",
        "The bucket is a mock on loopback that delays each reply. It stores nothing: it computes the names and the contents \
         of all objects, as three shards would have left them with one write every five seconds and a snapshot of 1,000 keys \
         each day. All were flushed half an hour before the end. The real `redoubtctl archive log` finds that, the command \
         that it prints restores into a real cluster, and the keys are checked. --until spares the log its wait for the \
         latest writes, which would add 8 s to both sides. The kernel's figure of peak memory is read every 5 ms.",
    ),
    (
        "bench groups",
        "Each of three hosts has a Sentinel and a node of each group. The first group has the files of `redoubtctl init`, \
         and the others have copies with other ports. Each round measures the idle Sentinels of a new deployment. Then all \
         servers on the host with most masters get SIGKILL. A master counts as replaced when another node of its group \
         acknowledges a write; each is tried again after at most 25 ms. The syncs leave out those of files with keys. Needs `ss` and a \
         C compiler. Times hold only while the machine has processor time to spare.",
    ),
    (
        "bench standby",
        "Two deployments of `redoubtctl init` have the same keys: one on three hosts, and one on six at two sites. A relay holds \
         the packets between the sites. Clients have no delay, and their latency counts from when a request was due. Each trial of \
         the line follows one without a standby. A slow line has 128 kbit/s. For a full synchronisation, a node of the standby \
         loses its data. The lag is the age of the newest of its master's heartbeats that a node has.\n\n\
         For a failover, the host of a master falls silent. For a takeover, all hosts of the serving site do, and the time without \
         writes counts from the start of `redoubtctl recover`. The benchmark fails if a write is lost, unless it is among a master's \
         last before a takeover. The full synchronisations include those of the hosts that return. Both sites share the machine's \
         cores and its disk.",
    ),
    (
        "bench durable",
        "Each system runs twice with the files of `redoubtctl init`, without rewrites: with `appendfsync always`, and with \
         `everysec`. With `always`, a peer's clients end each batch that writes with `WAIT 1 0`, which is not counted. One \
         client only writes, and more send half SET and half GET, on 100,000 keys. All processes share the machine's cores and \
         its disk. Each ratio is to the best such peer of its round.",
    ),
    (
        "bench throughput",
        "Each system runs with the files of `redoubtctl init`: three nodes and three Sentinels, with TLS, passwords and \
         append-only files. Only Redoubt waits for a replica, and the peers have `appendfsync everysec`. All keys are \
         written once. Then the systems are loaded in turns, and each client alternates between SET and GET. All \
         processes share the machine's cores. The ratio is the median of the rounds' ratios, against the best other \
         system of that round. A turn ends when the replicas have caught up and no file is being rewritten; that wait \
         is not counted.\n\n\
         With --cost, \"without the set\" is `init --no-in-sync`. For \"1 ms between hosts\", a relay holds each packet \
         between two hosts for at least 0.5 ms, so a round trip takes 1 ms longer. The relay shares the cores too. Clients \
         are not delayed.",
    ),
    (
        "bench speed",
        "Each row gets new servers with `maxmemory` set. The server has one core. Clients and a replica share another, and \
         their time does not count, nor does that of TLS handshakes. Rounds alternate between the servers, after one that \
         warms them up. The ratio is the median of the rounds' ratios, against the peer that does best in that row.",
    ),
    (
        "bench wide",
        "Each family of commands gets new servers, on one core. One client sends all of them the same calls, in pipelines \
         of up to 32, in short alternating rounds. The time is that of the whole process until it is idle again. A peer \
         that answers a row with an error is left out of it. With --holds, a wait counts only as far as the server worked \
         in it, and as 2 ms at least. In a row's name, {n} is the scale, {?n} a random number up to it, {$9} nine random \
         letters, {i} the number of the call, and {9: TEXT} that text nine times, with {j} counting.",
    ),
];

/// The method of the benchmark that `verb` names, such as `bench speed`.
pub(super) fn of(verb: &str) -> Option<&'static str> {
    METHODS.iter().find(|(name, _)| *name == verb).map(|(_, method)| *method)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_stands_in_the_help_of_its_benchmark() {
        for (verb, _) in METHODS {
            let line = format!("redoubt-lab {verb} --help");
            let help = crate::command().try_get_matches_from(line.split(' ')).unwrap_err().to_string();
            assert!(help.contains("Method:"), "{help}");
        }
    }
}
