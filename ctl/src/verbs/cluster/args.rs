//! The command line. Each flag has two spellings: redis-cli's (`--cluster-replicas`) and redis-trib.rb's (`--replicas`).

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand, value_parser};

use redoubt_admin::access::NO_ADDRESS;
use redoubt_admin::link::Address;
use redoubt_admin::options::no_url;
use redoubt_admin::{Admin, Error, Kind, Result};

/// The keys that one MIGRATE carries, unless the user says otherwise.
const PIPELINE: u32 = 10;
/// The default of `--cluster-threshold`.
const THRESHOLD_PERCENT: f64 = 2.0;

/// The end of the help text.
pub const AFTER_HELP: &str = "\
As in redis-cli, for its scripts. By hand, prefer the command of redoubtctl on the right:
  check, info         status
  add-node, del-node  add, remove
  set-timeout         config set
  import              move, which leaves the source's keys in place
  backup              backup, which adds a backup and replaces none
  restore             restore --merge; without that flag it deletes all keys first

HOST:PORT is any working node of the cluster. Every flag may be written without `cluster-`, as for redis-trib.rb.
The exit code is 0 if all is well, 1 if not, and 2 for a wrong command line.

Examples:
  redoubtctl cluster create 10.0.0.{1,2,3}:{7000,7001} --cluster-replicas 1
  redoubtctl cluster add-node 10.0.0.4:7000 10.0.0.1:7000
  redoubtctl cluster rebalance 10.0.0.1:7000 --cluster-use-empty-masters

The manual: docs/cluster.md in the sources, and in /usr[/local]/share/doc/redoubt on each host";

/// Gives each weight a flag of its own. A list of weights ends at the first word without `=`, which clap cannot know.
pub fn flag_each_weight(given: &[OsString]) -> Vec<OsString> {
    let is_weight_flag = |word: &OsString| word == "--cluster-weight" || word == "--weight";
    let mut words = Vec::new();
    for word in given {
        let text = word.to_string_lossy();
        if text.contains('=')
            && !text.starts_with('-')
            && words.iter().nth_back(1).is_some_and(is_weight_flag)
        {
            words.push("--weight".into());
        }
        words.push(word.clone());
    }
    words
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Make a cluster of empty nodes, with masters and replicas on different hosts
    Create(Create),
    /// Check that the nodes agree, every slot is served and the replicas are attached; name what the cluster cannot lose
    Check(Check),
    /// Show keys, slots and replicas of each master
    Info(Entry),
    /// Finish or undo moves that were interrupted, and give every slot one owner
    Fix(Fix),
    /// Add an empty node, as a master without slots or as a replica
    AddNode(AddNode),
    /// Remove a replica, or a master without slots, alive or not
    DelNode(DelNode),
    /// Move a number of slots to one master; asks for what the flags leave open
    Reshard(Reshard),
    /// Even out the slots among the masters
    Rebalance(Rebalance),
    /// Run a command on every node
    Call(Call),
    /// Set cluster-node-timeout on every node, and in its file
    SetTimeout(SetTimeout),
    /// Move the keys of a stand-alone server into the cluster, or copy them, with its functions
    Import(Import),
    /// Save all shards at one moment, with the slot table, into a directory
    Backup(Backup),
    /// Load a backup into a cluster of any shape
    Restore(Restore),
    /// Run clusters on virtual time: the traffic on the bus, and the time to agree on a failure
    #[command(hide = true)]
    Simulate(Simulate),
}

impl Verb {
    /// `add-node`, for a new replica of `master`, or else a new master.
    pub fn add_node(new: &Address, entry: &Address, master: Option<&Address>) -> Verb {
        let (new, entry, master) = (new.clone(), entry.clone(), master.map(Address::to_string));
        Verb::AddNode(AddNode { new, entry, replica: master.is_some(), master })
    }

    /// `create`.
    pub fn create(nodes: Vec<Address>, replicas: u16) -> Verb {
        Verb::Create(Create { nodes, replicas, ignores_zones: false })
    }

    /// `create`, for nodes on a host each whose shards are settled: the masters come first, then a replica of each, and so on.
    pub fn create_in_order(nodes: Vec<Address>, replicas: u16) -> Verb {
        Verb::Create(Create { nodes, replicas, ignores_zones: true })
    }

    /// `fix`.
    pub fn fix(entry: &Address) -> Verb {
        let check = Check { entry: Entry::at(entry), search_owners: false };
        let keys = Keys { pipeline: PIPELINE, replace: false };
        Verb::Fix(Fix { check, with_unreachable: false, undo: false, merge_strays: false, keys })
    }

    /// `del-node`.
    pub fn del_node(entry: &Address, id: &str) -> Verb {
        Verb::DelNode(DelNode { entry: entry.clone(), id: id.into() })
    }

    /// `rebalance --cluster-use-empty-masters`.
    pub fn share_slots(entry: &Address) -> Verb {
        Verb::Rebalance(Rebalance { use_empty: true, ..Rebalance::at(entry) })
    }

    /// Like [`Verb::share_slots`], after an exchange of replicas if a new shard would depend on one host.
    pub fn part_replicas_and_share_slots(entry: &Address) -> Verb {
        Verb::Rebalance(Rebalance { use_empty: true, parts_replicas_first: true, ..Rebalance::at(entry) })
    }

    /// `rebalance`, with the weight 0 for the masters that have these ids.
    pub fn vacate(entry: &Address, ids: Vec<String>) -> Verb {
        let weights = ids.into_iter().map(|id| (id, 0.0)).collect();
        Verb::Rebalance(Rebalance { weights, ..Rebalance::at(entry) })
    }

    /// `rebalance --cluster-spread-only`.
    pub fn spread(entry: &Address) -> Verb {
        Verb::Rebalance(Rebalance { spread_only: true, ..Rebalance::at(entry) })
    }
}

impl Rebalance {
    fn at(entry: &Address) -> Rebalance {
        Rebalance {
            entry: Entry::at(entry),
            weights: Vec::new(),
            use_empty: false,
            threshold: THRESHOLD_PERCENT,
            spread: false,
            spread_only: false,
            parts_replicas_first: false,
            moving: Moving { keys: Keys { pipeline: PIPELINE, replace: false }, key_by_key: false },
        }
    }
}

#[derive(Debug, Args)]
pub struct Entry {
    /// Any node of the cluster [default: one of those in redoubtctl's file]
    #[arg(value_name = "HOST:PORT")]
    node: Option<String>,
    /// Its port, if the first word is the host alone
    port: Option<u16>,
}

impl Entry {
    fn at(node: &Address) -> Entry {
        Entry { node: Some(node.to_string()), port: None }
    }

    /// The node that the user has named, or else the first of the file's nodes that answers.
    pub(super) fn address(&self, admin: &Admin) -> Result<Address> {
        let known = &admin.entry.addresses;
        match (&self.node, self.port) {
            (Some(node), None) => node.parse(),
            (Some(host), Some(port)) => format!("{host}:{port}").parse(),
            (None, _) => {
                let answering = known.iter().find(|address| admin.connect(address).is_ok());
                answering.or(known.first()).cloned().ok_or_else(|| Error::new(Kind::Usage, NO_ADDRESS))
            }
        }
    }
}

#[derive(Debug, Args)]
pub struct Keys {
    /// How many keys one MIGRATE carries
    #[arg(long = "cluster-pipeline", alias = "pipeline", value_name = "KEYS")]
    #[arg(default_value_t = PIPELINE, value_parser = value_parser!(u32).range(1..))]
    pub pipeline: u32,
    /// Overwrite keys that the receiving node holds with another value; for `import`, function libraries too
    #[arg(long = "cluster-replace", alias = "replace")]
    pub replace: bool,
}

#[derive(Debug, Args)]
pub struct Moving {
    #[command(flatten)]
    pub keys: Keys,
    /// Move with MIGRATE, even where both nodes can move slots atomically
    #[arg(long = "cluster-key-by-key", alias = "key-by-key")]
    pub key_by_key: bool,
}

#[derive(Debug, Args)]
pub struct Create {
    /// The nodes, at addresses where they reach each other
    #[arg(value_name = "HOST:PORT", required = true)]
    pub nodes: Vec<Address>,
    /// Replicas for each master
    #[arg(long = "cluster-replicas", visible_alias = "replicas", default_value_t = 0)]
    pub replicas: u16,
    /// Deal the nodes out by their hosts alone.
    #[arg(skip)]
    pub ignores_zones: bool,
}

#[derive(Debug, Args)]
pub struct Check {
    #[command(flatten)]
    pub entry: Entry,
    /// Look for keys on masters that do not own their slot
    #[arg(long = "cluster-search-multiple-owners", alias = "search-multiple-owners")]
    pub search_owners: bool,
}

#[derive(Debug, Args)]
pub struct Fix {
    #[command(flatten)]
    pub check: Check,
    /// Give the slots of masters that do not answer to others; their keys are lost
    #[arg(long = "cluster-fix-with-unreachable-masters", alias = "fix-with-unreachable-masters")]
    pub with_unreachable: bool,
    /// Take half-moved slots back to their sources; stop their clients first
    #[arg(long = "cluster-undo", alias = "undo")]
    pub undo: bool,
    /// Give a slot's owner the keys that other masters hold of it, also if they may be old; this can bring deleted keys back
    #[arg(long = "cluster-merge-stray-keys", alias = "merge-stray-keys")]
    pub merge_strays: bool,
    #[command(flatten)]
    pub keys: Keys,
}

#[derive(Debug, Args)]
pub struct AddNode {
    /// The new node
    #[arg(value_name = "NEW_HOST:PORT")]
    pub new: Address,
    /// Any node of the cluster, at an address where the new node reaches it
    #[arg(value_name = "HOST:PORT")]
    pub entry: Address,
    /// Make it a replica
    #[arg(long = "cluster-slave", visible_alias = "cluster-replica", aliases = ["slave", "replica"])]
    pub replica: bool,
    /// Its master; without this, one with the fewest replicas, on another host if possible
    #[arg(long = "cluster-master-id", aliases = ["master-id", "cluster-primary-id"])]
    #[arg(value_name = "ID", requires = "replica")]
    pub master: Option<String>,
}

#[derive(Debug, Args)]
pub struct DelNode {
    /// Any node of the cluster
    #[arg(value_name = "HOST:PORT")]
    pub entry: Address,
    /// The id of the node to remove
    pub id: String,
}

#[derive(Debug, Args)]
pub struct Reshard {
    #[command(flatten)]
    pub entry: Entry,
    /// The masters that give: ids with commas between them, or `all`
    #[arg(long = "cluster-from", alias = "from", value_name = "IDS", value_delimiter = ',')]
    pub from: Vec<String>,
    /// The master that receives
    #[arg(long = "cluster-to", alias = "to", value_name = "ID")]
    pub to: Option<String>,
    /// How many slots to move
    #[arg(long = "cluster-slots", alias = "slots", value_parser = value_parser!(u16).range(1..=16384))]
    pub slots: Option<u16>,
    #[command(flatten)]
    pub moving: Moving,
}

#[derive(Debug, Args)]
pub struct Rebalance {
    #[command(flatten)]
    pub entry: Entry,
    /// Shares of masters, one word each; the default is 1, and 0 empties a master
    #[arg(long = "cluster-weight", alias = "weight", value_name = "ID=WEIGHT", value_parser = weight)]
    pub weights: Vec<(String, f64)>,
    /// Give slots to masters that have none
    #[arg(long = "cluster-use-empty-masters", aliases = ["use-empty-masters", "cluster-use-empty-primaries"])]
    pub use_empty: bool,
    /// Move nothing while every master is this close to its share
    #[arg(long = "cluster-threshold", alias = "threshold", value_name = "PERCENT")]
    #[arg(default_value_t = THRESHOLD_PERCENT, value_parser = amount)]
    pub threshold: f64,
    /// Also spread masters and replicas over the hosts and zones, by failovers and by giving replicas other masters
    #[arg(long = "cluster-spread", visible_alias = "spread")]
    pub spread: bool,
    /// Only spread, and move no slot
    #[arg(long = "cluster-spread-only", alias = "spread-only")]
    #[arg(conflicts_with_all = ["weights", "use_empty", "threshold"])]
    pub spread_only: bool,
    /// Exchange replicas before slots move, if a shard would otherwise depend on one host.
    #[arg(skip)]
    pub parts_replicas_first: bool,
    #[command(flatten)]
    pub moving: Moving,
}

#[derive(Debug, Args)]
pub struct Call {
    /// Any node of the cluster
    #[arg(value_name = "HOST:PORT")]
    pub entry: Address,
    /// The command and its arguments; put `--` in front if one looks like a flag
    #[arg(required = true, allow_negative_numbers = true)]
    pub command: Vec<OsString>,
    /// Leave out the replicas
    #[arg(long = "cluster-only-masters", aliases = ["only-masters", "cluster-only-primaries"])]
    pub only_masters: bool,
    /// Leave out the masters
    #[arg(long = "cluster-only-replicas", alias = "only-replicas", conflicts_with = "only_masters")]
    pub only_replicas: bool,
}

#[derive(Debug, Args)]
pub struct SetTimeout {
    /// Any node of the cluster
    #[arg(value_name = "HOST:PORT")]
    pub entry: Address,
    /// The new timeout, at least 100
    pub milliseconds: u64,
}

#[derive(Debug, Args)]
pub struct Import {
    #[command(flatten)]
    pub entry: Entry,
    /// The stand-alone server
    #[arg(long = "cluster-from", alias = "from", value_name = "HOST:PORT")]
    pub from: Address,
    /// The user on that server
    #[arg(long = "cluster-from-user", alias = "from-user", value_name = "USER")]
    pub from_user: Option<String>,
    /// The password on that server
    #[arg(long = "cluster-from-pass", alias = "from-pass", value_name = "PASS")]
    pub from_pass: Option<String>,
    /// Ask for that password
    #[arg(long = "cluster-from-askpass", alias = "from-askpass")]
    pub from_askpass: bool,
    /// Connect to that server without TLS, although the cluster needs it
    #[arg(long = "cluster-from-plain", alias = "from-plain")]
    pub from_plain: bool,
    /// Leave the keys on that server too; without this they are deleted there
    #[arg(long = "cluster-copy", alias = "copy")]
    pub copy: bool,
    #[command(flatten)]
    pub keys: Keys,
}

#[derive(Debug, Args)]
pub struct Backup {
    /// Any node of the cluster
    #[arg(value_name = "HOST:PORT")]
    pub entry: Address,
    /// The folder for the files. It is created if it is missing, and an earlier backup in it moves to replaced-TIME
    #[arg(value_parser = no_url::<PathBuf>)]
    pub directory: PathBuf,
    /// The longest time for which writes wait until every master has begun its snapshot; with 0 each shard is of its own moment
    #[arg(long = "cluster-pause", alias = "pause", value_name = "MS", default_value_t = 5000)]
    pub pause_ms: u32,
}

#[derive(Debug, Args)]
pub struct Restore {
    /// Any node of the cluster
    #[arg(value_name = "HOST:PORT")]
    pub entry: Address,
    /// What `backup` or `redis-cli --cluster backup` wrote
    #[arg(value_parser = no_url::<PathBuf>)]
    pub directory: PathBuf,
    /// Overwrite keys and function libraries that exist; without this they stay as they are
    #[arg(long = "cluster-replace", alias = "replace")]
    pub replace: bool,
    /// Also restore keys of slots that a master was importing although their owner was not moving them
    #[arg(long = "cluster-merge-stray-keys", alias = "merge-stray-keys")]
    pub merge_strays: bool,
}

#[derive(Debug, Args)]
pub struct Simulate {
    /// The sizes to run; time and memory grow at least with the square of the size
    #[arg(default_values_t = [10, 100], value_parser = value_parser!(u16).range(6..=2000))]
    pub nodes: Vec<u16>,
    /// Their cluster-node-timeout
    #[arg(long = "cluster-node-timeout", alias = "node-timeout", value_name = "MS")]
    #[arg(default_value_t = 15_000, value_parser = value_parser!(u64).range(1000..=600_000))]
    pub node_timeout_ms: u64,
}

fn weight(word: &str) -> Result<(String, f64)> {
    let (id, weight) = word.split_once('=').ok_or("write it as ID=WEIGHT")?;
    Ok((id.to_owned(), amount(weight)?))
}

fn amount(word: &str) -> Result<f64> {
    let number = word.parse().ok().filter(|number| (0.0..=1e15).contains(number));
    number.ok_or_else(|| redoubt_admin::error!("'{word}' is not a number from 0 to 1e15"))
}
