//! `cert`: new certificates in the folder of `init`. It contacts nobody; `deploy` brings them to the hosts.

use std::path::PathBuf;

use redoubt_admin::{Result, error};

use crate::ctl::Ctl;
use crate::folder::files::{self, APPLICATION, CA_CERTIFICATE, CA_KEY, CERTIFICATE, TRUSTED};
use crate::folder::{self, Folder, USUAL_FOLDER, new_authority};

#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Give all hosts in the folder new certificates and keys
    Renew {
        /// The folder that `init` has written
        #[arg(default_value = USUAL_FOLDER)]
        folder: PathBuf,
        /// Make a new authority too, if the old one expires, or its key is lost or stolen
        #[arg(long)]
        new_authority: bool,
    },
    /// Once hosts and applications use the new authority, take the earlier ones out of all files
    DropOld {
        /// The folder that `init` has written
        #[arg(default_value = USUAL_FOLDER)]
        folder: PathBuf,
    },
}

pub fn run(ctl: &Ctl, args: &Arguments) -> Result {
    let (Action::Renew { folder: path, .. } | Action::DropOld { folder: path }) = &args.action;
    let mut folder = Folder::read(path)?;
    let (deploy, application) = (folder.deploy_command(), path.join(APPLICATION));
    if !folder.blueprint.tls {
        return Err(error!(
            "The deployment of {} has no TLS. docs/security.md shows how to turn it on.",
            path.display()
        ));
    }
    if !folder.hosts.values().all(files::are_declared) {
        return Err(error!("{} is from release 0.2, or lacks files. Run `{deploy}` first.", path.display()));
    }
    let is_new = matches!(args.action, Action::Renew { new_authority: true, .. });
    let authority = if is_new { new_authority()? } else { folder::read_authority(path)? };
    let (own, of_applications) = (authority.certificate(), format!("{APPLICATION}/{CA_CERTIFICATE}"));
    let name = files::in_certificate(&own, |it| it.subject().to_string());
    let uses_own = |files: &files::Files| {
        let issuer =
            files.get(CERTIFICATE).and_then(|text| files::in_certificate(text, |it| it.issuer().to_string()));
        issuer.is_none() || issuer == name
    };
    if let Some((host, _)) = folder.hosts.iter().find(|(_, files)| !is_new && !uses_own(files)) {
        return Err(error!(
            "{host} uses another authority than the folder's. Put its new certificate into its tls/ yourself, or run `cert renew --new-authority`."
        ));
    }
    let has_client_certificate = folder.blueprint.passwords.is_none();
    let next = if matches!(args.action, Action::DropOld { .. }) {
        folder.hosts.values_mut().for_each(|files| drop(files.insert(TRUSTED.into(), own.clone())));
        folder.shared.insert(of_applications, own);
        format!("Run `{deploy}`. Then give the applications {}.", application.join(CA_CERTIFICATE).display())
    } else {
        let earlier = std::fs::read_to_string(path.join(&of_applications)).unwrap_or_default();
        folder.shared.extend(files::of_authority(&folder.blueprint, &authority)?);
        folder.shared.insert(of_applications, files::bundle([&earlier, &own]));
        for host in &folder.blueprint.hosts {
            let files = folder.hosts.entry(host.name.clone()).or_default();
            // Applications go on with a certificate of the old authority until the hosts take the new one.
            let kept = files.get(TRUSTED).filter(|_| !is_new || has_client_certificate);
            let trusted = files::bundle(kept.into_iter().chain([&own]));
            files.extend(files::certificates(&folder.blueprint, host, &authority)?);
            files.insert(TRUSTED.into(), trusted);
        }
        let steps = [
            is_new.then(|| {
                let file = application.join(CA_CERTIFICATE);
                format!("First give the applications {}, which has both authorities.", file.display())
            }),
            Some(format!("Run `{deploy}`.")),
            has_client_certificate
                .then(|| "Then give the applications their new application.crt and application.key.".into()),
            is_new.then(|| "At last `redoubtctl cert drop-old` ends the trust in the old authority.".into()),
        ];
        Vec::from_iter(steps.into_iter().flatten()).join(" ")
    };
    ctl.out.record("folder", path.to_string_lossy());
    if ctl.stops_here() {
        return Ok(());
    }
    let paths = |host| [TRUSTED, CERTIFICATE, "tls/host.key"].map(|name| format!("{host}/{name}"));
    let mut replaced = Vec::from_iter(folder.hosts.keys().flat_map(paths));
    if is_new {
        replaced.extend([CA_KEY, CA_CERTIFICATE].map(String::from));
    }
    folder.keep_copies(replaced)?;
    folder.raise_revision();
    folder.save()?;
    ctl.out.say(format_args!("[OK] The new files are in {}.", path.display()));
    ctl.out.say(next);
    Ok(())
}
