//! The soak's faults. Each one ends by itself.

use std::time::Duration;

use rand::seq::IndexedRandom;
use rand::{Rng, RngExt};
use redoubt_harness::compare::damage::Harm;
use tokio::time::sleep;

use crate::deploy::CLUSTER;
use crate::site::Site;

/// The programs of this host hang and change their roles, but never end, since a restart would hide a leak.
pub const STEADY_HOST: usize = 0;
/// The promise is that one bad disk costs nothing.
pub const HOST_WITH_BAD_DISK: usize = 2;

/// Causes one fault, and returns a sentence about it.
pub async fn strike(site: &mut Site, mode: &str, random: &mut impl Rng) -> String {
    let others = if mode == CLUSTER { &["node@6380"][..] } else { &["sentinel", "vip-agent"] };
    let unit = format!("redoubt-{}", [&["node@6379", "archive"], others].concat().choose(random).unwrap());
    let (any, mortal) = (random.random_range(0..3), random.random_range(STEADY_HOST + 1..3));
    let time = Duration::from_millis(random.random_range(500..12_000));
    let signal = |host: usize, signal: &str, units: &str| {
        site.machines[host].run(&["systemctl", "kill", "--kill-who=main", "-s", signal, units]);
    };
    let (host, what) = match random.random_range(0..10) {
        0 | 1 => {
            signal(mortal, "KILL", &unit);
            (mortal, format!("{unit} is killed"))
        }
        2 => {
            site.machines[mortal].run(&["systemctl", "restart", "redoubt-*.service"]);
            (mortal, "all services are restarted".into())
        }
        3 => {
            // systemd's watchdog replaces an agent that hangs for this long.
            let host = if unit.ends_with("agent") { mortal } else { any };
            signal(host, "STOP", &unit);
            sleep(time).await;
            site.machines[host].try_run(&["systemctl", "kill", "-s", "CONT", &unit]).ok();
            (host, format!("{unit} hangs for {time:?}"))
        }
        4 => {
            site.net.unplug(any).unwrap();
            sleep(time).await;
            site.net.plug(any).unwrap();
            (any, format!("the network is away for {time:?}"))
        }
        5 => {
            site.net.silence(any, (any + 1) % 3).unwrap();
            sleep(time).await;
            site.net.unsilence(any, (any + 1) % 3).unwrap();
            (any, format!("the next host is out of reach for {time:?}"))
        }
        6 => {
            site.power_off(mortal);
            sleep(time).await;
            site.power_on().await;
            (mortal, format!("the power is off for {time:?}"))
        }
        7 => {
            site.desk(&format!("for verb in drain undrain; do redoubtctl -y $verb 10.0.0.{}; done", any + 1))
                .await;
            (any, "drained and brought back".into())
        }
        _ => {
            let folder = site.machines[HOST_WITH_BAD_DISK].path("/var/lib/redoubt");
            let harm = Harm::ALL.choose(random).unwrap();
            let damaged = harm.strike_in([("", &*folder)], "", random).unwrap().unwrap();
            // Otherwise the damage waits until a node rereads its files, or until a later fault.
            let is_killed = random.random_ratio(2, 3);
            if is_killed {
                if damaged.file.ends_with("dump.rdb") {
                    // Unlike a disk, we change the file's time. Until the next write it looks like a backup that was copied in.
                    sleep(Duration::from_secs(2)).await;
                }
                signal(HOST_WITH_BAD_DISK, "KILL", "redoubt-*.service");
            }
            (HOST_WITH_BAD_DISK, damaged.text + if is_killed { ", and all is killed" } else { "" })
        }
    };
    format!("10.0.0.{}: {what}", host + 1)
}
