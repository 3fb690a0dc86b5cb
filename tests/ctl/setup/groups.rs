//! The verbs beside a second group, which the operator has written into the Sentinels' files.

use std::fs;

use super::on_a_site;

#[test]
fn with_netns_verbs_refuse_or_say_what_they_leave_out() {
    on_a_site("setup::groups::with_netns_verbs_refuse_or_say_what_they_leave_out", async |site| {
        site.init("--mode sentinel --master-name queues --down-after 10s 10.0.0.1 10.0.0.2 10.0.0.3 --out")
            .await;
        for host in 0..3 {
            let file = site.folder(host).join("sentinel.conf");
            fs::write(
                &file,
                fs::read_to_string(&file).unwrap() + "sentinel monitor sessions 10.0.0.1 6380 2\n",
            )
            .unwrap();
            site.start(host);
        }
        site.healthy().await;

        let secrets = fs::read(site.out().join("deployment.json")).unwrap();
        site.ctl("password renew --yes").await.ends(1, &["further masters than queues"]);
        assert_eq!(fs::read(site.out().join("deployment.json")).unwrap(), secrets);
        site.ctl("archive run --master-name sessions").await.ends(1, &["is for queues", "--archive"]);
        site.until(
            "restart --command true{host}{port} --since 1 --yes",
            0,
            "Only the nodes of queues were restarted",
        )
        .await;
        site.until("drain 10.0.0.1 --yes", 3, "still has the master of sessions").await;
        site.until("drain 10.0.0.1:6379 --yes", 0, "only queues was checked").await;

        let file = site.folder(site.logins_of).join("redoubtctl.conf");
        fs::write(
            &file,
            fs::read_to_string(&file).unwrap().replace("master-name queues", "master-name sessions"),
        )
        .unwrap();
        site.ctl("restore --master-name queues --to 1m --yes")
            .await
            .ends(1, &["is for sessions", "--archive"]);
    });
}
