//! `init --archive`: checks the URL, takes a bucket's keys from the environment, and says what the operator has to know.

use redoubt_archive::store::s3::KEY_NAMES;

use crate::ctl::Ctl;
use crate::folder::files::{self, ARCHIVE};
use crate::folder::{Folder, Result, archive};
use crate::transfer::archive::settings::Url;

pub fn set(ctl: &Ctl, folder: &mut Folder, url: &str) -> Result {
    let is_bucket = matches!(Url::parse(url).map_err(|why| format!("--archive: {why}"))?, Url::Bucket(_));
    archive::drop_in(url)
        .map_err(|why| format!("--archive: {why}, so choose a path such as /mnt/archive."))?;
    let variable = |name: &str| std::env::var(name.to_uppercase()).ok().filter(|value| !value.is_empty());
    // Keys with a session token would expire within hours.
    let keys = match KEY_NAMES.map(variable) {
        [Some(id), Some(secret), None] if is_bucket => vec![(KEY_NAMES[0], id), (KEY_NAMES[1], secret)],
        _ => Vec::new(),
    };
    if let Some(former) = folder.hosts.values().find_map(archive::url_in).filter(|former| former != url) {
        ctl.out.say(format_args!("*** The archive in {former} stays. To read it, pass --archive with a copy of {ARCHIVE} that has this URL."));
    }
    let place = |url: &str| {
        url.trim_start_matches("file://").split('?').next().map(|it| format!("{}/", it.trim_end_matches('/')))
    };
    let own_path = folder.lens().path_of(ARCHIVE);
    for all in folder.whole().values() {
        for other in files::settings_of(all, |name| name.ends_with(ARCHIVE) && name != own_path) {
            if let (Some(theirs), Some(ours)) = (other.value("url").and_then(|it| place(&it)), place(url))
                && (theirs.starts_with(&ours) || ours.starts_with(&theirs))
            {
                return Err(format!(
                    "--archive: another group has its archive in {theirs}. Choose a place beside that."
                ));
            }
        }
    }
    folder.set_archive(url, &keys);
    let path = folder.path.display();
    ctl.out.say(format_args!(
        "All writes are archived in {url}. Keep a copy of {path} on another machine than the hosts, since a restore needs the secret in it."
    ));
    let mut all = folder.hosts.values().map(|own| files::settings(own, ARCHIVE));
    let sources_of_keys = [KEY_NAMES[0], "credentials-file", "instance-role", "web-identity"];
    if !is_bucket {
        ctl.out.say("*** All hosts have to mount that folder from elsewhere.");
    } else if !keys.is_empty() {
        ctl.out.say("The hosts get the keys of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.");
    } else if !all.any(|file| sources_of_keys.into_iter().any(|name| file.has(name))) {
        ctl.out.say(format_args!(
            "*** The bucket has no keys yet. Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, without a session token, and \
             pass --archive again with --change {path}. Or name a `credentials-file` in each {ARCHIVE}."
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::archive::settings::Settings;
    use crate::verbs::hosts::init::tests::init;

    #[test]
    fn all_data_hosts_get_one_secret_that_outlasts_a_new_url_and_reaches_a_new_host() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path();
        let secret =
            |host: &str| files::settings(&Folder::read(path).unwrap().hosts[host], ARCHIVE).value("secret");
        init(path, "--mode sentinel --out @ --archive /mnt/a --witness 10.0.0.3 10.0.0.1 10.0.0.2").unwrap();
        let first = secret("10.0.0.1");
        for url in ["relative", "/tmp/a", "s3://bucket", "s3://id:hidden@bucket?region=r"] {
            let why = init(path, &format!("--change @ --archive {url}")).unwrap_err();
            assert!(why.starts_with("--archive: ") && !why.contains("hidden"), "{why}");
        }
        init(path, "--change @ --archive /mnt/b").unwrap();
        init(path, "--join @ --replaces 10.0.0.2 10.0.0.4").unwrap();
        for host in ["10.0.0.1", "10.0.0.4"] {
            assert_eq!(Settings::load(&path.join(host).join(ARCHIVE)).ok().unwrap().host.unwrap(), host);
            assert_eq!(archive::url_in(&Folder::read(path).unwrap().hosts[host]).unwrap(), "/mnt/b");
            assert_eq!(secret(host), first);
        }
        assert_eq!(secret("10.0.0.3"), None);
    }
}
