//! The help. `-h` shows a verb's own options and examples, and fits a screen. `--help` and the manual pages show everything.

use clap::{Arg, Command, CommandFactory};

use super::args::Cli;

const AFTER_HELP: &str = "\
ADDRESS is any member: HOST:PORT, redis://[USER[:PASSWORD]@]HOST[:PORT], or rediss://… for TLS. Without it, the members
in REDOUBTCTL_ADDRESS or in the file are asked. Passwords come from the file, from --askpass, or from REDISCLI_AUTH and
REDOUBTCTL_SENTINEL_AUTH.

Exit codes: 0 done, 1 failed, 2 wrong command line, 3 the answer is no (a finding, or a host that must not stop).

Examples:
  redoubtctl status 10.0.0.1:6379
  redoubtctl can-stop 10.0.0.1:6379 10.0.0.2

The manual: /usr[/local]/share/doc/redoubt/docs/redoubtctl.md";

/// The verbs in the groups of the manual.
const GROUPS: [(&str, &str); 11] = [
    ("Hosts", "init deploy rebuild add remove"),
    ("Security", "cert"),
    ("Monitoring", "status can-stop history"),
    ("The console", "console"),
    ("Maintenance", "switchover drain undrain pause resume restart config user password"),
    ("A standby site", "switch-site"),
    ("Troubleshooting", "recover report"),
    ("Backups", "archive backup restore"),
    ("Migrating", "move verify"),
    ("Cluster", "cluster"),
    ("Kubernetes", "kubernetes"),
];

/// The options of all verbs that `-h` shows.
const USUAL_OPTIONS: [&str; 4] = ["config", "yes", "dry_run", "json"];
/// The options of `init` that `-h` shows.
const USUAL_CHOICES: &str =
    "hosts witnesses join replaces change mode out shards replicas memory archive cache vip";

/// The examples, without the program's name. Each begins with its verb.
const EXAMPLES: &str = "\
init --mode sentinel --vip 10.0.0.100/24 10.0.0.1 10.0.0.2 10.0.0.3
init --mode sentinel --witness small1 db1 db2
init --mode sentinel db1=north db2=south db3=west
init --mode cluster --shards 6 --replicas 1 --memory 64gb db1 db2 db3
init --change redoubt-hosts --vip 10.0.0.101/24
init --join redoubt-hosts --replaces 10.0.0.2 10.0.0.4
deploy --packages target/debian
deploy --dry-run
deploy --ssh 'ssh -l admin' --remove 10.0.0.2
rebuild 10.0.0.1 10.0.0.2 10.0.0.3
add 10.0.0.4
remove 10.0.0.2
cert renew
status --config redoubt-hosts
status 10.0.0.1:6379
can-stop 10.0.0.2
history --since 02:50 --until 03:30
console --config redoubt-hosts
switchover --to 10.0.0.2
switch-site south
drain 10.0.0.2
undrain 10.0.0.2
pause --for 30m
resume
restart --command 'ssh {host} sudo systemctl restart {unit}'
config diff
config set maxmemory-policy allkeys-lru
user copy app --from 10.0.0.1:6379
password add application --deploy
recover --dry-run
report --config redoubt-hosts
archive log FLUSHALL FLUSHDB
backup /backups
restore /backups
restore --to 'yesterday 14:30' --match 'cart:*'
move 10.0.9.1:6379 10.0.0.1:6379
move 10.0.9.1:6379 10.0.0.1:6379 --cut-over
verify 10.0.9.1:6379 10.0.0.1:6379
cluster check 10.0.0.1:6379";

/// The command line with its short and its long help.
pub fn program() -> Command {
    let program = Cli::command().mut_args(|arg| shown_if(&USUAL_OPTIONS, arg));
    let choices = Vec::from_iter(USUAL_CHOICES.split(' '));
    program
        .mut_subcommand("init", |init| init.mut_args(|arg| shown_if(&choices, arg)))
        .mut_subcommands(with_examples)
        .after_help("`redoubtctl COMMAND -h` shows a command's options, and --help shows all.")
        .after_long_help(AFTER_HELP)
}

fn shown_if(usual: &[&str], arg: Arg) -> Arg {
    let is_rare = !usual.contains(&arg.get_id().as_str());
    match arg.get_long_help().or(arg.get_help()).cloned() {
        // The manual pages have only the long help of such an option.
        Some(text) if is_rare => arg.hide_short_help(true).long_help(text),
        _ => arg,
    }
}

/// Ends a verb's help with its examples. Its notes are left to the long help.
fn with_examples(verb: Command) -> Command {
    let own = EXAMPLES.lines().filter(|line| line.split(' ').next() == Some(verb.get_name()));
    let lines = String::from_iter(own.map(|line| format!("\n  redoubtctl {line}")));
    if lines.is_empty() {
        return verb;
    }
    let examples = format!("Examples:{lines}");
    let long = match verb.get_after_long_help().or(verb.get_after_help()).map(ToString::to_string) {
        Some(notes) if notes.contains("Examples:") => notes,
        Some(notes) => format!("{notes}\n\n{examples}"),
        None => examples.clone(),
    };
    verb.after_help(examples).after_long_help(long)
}

/// The command line with a help that lists the verbs under headings, which clap cannot do by itself.
pub fn with_groups() -> Command {
    let (program, mut list) = (program(), "Commands:\n".to_owned());
    for (heading, verbs) in GROUPS {
        let verbs = verbs.split(' ').filter_map(|name| program.find_subcommand(name)).zip(0..);
        let verbs = verbs.map(|(verb, at)| verb.clone().display_order(at));
        let group = Command::new("").subcommands(verbs).disable_help_subcommand(true).max_term_width(120);
        list += &format!("\n{heading}:\n{}", group.help_template("{subcommands}").render_help());
    }
    program
        .mut_subcommands(|verb| verb.hide(true))
        .override_usage("redoubtctl [OPTIONS] <COMMAND>")
        .before_help(list.trim_end().to_owned())
        .help_template("{about}\n\n{usage-heading} {usage}\n\n{before-help}{all-args}{after-help}")
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;

    /// The words of a line, some of which may be in single quotes.
    fn words(line: &str) -> Vec<OsString> {
        let parts = line.split('\'').enumerate();
        parts
            .flat_map(|(at, part)| if at % 2 == 1 { vec![part] } else { part.split_whitespace().collect() })
            .map(OsString::from)
            .collect()
    }

    #[test]
    fn the_help_lists_every_verb_in_its_group_of_the_manual() {
        let help = Cli::read(&["ctl".into(), "--help".into()]).unwrap_err().to_string();
        for (heading, verbs) in GROUPS {
            let row = format!("| `{}` | [{heading}]", verbs.replace(' ', "`, `"));
            assert!(include_str!("../../../docs/redoubtctl.md").contains(&row), "{row}");
            assert!(help.contains(&format!("\n{heading}:\n")), "{help}");
        }
        for verb in Cli::command().get_subcommands() {
            assert_eq!(help.matches(&format!("\n  {verb}  ")).count(), 1, "{verb}: {help}");
        }
    }

    #[test]
    fn every_example_is_a_valid_command_line() {
        for line in EXAMPLES.lines() {
            Cli::read(&words(&format!("ctl {line}"))).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    #[test]
    fn the_short_help_of_each_verb_fits_a_screen_and_the_long_one_has_the_rest() {
        let mut program = program().term_width(120);
        program.build();
        for verb in
            program.get_subcommands_mut().filter(|verb| !["help", "kubernetes"].contains(&verb.get_name()))
        {
            let (short, long) = (verb.render_help().to_string(), verb.render_long_help().to_string());
            assert!(short.lines().count() <= 50 && !short.contains("--tls-ciphers"), "{short}");
            assert!(short.contains(&format!("Examples:\n  redoubtctl {verb}")), "{short}");
            assert!(long.contains("--tls-ciphers") && long.matches("Examples:").count() == 1, "{long}");
        }
    }
}
