//! `cert`: new certificates in the folder of `init`. It contacts nobody; `deploy` brings them to the hosts.

use std::path::PathBuf;

use redoubt_admin::{Result, error};

use crate::ctl::Ctl;
use crate::folder::files::{self, APPLICATION, CA_CERTIFICATE, CA_KEY, CERTIFICATE, TRUSTED};
use crate::folder::{self, Folder, USUAL_FOLDER, certificates, new_authority};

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
        #[command(flatten)]
        names: Names,
    },
    /// Write each host's request for a certificate of your own authority
    Request {
        /// The folder that `init` has written
        #[arg(default_value = USUAL_FOLDER)]
        folder: PathBuf,
        #[command(flatten)]
        names: Names,
    },
    /// Once hosts and applications use the new authority, take the earlier ones out of all files
    DropOld {
        /// The folder that `init` has written
        #[arg(default_value = USUAL_FOLDER)]
        folder: PathBuf,
    },
}

#[derive(Debug, clap::Args)]
struct Names {
    /// A further DNS name or address for all certificates, which also keep the names that they have
    #[arg(long = "dns-name", value_name = "NAME", value_delimiter = ',', value_parser = certificates::name)]
    added: Vec<String>,
    /// A name or an address that no client uses any more, such as a former virtual IP
    #[arg(long = "drop-name", value_name = "NAME", value_delimiter = ',', value_parser = certificates::name)]
    dropped: Vec<String>,
}

pub fn run(ctl: &Ctl, args: &Arguments) -> Result {
    let (Action::Renew { folder: path, .. }
    | Action::Request { folder: path, .. }
    | Action::DropOld { folder: path }) = &args.action;
    let mut folder = Folder::read(path)?;
    let (deploy, application) = (folder.deploy_command(), folder.application_path());
    if !folder.blueprint.tls {
        return Err(error!(
            "The deployment of {} has no TLS. docs/security.md shows how to turn it on.",
            path.display()
        ));
    }
    folder.demand_declared()?;
    if let Action::Request { names, .. } = &args.action {
        return request(ctl, folder, names);
    }
    let is_new = matches!(args.action, Action::Renew { new_authority: true, .. });
    let authority = if is_new { new_authority()? } else { folder::read_authority(path)? };
    let (own, of_applications) = (authority.certificate(), format!("{APPLICATION}/{CA_CERTIFICATE}"));
    if !is_new {
        folder.demand_issuer(&authority)?;
    }
    let has_client_certificate = folder.blueprint.passwords.is_none();
    let next = if let Action::Renew { names: Names { added, dropped }, .. } = &args.action {
        let earlier = std::fs::read_to_string(application.join(CA_CERTIFICATE)).unwrap_or_default();
        folder.shared.extend(certificates::of_authority(&folder.blueprint, &authority)?);
        folder.shared.insert(of_applications, files::bundle([&earlier, &own]));
        // Applications go on with a certificate of the old authority until the hosts take the new one.
        if is_new && !has_client_certificate {
            folder.hosts.values_mut().for_each(|files| drop(files.remove(TRUSTED)));
        }
        folder.renew(&authority, added, dropped)?;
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
    } else {
        folder.hosts.values_mut().for_each(|files| drop(files.insert(TRUSTED.into(), own.clone())));
        folder.shared.insert(of_applications, own);
        format!("Run `{deploy}`. Then give the applications {}.", application.join(CA_CERTIFICATE).display())
    };
    ctl.out.record("folder", path.to_string_lossy());
    if ctl.stops_here() {
        return Ok(());
    }
    let paths = |host| [TRUSTED, CERTIFICATE, files::KEY].map(|name| format!("{host}/{name}"));
    let mut replaced = Vec::from_iter(folder.hosts.keys().flat_map(paths));
    if is_new {
        replaced.extend([CA_KEY, CA_CERTIFICATE].map(String::from));
    }
    folder.keep_copies(replaced)?;
    folder.raise_revision();
    folder.save()?;
    ctl.out.say(format_args!("[OK] The new files are in {}.", path.display()));
    ctl.out.say(next);
    if folder.groups.are_several() {
        ctl.out.say("That goes for the applications of each group.");
    }
    Ok(())
}

fn request(ctl: &Ctl, mut folder: Folder, Names { added, dropped }: &Names) -> Result {
    let lines = folder.request_certificates(&folder.blueprint.hosts.clone(), added, dropped)?;
    ctl.out.record("folder", folder.path.to_string_lossy());
    if !ctl.stops_here() {
        folder.save()?;
        lines.iter().for_each(|line| ctl.out.say(line));
    }
    Ok(())
}
