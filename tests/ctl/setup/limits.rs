//! The limits of `init`'s deployment, as the user `application` meets them.

use std::process::Command;

use rand::distr::{Alphanumeric, SampleString};
use redoubt_harness::wait;

use super::{LIMIT, Site, on_a_site};

const MASTER: &str = "10.0.0.1:6379";

/// A command that is run 40 times to make the key `k` large, and commands that ask for all of it or for more. `@` is a
/// megabyte of random text, `%` the number of the run, and `WORD…` that word 2,000 times.
const VALUES: [(&str, &str); 9] = [
    (
        "APPEND k @",
        "GET k; MGET k…; GETRANGE k 0 -1; DUMP k; LCS k k; INCRBYFLOAT k 1; EVAL return(redis.call('get','k')) 0;
         EVAL return(redis.call('getdel','k')) 0",
    ),
    (
        "RPUSH k @",
        "LRANGE k 0 -1; SORT k ALPHA LIMIT 0 1; SORT k BY nosort GET #; DUMP k; LPOP k 40; RPOP k 40;
         LMPOP 1 k LEFT COUNT 40; BLMPOP 0 1 k LEFT COUNT 40;
         EVAL local\tt,v={},redis.call('lindex','k',0)for\ti=1,2000\tdo\tt[i]=v\tend\treturn\tt 0",
    ),
    ("HSET k % @", "HGETALL k; HVALS k; HMGET k 1…; HRANDFIELD k -5000 WITHVALUES; HSCAN k 0 COUNT 99; DUMP k"),
    (
        "SADD k @",
        "SMEMBERS k; SUNION k; SDIFF k; SINTER k; SRANDMEMBER k -5000; SSCAN k 0 COUNT 99; DUMP k; SPOP k 39; SPOP k 40",
    ),
    (
        "ZADD k % @",
        "ZRANGE k 0 -1; ZUNION 1 k; ZRANDMEMBER k -5000; ZSCAN k 0 COUNT 99; DUMP k; ZPOPMIN k 40; ZMPOP 1 k MAX COUNT 40",
    ),
    ("XADD k * f @", "XRANGE k - +; XREAD STREAMS k… 0…; XINFO STREAM k FULL COUNT 0; DUMP k"),
    ("MSET k % @ %", "KEYS *; SCAN 0 COUNT 99"),
    ("RPUSH k 1… 2… 3… 4… 5… 6… 7…", "SORT k LIMIT 0 1; SORT k BY w* LIMIT 0 1; LPOS k 1 COUNT 0"),
    (
        "EVAL local\tt={}for\ti=1,7000,2\tdo\tt[i],t[i+1]=i,i..':%'end\tredis.call('zadd','k',unpack(t)) 0",
        "ZUNION 1 k; ZINTER 1 k; ZDIFF 1 k; GEOSEARCH k FROMLONLAT -179 -85 BYRADIUS 999 km COUNT 1",
    ),
];

fn expanded(line: &str) -> String {
    let words = line.trim().split(' ').map(|word| match word.strip_suffix('…') {
        Some(word) => vec![word; 2000].join(" "),
        None if word == "@" => Alphanumeric.sample_string(&mut rand::rng(), 10_000).repeat(100),
        None => word.to_owned(),
    });
    Vec::from_iter(words).join(" ")
}

fn figure(site: &Site, name: &str) -> usize {
    let info = site.ask(MASTER, "INFO").unwrap();
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok()).unwrap()
}

/// Waits until the master holds nothing but its data.
async fn settle(site: &Site) {
    let is_idle = async || {
        let busy = ["aof_rewrite_in_progress", "lazyfree_pending_objects"]
            .into_iter()
            .find(|name| figure(site, name) > 0);
        busy.map_or(Ok(()), |name| Err(name.to_owned()))
    };
    site.answer(MASTER, "WAIT 2 0").await;
    wait::calmly_until("the master is idle", LIMIT, is_idle).await.unwrap();
}

#[test]
#[ignore = "fills three nodes nine times"]
fn with_netns_no_reply_takes_a_full_master_a_fifth_beyond_maxmemory() {
    on_a_site(
        "setup::limits::with_netns_no_reply_takes_a_full_master_a_fifth_beyond_maxmemory",
        async |site| {
            site.init("--mode sentinel --down-after 60s --memory 256mb 10.0.0.1 10.0.0.2 10.0.0.3 --out")
                .await;
            (0..3).for_each(|host| site.start(host));
            site.healthy().await;
            let maxmemory = figure(site, "maxmemory");
            let pid = site.programs[&0]["node-6379.conf"].pid().to_string();
            assert!(
                Command::new("prlimit")
                    .args(["--data=2000000000", "--pid", &pid])
                    .status()
                    .unwrap()
                    .success()
            );
            for (fill, requests) in VALUES {
                site.answer(MASTER, "FLUSHDB SYNC").await;
                settle(site).await;
                for run in 1..=40 {
                    site.answer(MASTER, &expanded(&fill.replace('%', &run.to_string()))).await;
                }
                settle(site).await;
                for run in 0.. {
                    let Some(free) = (maxmemory * 99 / 100).checked_sub(figure(site, "used_memory")) else {
                        break;
                    };
                    site.answer(MASTER, &format!("SETRANGE filler{run} {} x", free / 2 + 200_000)).await;
                }
                for request in requests.split(';') {
                    let error = site.ask(MASTER, &expanded(request)).err().unwrap_or_default();
                    assert!(!error.contains("syntax") && !error.contains("compiling"), "{request}: {error}");
                    let percent = 100 * figure(site, "used_memory_peak") / maxmemory;
                    println!("{percent}% after {}: {error:.60}", request.trim());
                    assert!(percent < 120, "{request} has taken the master to {percent}% of maxmemory");
                    assert_ne!(
                        site.answer(MASTER, "TYPE k").await,
                        "none",
                        "{request} has lost its elements"
                    );
                }
            }
        },
    );
}
