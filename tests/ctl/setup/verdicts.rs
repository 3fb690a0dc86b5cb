//! The verdicts of `status --strict` and `can-stop` on layouts whose hosts differ, or have several masters.

use super::{Site, on_a_site};

impl Site {
    /// Requires that each host may stop. Then kills one, and requires that the others serve and may not stop.
    async fn loses_one_host_and_no_second(&mut self, victim: usize, entrance: &str) {
        self.healthy().await;
        for host in 1..=3 {
            self.until(&format!("can-stop 10.0.0.{host}"), 0, "may stop").await;
        }
        self.programs.remove(&victim);
        self.until("status", 0, "sudo systemctl start redoubt-").await;
        for key in 0..24 {
            self.answer(entrance, &format!("SET {key} new")).await;
        }
        for host in self.programs.keys() {
            self.ctl(&format!("can-stop 10.0.0.{}", host + 1)).await.ends(3, &["would stop service"]);
        }
    }
}

#[test]
fn with_netns_two_data_hosts_and_a_witness() {
    on_a_site("setup::verdicts::with_netns_two_data_hosts_and_a_witness", async |site| {
        site.init("--mode sentinel --vip 10.0.0.100/24 --witness 10.0.0.3 10.0.0.1 10.0.0.2 --out").await;
        (0..3).for_each(|host| site.start(host));
        site.healthy().await;
        for host in ["10.0.0.2", "10.0.0.1"] {
            site.until(&format!("switchover --to {host} --yes"), 0, "is the master").await;
        }
        site.loses_one_host_and_no_second(0, "10.0.0.100:6379").await;
    });
}

#[test]
fn with_netns_a_host_with_half_of_the_masters() {
    on_a_site("setup::verdicts::with_netns_a_host_with_half_of_the_masters", async |site| {
        let made = site
            .init("--mode cluster --shards 4 --replicas 1 --json 10.0.0.1 10.0.0.2 10.0.0.3 --out")
            .await
            .json();
        (0..3).for_each(|host| site.start(host));
        let create = made["commands"]["at_last"][0].as_str().unwrap();
        site.until(create.trim_start_matches("sudo redoubtctl "), 0, "").await;
        site.loses_one_host_and_no_second(0, "10.0.0.3:6379").await;
    });
}
