//! The help. `-h` shows a verb's own options and examples, and fits a screen. `--help` and the manual pages show everything.

use clap::{Arg, Command, CommandFactory};

use super::args::Cli;

const AFTER_HELP: &str = "\
ADDRESS is any member: HOST:PORT, redis://[USER[:PASSWORD]@]HOST[:PORT], or rediss://… for TLS. Without it, the members \
in REDOUBTCTL_ADDRESS or in the file are asked. Passwords come from the file, from --askpass, or from REDISCLI_AUTH and \
REDOUBTCTL_SENTINEL_AUTH.

Exit codes: 0 done, 1 failed, 2 wrong command line, 3 the answer is no (a finding, or a host that must not stop).

Examples:
  redoubtctl status 10.0.0.1:6379
  redoubtctl can-stop 10.0.0.1:6379 10.0.0.2

The manual: docs/redoubtctl.md in the sources, and in /usr[/local]/share/doc/redoubt on each host";

/// The verbs in the groups of the manual.
const GROUPS: [(&str, &str); 12] = [
    ("Hosts", "init deploy rebuild add remove"),
    ("Security", "cert"),
    ("Monitoring", "status can-stop history"),
    ("The console", "console"),
    ("Maintenance", "switchover drain undrain pause resume restart config user password"),
    ("A standby site", "switch-site"),
    ("Troubleshooting", "recover report"),
    ("Backups", "archive backup restore"),
    ("Choosing a mode", "record"),
    ("Migrating", "adopt move verify"),
    ("Cluster", "cluster"),
    ("Kubernetes", "kubernetes"),
];

/// The options of all verbs that `-h` shows.
const USUAL_OPTIONS: [&str; 4] = ["config", "yes", "dry_run", "json"];
/// The options of `init` that `-h` shows.
const USUAL_CHOICES: &str =
    "hosts witnesses join replaces change add_to mode out shards replicas memory archive cache vip";

/// The examples, without the program's name. Each begins with its verb, and with its subcommand if the verb has any.
const EXAMPLES: &str = "\
init --mode sentinel --vip 10.0.0.100/24 10.0.0.1 10.0.0.2 10.0.0.3
init --mode sentinel --witness small1 db1 db2
init --mode sentinel db1=north db2=south db3=west
init --mode cluster --shards 6 --replicas 1 --memory 64gb db1 db2 db3
init --change redoubt-hosts --vip 10.0.0.101/24
init --join redoubt-hosts --replaces 10.0.0.2 10.0.0.4
init --add-to redoubt-hosts --group cache --mode sentinel --cache --memory 2gb
deploy --packages target/debian
deploy --dry-run
deploy --ssh 'ssh -l admin' --remove 10.0.0.2
deploy --remove-group cache
adopt 10.0.0.1 10.0.0.2 10.0.0.3
rebuild 10.0.0.1 10.0.0.2 10.0.0.3
add 10.0.0.4
remove 10.0.0.2
cert renew
cert request --dns-name redis.example.com
cert drop-old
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
config get 'maxmemory*'
config set maxmemory-policy allkeys-lru
user list
user set app on '~app:*' +@read --password-file app.password
user copy app --from 10.0.0.1:6379
user diff
user delete app
password add application --deploy --config redoubt-hosts
password drop-old application --deploy --config redoubt-hosts
password renew --config redoubt-hosts
recover --dry-run
report --config redoubt-hosts
archive list
archive log FLUSHALL FLUSHDB
archive verify --since 2d
archive extract /backups --to 'yesterday 14:30'
archive prune --dry-run
archive create --archive archive.conf
archive run --archive archive.conf
backup /backups
restore /backups
restore --to 'yesterday 14:30' --match 'cart:*'
record 10.0.9.1:6379 shop.workload
record @old.conf shop.workload --for 10m
move 10.0.9.1:6379 10.0.0.1:6379
move 10.0.9.1:6379 10.0.0.1:6379 --cut-over
verify 10.0.9.1:6379 10.0.0.1:6379
cluster check 10.0.0.1:6379
cluster rebalance 10.0.0.1:6379 --cluster-use-empty-masters
cluster fix 10.0.0.1:6379
cluster create db1:6379 db2:6379 db3:6379 db1:6380 db2:6380 db3:6380 --cluster-replicas 1
cluster info 10.0.0.1:6379
cluster add-node 10.0.0.4:6379 10.0.0.1:6379
cluster del-node 10.0.0.1:6379 10.0.0.4:6379
cluster reshard 10.0.0.1:6379 --cluster-from all --cluster-slots 1000
cluster call 10.0.0.1:6379 DBSIZE
cluster set-timeout 10.0.0.1:6379 5000
cluster import 10.0.0.1:6379 --cluster-from 10.0.9.1:6379 --cluster-copy
cluster backup 10.0.0.1:6379 /backups/monday
cluster restore 10.0.0.1:6379 /backups/monday
cluster simulate 10 100";
/// The most examples of a verb whose subcommands show their own.
const EXAMPLES_OF_A_GROUP: usize = 3;

/// The command line with its short and its long help.
pub fn program() -> Command {
    let program = Cli::command().mut_args(|arg| shown_if(&USUAL_OPTIONS, arg));
    let choices = Vec::from_iter(USUAL_CHOICES.split(' '));
    program
        .mut_subcommand("init", |init| init.mut_args(|arg| shown_if(&choices, arg)))
        .mut_subcommands(|verb| with_examples("", verb))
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

/// Ends the help of a verb and of its subcommands with their examples. Notes are left to the long help. `before` has the words
/// before the verb, each followed by a space.
fn with_examples(before: &str, verb: Command) -> Command {
    let start = format!("{before}{verb} ");
    let most = if verb.has_subcommands() { EXAMPLES_OF_A_GROUP } else { usize::MAX };
    let verb = verb.mut_subcommands(|inner| with_examples(&start, inner));
    let own = EXAMPLES.lines().filter(|line| format!("{line} ").starts_with(&start)).take(most);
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
            check_help("", verb);
        }
    }

    fn check_help(before: &str, verb: &mut Command) {
        let (short, long) = (verb.render_help().to_string(), verb.render_long_help().to_string());
        assert!(short.lines().count() <= 50 && !short.contains("--tls-ciphers"), "{short}");
        assert!(short.contains(&format!("Examples:\n  redoubtctl {before}{verb}")), "{short}");
        assert!(long.contains("--tls-ciphers") && long.matches("Examples:").count() == 1, "{long}");
        assert!(verb.get_positionals().all(|arg| arg.get_help().is_some()), "{short}");
        let before = format!("{before}{verb} ");
        verb.get_subcommands_mut()
            .filter(|inner| inner.get_name() != "help")
            .for_each(|inner| check_help(&before, inner));
    }

    #[test]
    fn a_host_after_the_h_of_redis_cli_is_an_error_and_no_request_for_help() {
        let refusal = |line: &str| Cli::read(&words(&format!("ctl {line}"))).unwrap_err();
        for line in [
            "can-stop 10.0.0.1:6379 -h 10.0.0.2",
            "backup -h db1 -p 6379 /backups",
            "-h db1 status",
            "cluster check -h db1",
        ] {
            assert_eq!(refusal(line).exit_code(), 2, "{line}");
            assert!(refusal(line).to_string().contains("HOST:PORT"), "{line}");
        }
        for line in
            ["-h", "status -h", "status -h --json", "-h status", "archive -h log", "status --help db1"]
        {
            assert_eq!(refusal(line).exit_code(), 0, "{line}");
        }
    }
}
