//! The specs of SENTINEL and its subcommands.

use redoubt_wire::commands::spec::{
    Argument, ArgumentType, CommandSpec, Flags, Group, arg, block, command, flag, flags, integer, one_of,
    string,
};

const ADMIN: Flags = flags![ADMIN SENTINEL];
const MASTER: Argument = string("master-name");
const PRIMARY_NAME: Argument = string("primary-name");
const PARAMETER: Argument = string("parameter");
const VALUE: Argument = string("value");

/// Builds a subcommand's spec from its name, arity, first version, complexity and summary.
const fn sub(
    name: &'static str,
    arity: i16,
    since: &'static str,
    complexity: &'static str,
    summary: &'static str,
) -> CommandSpec {
    command(name, arity, Group::Sentinel, since, complexity, summary).of("sentinel").flags(ADMIN)
}

/// The spec of the `SENTINEL` command.
pub static SENTINEL: CommandSpec = command(
    "sentinel",
    -2,
    Group::Sentinel,
    "2.8.4",
    "Depends on the subcommand",
    "Groups the commands about what is watched.",
)
.flags(ADMIN)
.subcommands(&[
    &CKQUORUM,
    &CONFIG,
    &DEBUG,
    &EPOCHS,
    &FAILOVER,
    &FLUSHCONFIG,
    &GET_MASTER_ADDR_BY_NAME,
    &GET_PRIMARY_ADDR_BY_NAME,
    &HELP,
    &HISTORY,
    &INFO_CACHE,
    &INSYNC,
    &IS_MASTER_DOWN_BY_ADDR,
    &IS_PRIMARY_DOWN_BY_ADDR,
    &MASTER_STATE,
    &MASTERS,
    &MONITOR,
    &MYID,
    &PENDING_SCRIPTS,
    &PRIMARIES,
    &PRIMARY,
    &PRUNE,
    &REMOVE,
    &REPLICAS,
    &RESET,
    &SENTINELS,
    &SET,
    &SIMULATE_FAILURE,
    &SLAVES,
    &TRUST,
    &VOUCH,
]);

pub(super) static CKQUORUM: CommandSpec = sub(
    "ckquorum",
    3,
    "2.8.4",
    "O(N) in the other Sentinels",
    "Tells whether enough Sentinels are in reach for the quorum and for the majority.",
)
.args(&[MASTER]);

pub(super) static CONFIG: CommandSpec =
    sub("config", -4, "6.2.0", "O(N) in the parameters", "Sets or shows parameters of this Sentinel.").args(
        &[one_of(
            "action",
            &[block("set", &[PARAMETER, VALUE]).token("SET").multiple(), PARAMETER.token("GET").multiple()],
        )],
    );

pub(super) static DEBUG: CommandSpec = sub(
    "debug",
    -2,
    "7.0.0",
    "O(N) in the parameters",
    "Shows or sets the periods of this Sentinel, in milliseconds.",
)
.args(&[block("data", &[PARAMETER, VALUE]).optional().multiple()]);

/// SENTINEL EPOCHS, a Redoubt extension.
pub(super) static EPOCHS: CommandSpec = sub(
    "epochs",
    3,
    "7.2.0",
    "O(1)",
    "Tells another Sentinel the current epoch, and the config epoch of a master.",
)
.args(&[MASTER]);

pub(super) static FAILOVER: CommandSpec = sub(
    "failover",
    -3,
    "2.8.4",
    "O(N) in the replicas",
    "Replaces a master by one of its replicas although it is not down; coordinated, without losing a write.",
)
.args(&[
    MASTER,
    one_of("mode", &[flag("coordinated", "COORDINATED"), flag("accept-loss", "ACCEPT-LOSS")]).optional(),
    block("successor", &[string("ip"), integer("port")]).token("TO").optional(),
]);

pub(super) static FLUSHCONFIG: CommandSpec =
    sub("flushconfig", 2, "2.8.4", "O(N) in what is known", "Writes configuration and state to the file.");

pub(super) static GET_MASTER_ADDR_BY_NAME: CommandSpec =
    sub("get-master-addr-by-name", 3, "2.8.4", "O(1)", "Tells the address of a master.").args(&[MASTER]);

/// Valkey's name for GET-MASTER-ADDR-BY-NAME.
pub(super) static GET_PRIMARY_ADDR_BY_NAME: CommandSpec =
    sub("get-primary-addr-by-name", 3, "8.0.0", "O(1)", "Tells the address of a primary.")
        .args(&[PRIMARY_NAME]);

pub(super) static HELP: CommandSpec =
    sub("help", 2, "6.2.0", "O(1)", "Explains the subcommands of SENTINEL.")
        .flags(flags![LOADING STALE SENTINEL]);

pub(super) static INFO_CACHE: CommandSpec = sub(
    "info-cache",
    -3,
    "3.2.0",
    "O(N) in the nodes",
    "Shows the last INFO of masters and their replicas, each with its age.",
)
.args(&[string("nodename").multiple()]);

/// SENTINEL INSYNC, a Redoubt extension.
pub(super) static INSYNC: CommandSpec = sub(
    "insync",
    -3,
    "7.2.0",
    "O(N) in the nodes and Sentinels",
    "Shows the in-sync set of a master, and what keeps it from changing.",
)
.args(&[MASTER, block("request", &[string("verb"), string("report")]).optional()]);

pub(super) static IS_MASTER_DOWN_BY_ADDR: CommandSpec = sub(
    "is-master-down-by-addr",
    6,
    "2.8.4",
    "O(1)",
    "Tells whether this Sentinel sees a master down; a run id asks for its vote.",
)
.args(&[string("ip"), integer("port"), integer("current-epoch"), string("runid")]);

/// Valkey's name for IS-MASTER-DOWN-BY-ADDR.
pub(super) static IS_PRIMARY_DOWN_BY_ADDR: CommandSpec = sub(
    "is-primary-down-by-addr",
    6,
    "8.0.0",
    "O(1)",
    "Tells whether this Sentinel sees a primary down; a run id asks for its vote.",
)
.args(&[string("ip"), integer("port"), integer("current-epoch"), string("runid")]);

pub(super) static MASTER_STATE: CommandSpec =
    sub("master", 3, "2.8.4", "O(1)", "Shows state and settings of a master.").args(&[MASTER]);

pub(super) static MASTERS: CommandSpec =
    sub("masters", 2, "2.8.4", "O(N) in the masters", "Shows state and settings of all masters.");

pub(super) static MONITOR: CommandSpec = sub("monitor", 6, "2.8.4", "O(1)", "Starts to watch a master.")
    .args(&[string("name"), string("ip"), integer("port"), integer("quorum")]);

pub(super) static MYID: CommandSpec = sub("myid", 2, "6.2.0", "O(1)", "Tells the id of this Sentinel.");

pub(super) static PENDING_SCRIPTS: CommandSpec =
    sub("pending-scripts", 2, "2.8.4", "O(N) in the scripts", "Shows the scripts that run or wait.");

/// Valkey's name for MASTERS.
pub(super) static PRIMARIES: CommandSpec =
    sub("primaries", 2, "8.0.0", "O(N) in the primaries", "Shows state and settings of all primaries.");

/// Valkey's name for MASTER.
pub(super) static PRIMARY: CommandSpec =
    sub("primary", 3, "8.0.0", "O(1)", "Shows state and settings of a primary.").args(&[PRIMARY_NAME]);

pub(super) static PRUNE: CommandSpec =
    sub("prune", 3, "7.2.0", "O(N) in the Sentinels", "Forgets a master's other Sentinels that are down.")
        .args(&[MASTER]);

pub(super) static REMOVE: CommandSpec =
    sub("remove", 3, "2.8.4", "O(N) in its nodes", "Ceases to watch a master.").args(&[MASTER]);

pub(super) static REPLICAS: CommandSpec =
    sub("replicas", 3, "5.0.0", "O(N) in the replicas", "Shows the state of a master's replicas.")
        .args(&[MASTER]);

pub(super) static RESET: CommandSpec = sub(
    "reset",
    3,
    "2.8.4",
    "O(N) in the masters",
    "Forgets replicas and Sentinels of the masters whose name matches.",
)
.args(&[arg("pattern", ArgumentType::Pattern)]);

pub(super) static SENTINELS: CommandSpec = sub(
    "sentinels",
    3,
    "2.8.4",
    "O(N) in the Sentinels",
    "Shows the state of the other Sentinels of a master.",
)
.args(&[MASTER]);

pub(super) static SET: CommandSpec = sub("set", -5, "2.8.4", "O(1)", "Changes settings of a master.")
    .args(&[MASTER, block("data", &[string("option"), VALUE]).multiple()]);

pub(super) static SIMULATE_FAILURE: CommandSpec =
    sub("simulate-failure", -3, "3.2.0", "O(1)", "Ends this Sentinel at a chosen step of its next failover.")
        .args(&[one_of(
            "mode",
            &[
                flag("crash-after-election", "CRASH-AFTER-ELECTION"),
                flag("crash-after-promotion", "CRASH-AFTER-PROMOTION"),
                flag("help", "HELP"),
            ],
        )
        .optional()
        .multiple()]);

pub(super) static SLAVES: CommandSpec =
    sub("slaves", 3, "2.8.0", "O(N) in the replicas", "Shows the state of a master's replicas.")
        .args(&[MASTER])
        .deprecated("5.0.0", "`SENTINEL REPLICAS`");

/// SENTINEL HISTORY, a Redoubt extension.
pub(super) static HISTORY: CommandSpec = sub(
    "history",
    2,
    "7.2.0",
    "O(N) in the records",
    "Lists the failovers, restarts and stalls that this Sentinel remembers.",
);

/// SENTINEL TRUST, a Redoubt extension. A Sentinel sends its password only after this exchange.
pub(super) static TRUST: CommandSpec =
    sub("trust", -5, "7.2.0", "O(1)", "Lets two Sentinels prove to each other that they share a secret.")
        .flags(flags![ADMIN SENTINEL NO_AUTH])
        .args(&[one_of(
            "step",
            &[
                block(
                    "challenge",
                    &[flag("challenge", "CHALLENGE"), string("ip"), integer("port"), string("nonce")],
                ),
                block("proof", &[flag("proof", "PROOF"), string("id"), string("signature")]),
            ],
        )]);

/// SENTINEL VOUCH, a Redoubt extension.
pub(super) static VOUCH: CommandSpec = sub(
    "vouch",
    -5,
    "7.2.0",
    "O(1)",
    "Tells an agent of a virtual IP whether this Sentinel stands by an address as that of a master.",
)
.args(&[
    MASTER,
    string("ip"),
    integer("port"),
    one_of(
        "news",
        &[
            flag("release", "RELEASE"),
            block(
                "report",
                &[
                    string("state"),
                    string("interface"),
                    string("better-interface").optional(),
                    string("addresses").optional(),
                ],
            )
            .token("REPORT"),
        ],
    )
    .optional(),
]);
