//! The folder in which a member keeps its data, and what its unit needs if that is on a volume of its own. No I/O.

use super::files::Files;
use super::includes;

/// The units make a folder in here for each member.
const USUAL_PLACE: &str = "/var/lib/redoubt";

/// The absolute `dir` that a member's file names, itself or through the files that it includes.
pub fn named_in(own: &Files, name: &str) -> Option<String> {
    includes::settings(own, name).value("dir").filter(|folder| folder.starts_with('/'))
}

/// The data folder of the member that has this file.
pub fn of_member(own: &Files, name: &str) -> String {
    named_in(own, name).unwrap_or_else(|| format!("{USUAL_PLACE}/{}", name.trim_end_matches(".conf")))
}

/// The drop-in `/etc/systemd/system/UNIT.service.d/data-folder.conf`, or why no unit can use this folder.
pub fn drop_in(folder: &str) -> Result<String, &'static str> {
    let access = access_to(folder)?;
    Ok(format!(
        r#"# redoubtctl derives this file from the member's `dir`.
[Unit]
RequiresMountsFor="{folder}"
[Service]
Environment="DATA_FOLDER={folder}"
ExecStartPre=+/bin/sh -c 'test -e "$$0" || install -d -m 750 -o redoubt -g redoubt "$$0"' "{folder}"
{access}"#
    ))
}

/// The lines that let a unit write to a folder, or why none can.
pub fn access_to(folder: &str) -> Result<String, &'static str> {
    let is_in = |places: &[&str]| places.iter().any(|place| std::path::Path::new(folder).starts_with(place));
    if folder.contains(|it: char| it.is_control() || "\"'\\$%".contains(it)) || folder.contains("/..") {
        return Err("systemd gives quotes, backslashes, `$`, `%` and `..` a meaning of their own");
    }
    if is_in(&["/tmp", "/var/tmp", "/dev", "/root"]) {
        return Err("the services do not see that folder");
    }
    if is_in(&["/run", "/var/run", "/var/log/redoubt", "/etc/redoubt"]) {
        return Err("a reboot, a purge of the package or `deploy` would delete or copy them there");
    }
    let home = if is_in(&["/home"]) { "ProtectHome=read-only\n" } else { "" };
    Ok(format!("ReadWritePaths=\"-{folder}\"\n{home}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_dir_counts_also_in_an_included_file() {
        let own = [
            ("a.conf", "dir /first\r\ninclude /etc/redoubt/mo*\r\n"),
            ("more", "DIR \"/a b\"\n"),
            ("circle.conf", "include /etc/redoubt/circle.conf\n"),
        ];
        let own = Files::from(own.map(|(name, text)| (name.into(), text.into())));
        assert_eq!(of_member(&own, "a.conf"), "/a b");
        assert_eq!(of_member(&own, "circle.conf"), "/var/lib/redoubt/circle");
    }

    #[test]
    fn no_folder_adds_a_line_or_a_word_to_the_unit() {
        for folder in ["/a\nUser=root", "/a\" \"/etc", "/%h", "/tmp/data", "/run/data"] {
            assert!(drop_in(folder).is_err(), "{folder}");
        }
    }
}
