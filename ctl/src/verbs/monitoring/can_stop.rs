//! `can-stop`: whether the deployment would go on, with its data, if a host or a zone went away now.

use redoubt_admin::deployment::findings::{Finding, Gravity};
use redoubt_admin::deployment::loss::Losses;
use redoubt_admin::deployment::{Absence, Deployment, Member};
use redoubt_admin::options::{Target, no_url};
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Error, Result};

use crate::ctl::Ctl;

#[derive(Debug, clap::Args)]
#[command(allow_missing_positional = true)]
pub struct Arguments {
    #[command(flatten)]
    pub target: Target,
    /// A host, a zone, a site, or HOST:PORT for one member
    #[arg(value_name = "HOST", value_parser = no_url::<String>)]
    pub host: String,
}

pub fn run(ctl: &Ctl, args: &Arguments) -> Result {
    let (deployment, host) = (ctl.with_logins(ctl.survey()?)?, &args.host);
    let leaving = deployment.named(host).or_else(|error| {
        let sites = deployment.sites();
        let mut zones = deployment.zones();
        zones.extend(sites.iter().map(|(site, hosts)| (site.name(), hosts.clone())));
        let hosts = zones.remove(host.as_str()).ok_or_else(|| match zones.is_empty() {
            true => error,
            false => printable(&format!("{error} Its zones are {}.", joined(zones.keys(), ", "))).into(),
        })?;
        Ok::<_, Error>(deployment.members().filter(|member| hosts.contains(member.host.as_str())).collect())
    })?;
    ctl.out.record("members", leaving.iter().map(ToString::to_string).collect::<Vec<_>>());
    if let Some(why) = Judge::of(&deployment).verdict(&leaving) {
        let why = printable(&why);
        let is_serving_site = deployment.serving_site().name() == host;
        let standby = deployment.sites().into_keys().find(|site| is_serving_site && site.name() != host);
        let fix = standby.map(|site| format!(" Run `redoubtctl switch-site {site}` first."));
        return Err(Error::no(format_args!("{host} must not stop now. {why}{}", fix.unwrap_or_default())));
    }
    ctl.out.say(match ctl.covers_all {
        true => format!("This group can do without {host}."),
        false => format!("[OK] {host} may stop."),
    });
    if let Some(note) = ctl.left_out(&deployment) {
        ctl.out.say(note);
    }
    let masters = deployment.masters().map(|master| &master.member);
    let masters: Vec<_> = masters.filter(|master| master.answers() && master.is_among(&leaving)).collect();
    if !masters.is_empty() {
        let masters = joined(masters, ", ");
        ctl.out.say(format_args!(
            "*** That takes a failover from {masters}. `redoubtctl drain` makes it beforehand."
        ));
    }
    Ok(())
}

/// The reason why these members must not stop now, if there is one.
pub fn obstacle(deployment: &Deployment, leaving: &[&Member]) -> Option<String> {
    Judge::of(deployment).obstacle(leaving)
}

/// The facts that all verdicts on one survey share, so that a verdict for every host is quick.
pub struct Judge<'a> {
    deployment: &'a Deployment,
    pub losses: Losses<'a>,
    findings: Vec<Finding>,
    login_trouble: Option<Finding>,
}

impl<'a> Judge<'a> {
    pub fn of(deployment: &'a Deployment) -> Judge<'a> {
        Judge {
            deployment,
            losses: deployment.losses(),
            findings: deployment.findings(),
            login_trouble: deployment.login_trouble(),
        }
    }

    /// The answer of `can-stop`: the reason why these members must not stop now, if there is one.
    pub fn verdict(&self, leaving: &[&Member]) -> Option<String> {
        // A blocked set concerns all hosts, though its finding names only the member that has reported it.
        let blocked = self.findings.iter().find(|finding| finding.name == "set-blocked");
        self.obstacle(leaving)
            .or_else(|| obstacle_of_drains(self.deployment, leaving))
            .or(blocked.map(Finding::to_string))
    }

    fn obstacle(&self, leaving: &[&Member]) -> Option<String> {
        // A member that refuses the login may be a working master, and nothing is known of it.
        if let Some(Absence::Refused(why)) = leaving.iter().find_map(|member| member.absence.as_ref()) {
            return Some(format!("It could not be checked. {why}"));
        }
        let loss = self.losses.of_stop(|member| member.is_among(leaving));
        if !loss.is_harmless() {
            return Some(format!("That would {loss}."));
        }
        // The members that stay have to be in order, since the failover relies on them. Those that are down were counted above.
        let stays = |address: &String| leaving.iter().all(|member| member.to_string() != *address);
        let has_node =
            self.deployment.nodes.iter().any(|node| node.member.answers() && node.member.is_among(leaving));
        let trouble = self.findings.iter().find(|finding| {
            let concerns_the_rest = finding.members.is_empty() || finding.members.iter().any(stays);
            finding.gravity < Gravity::Risk && finding.name != "member-down" && concerns_the_rest
        });
        trouble.or(self.login_trouble.as_ref().filter(|_| has_node)).map(Finding::to_string)
    }
}

/// The reason why these members must not stop while other hosts are drained, which may be stopped at any moment.
pub fn obstacle_of_drains(deployment: &Deployment, leaving: &[&Member]) -> Option<String> {
    let is_drained = |host: &&str| {
        let mut nodes = deployment.nodes.iter().filter(|node| node.member.host == *host).peekable();
        nodes.peek().is_some() && nodes.all(|node| node.is_drained() && !node.member.is_among(leaving))
    };
    let drained: Vec<&str> = deployment.hosts().into_iter().filter(is_drained).collect();
    let first = drained.first()?;
    let loss = deployment
        .losses()
        .of_stop(|member| member.is_among(leaving) || drained.contains(&member.host.as_str()));
    (!loss.is_harmless()).then(|| format!(
        "Drained hosts count as stopped, and together with {} that would {loss}. Run `redoubtctl undrain {first}` first.",
        drained.join(", ")
    ))
}
