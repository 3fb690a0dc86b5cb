//! The archive of a release, as the manual sets it up and uses it.

use crate::release::{MEMBERS, Release};
use crate::writer::Writers;
use crate::{Mode, containing, must, until};

in_both_modes!(it_undoes_a_flush_and_outlasts_the_release);

fn it_undoes_a_flush_and_outlasts_the_release(mode: Mode) {
    let release = Release::new(mode);
    release.add_claim_for_backups();
    release.as_in_the_manual("generic my-archive");
    let shape = if mode == Mode::Cluster { ",replicas=2" } else { "" };
    let values = format!(
        "--wait --set archive.url=/archive,archive.claim=backups,archive.existingSecret=my-archive{shape}"
    );
    release.install(&values);
    let ctl = |line: &str| release.try_kubectl(&format!("exec deploy/redoubt-archive -- redoubtctl {line}"));
    let obey = |advice: &str| {
        let line = advice.lines().find_map(|line| line.trim().strip_prefix("redoubtctl ")).expect(advice);
        must(ctl(&format!("{} --yes", line.split('#').next().unwrap())));
    };
    until(|| containing(ctl("status")?, "The archive reaches to"));
    let writers = Writers::start(&release);
    release.upgrade("--wait --set podAnnotations.edition=second");
    writers.check("a rollout");
    release.heals();
    let (login, saved) = (writers.login.clone(), writers.counts());
    drop(writers);
    let check =
        || saved.iter().for_each(|(kind, count)| assert_eq!(login.lost(&release, *kind, *count), [].into()));

    let masters = login.masters(&release);
    for pod in &masters {
        until(|| login.ask(&release.host(pod), "FLUSHALL"));
    }
    until(|| {
        let log = ctl("archive log FLUSHALL")?;
        if log.matches("FLUSHALL").count() == masters.len() { Ok(()) } else { Err(log) }
    });
    obey(&release.as_in_the_manual("archive log"));
    check();

    until(|| ctl("archive log DEL --match redoubtctl-restore:source"));
    must(release.helm("uninstall redoubt"));
    release.kubectl(&format!("wait pod {MEMBERS} --for delete --timeout 5m"));
    release.kubectl("delete pvc,configmap -l app.kubernetes.io/name=redoubt");
    release.install(&values);
    until(|| containing(ctl("archive list")?, "have a gap"));
    obey(&must(ctl("archive list")));
    check();
}
