//! The in-sync set: what nodes and Sentinels say about it, and a node's part in it as a state machine.
//!
//! The deployment answers like one server that forgets nothing, as long as one node of the in-sync set keeps its memory. The nodes
//! copy the data; the Sentinels remember who has everything. The idea is PacificA's (MSR-TR-2008-25).
//!
//! A *copy* is what a node holds in memory, under a random id. A master's *record*, which the Sentinels keep, names an epoch, the
//! master's copy, the copies in the set, the Sentinels that count, the settings, and *T*: half of down-after, at most a second.
//!
//! In a cluster each shard has a record. Three or five nodes keep it in the Sentinels' place, and its leader is the master
//! itself, or the member that wants to succeed it (`redoubt_cluster::insync`).
//!
//! # The rules
//!
//! 1. A node takes a new copy id before it drops or replaces its data, and at each start, unless its disk has all that it ever
//!    acknowledged. The disk *claims* that, and the node judges the claim after the load: a wrong checksum, a command that fails,
//!    or a file that ends too early refutes it. A node that starts as a new copy ends the claim before it writes any file.
//!    [`start`] decides all that.
//! 2. Only an elected Sentinel changes the record, once in its epoch. A vote carries the voter's record, and the voter then refuses
//!    records of older epochs.
//! 3. A leader needs a majority of the Sentinels that the newest record among its votes names. It starts from that record.
//! 4. It makes a copy of that set the master, with all or a part of the set. Or it gives the present master the set that this master
//!    wishes for, if the master was told this very record. [`plan`] makes the choice, in both modes. A copy outside
//!    of the set may be chosen only if it is an *heir*: the record's master has ended its term by a reboot, and the copy has
//!    more of that term's stream than every member in reach.
//! 5. A new master is asked first, by copy id, and acknowledges nobody once it has agreed. Next, a majority writes the record. Then
//!    the master is told. Until then it answers nothing about keys and feeds no replica.
//! 6. A reply about keys leaves when every copy that *counts* has acknowledged what the command saw: the copies of the set that the
//!    master was told last, and all that it has wished for since. A plain read has seen only the last changes of its own keys.
//! 7. A replica that joins counts at once. The master wishes for it when it has all that the stream held at that moment.
//! 8. The master wishes for a set without a replica that leaves something unacknowledged for T, whose link stays closed or whose
//!    copy is gone, that lags on a host which a voter finds silent, or for which it has a better spare. The replica counts
//!    until the master is told. A master that is shutting down keeps its last replica. No spare in the master's zone is better
//!    than the last working replica in another.
//! 9. A reply also needs a proof: every copy that counts has acknowledged something that entered the stream within the
//!    master's *lease* before the command ran, or later. A new master answers nothing until that lease has passed since the old one
//!    fed it last. The lease is 50 ms on a quick network, and at most 2 T. The wait is spared if the old master says itself that
//!    it no longer serves, and has outlasted the leases before its own.
//! 10. Nothing else makes a master. Nodes refuse a plain `REPLICAOF NO ONE`, and masters that know an older epoch than they do.
//!     A former master takes data only from a later epoch than its own.
//! 11. A node drops writes that its master lacks, without asking a person, only if no record since the last one in its data has
//!     given the promise up, or has trusted a rebooted host that another node might refute ([`Lossless`]).
//!     It takes a new copy id for that (rule 1).
//! 12. A master that stalls or is replaced fails the replies that wait, except for those that carry removed data. Such a reply
//!     leaves once a master *vouches* for it: that master's history has the write, and its set has acknowledged it, with
//!     `min-sync-replicas` replicas. The reply fails when a master vouches for other bytes in its place, or after 30 s ([`Fate`]).
//!     A master vouches for nothing in an epoch that a power cut could still take from its files.
//! 13. With `min-sync-zones 2`, a master refuses writes and vouches for none while all replicas of the set that it was told have
//!     named its own zone, or none. When that begins, it fails the replies that wait.
//! 14. A record may name a *serving* [`Site`]. A master at that site wishes for no replica elsewhere, and no node elsewhere is an heir
//!     or goes on after a power cut. A master at another site wishes for all replicas at its own and at the serving one. The seats
//!     move to the master's site, and only they judge the master and lead changes.
//!
//! 15. An *automatic* set (`target-sync-replicas auto`) begins by itself, once its master has a replica that may join and three
//!     voters that know such sets. Its master serves meanwhile. No fault ends it, only an [`Ending`]: an operator's act that could not
//!     keep the promise. When all its members have lost their copies and their nodes are back undamaged, the fullest copy goes on.
//!
//! [`round`] carries out rules 2, 3 and 5 for the leaders and voters of both modes.
//!
//! # Why no write is lost
//!
//! Let M acknowledge a write, and let N be told later that it is the master. Every record that names M has only copies that count at
//! M (rules 4, 6, 7). What M was told is on a majority's disks, so N's leader started from that record or a newer one (2, 3, 5).
//! So N counted at M and acknowledged the write. N has dropped nothing since, or its id would have changed (1).
//!
//! An heir did not count at M. But M acknowledges nothing more, since it has restarted after it was told its appointment
//! (5, 10). The heir's data are of M's term and end behind M's, so they contain all of M's, and with them the write.
//!
//! So no master up to N has told a client of a write that N lacks, if each master since its epoch came from the set before. That is
//! rule 11. N may have been replaced without knowing it, by a master that has the write and tells of it. The members whose
//! acknowledgements that master needs know the later epoch, and refuse N (10). So they keep the write like any other. A node outside
//! of their set may drop it for N, and is then no reserve if they all lose their memory.
//!
//! A write that a master vouches for is as safe as one that this master has acknowledged itself. It ran before that master
//! served anything later, so its reply fits the one history however late it is sent. That is rule 12.
//!
//! Under rule 13, and unless the loss is only bounded, a write's reply leaves only when each replica of the told set has
//! acknowledged it (6). Each acknowledgement names the replica's zone, so one of them is in another zone than M's. That replica is
//! in the record, and may take over (4).
//!
//! The proof trusts N's disk if N has restarted. Four things support it:
//!
//! - **Damage is a loss of memory.** A node that finds its files damaged is a new copy, so no record names it. It *heals*: it keeps
//!   the files until a master serves, and then copies that master and joins by rule 7. A voter that finds its record damaged has
//!   lost its seat, and counts towards no majority (3).
//! - **A master that is alone in its set syncs before it replies**, if its directives say so. It therefore keeps its copy through
//!   a power cut, and the crash of one host never takes the last member of a set.
//! - **A member that is ahead of a restarted master takes over.** The argument does not need this. It covers a disk that has lost
//!   its last writes together with every sign of them, provided that a healthy member is heard in time ([`plan`]).
//! - **Members that have rebooted are not taken at their word.** A disk loses such writes in a power cut. So if all members in
//!   reach have rebooted, the leader waits for the other nodes, and prefers an heir. If a node stays away, or is ahead and cannot
//!   take over, the new record does not count as free of loss. That node then keeps what it has for a person (11).
//!
//! # Two sites
//!
//! Rule 14 only says which of the records that rules 2 to 8 allow are made, so the argument above holds for it unchanged. A switch of
//! sites is a series of such records, and may stop after any of them:
//!
//! ```text
//! serving  master  set      seats
//! north    n1      n1,n2    north         the standby nodes s1 and s2 follow, and count for nothing
//! south    n1      n1,n2    north         an operator has named the other site
//! south    n1      all      north         s1 and s2 have joined (rule 7)
//! south    s1      all      north         n1 has handed over (rule 5)
//! south    s1      s1,s2    north         (rule 8)
//! south    s1      s1,s2    both, south   two records, by joint consensus
//! ```
//!
//! So the two sites never acknowledge writes side by side. That takes a person: `ACCEPT-LOSS` at a site without a majority of the seats.
//! Its record names the new master's site as the serving one, and leaps so far ahead that the other site's records count as older.
//! It cannot stop that site before the line returns. The leap also ends what rule 11 knows, so those nodes keep their extra writes.
//!
//! # Automatic sets
//!
//! Rule 15 only says when the first and the last record are made, so the argument holds between them. Four things are new:
//!
//! - **The first record protects the writes before it too.** Its only member is the master that has acknowledged them, and a replica
//!   joins with all of them (7). Every Sentinel, or every node of the shard, has voted for it, so no usual election follows.
//! - **The last record may have no votes.** A node that an operator commands, as with `CLUSTER FAILOVER TAKEOVER`, takes terms that
//!   are off in an epoch that leaps ahead. Nothing is promised from then on, so the leap only has to make all nodes agree on the end.
//!   Sentinels end a set without a majority only for SENTINEL FAILOVER. One that merely stops could be cut off with a former master.
//! - **A master that has lost its folder serves**, since it cannot know of the set. What it acknowledges before a voter reaches it is not
//!   promised. It is a new copy and knows no epoch, so no member follows it (10), and the writes before are safe.
//! - **Sentinels that have all lost their files** ask the nodes. A master keeps its last set on its disk, and the copies that it has wished
//!   for. Its successor is one of them, or was chosen when they were in reach (4). So when all are back, and none knows of a later
//!   record, the fullest copy goes on.
//!
//! # When the promise is given up
//!
//! In three cases the next record has one copy, which need not be of the set before. The promise begins anew with that record,
//! for the commands that run from then on.
//!
//! - A person orders `ACCEPT-LOSS`. The fullest copy in reach goes on ([`Holding`]).
//! - A person restores a backup on the record's master.
//! - With `recover-after-power-cut`, every member has lost its copy, and each one's node is back with the sound file of that copy.
//!   The leader still has a majority, so it knows the newest set. Each of those files holds a beginning of what its member had, and
//!   the fullest copy goes on. So a write is lost only if no member had synced it, and then nobody could have saved it by
//!   waiting for a member. An automatic set also goes on from snapshots or from nothing, where Redis would, for the same reason.
//!
//! # One failover
//!
//! ```text
//! record of epoch 6: master a, set a,b           a dies; a Sentinel wins epoch 7
//! leader → b   SLAVEOF INSYNC "7 b ask b"        b leaves its master, and waits
//! leader → Sentinels: the record of epoch 7      a majority has it on disk
//! leader → b   SLAVEOF INSYNC "7 b tell b …"     b serves, alone
//! c follows b and catches up                     b's INFO: insync_wanted:b,c; b wakes the Sentinels
//! a Sentinel wins epoch 8, writes, tells         b,c
//! ```

mod ending;
mod followers;
mod holding;
pub mod lead;
mod lease;
mod lossless;
mod master_state;
mod member;
mod mistakes;
mod order;
pub mod plan;
pub mod record;
mod refusal;
pub mod replace;
pub mod round;
mod sickness;
mod silent_host;
mod site;
pub mod start;
mod status;
#[cfg(test)]
mod tests;
mod timeline;
mod words;

pub use ending::Ending;
pub use holding::Holding;
pub use lossless::Lossless;
pub use member::{Claim, Disk, Facts, Fate, LONGEST_DOUBT_MS, Link, Member, Output, Summary};
pub use mistakes::Mistake;
pub use order::{Order, Step};
pub use refusal::Refusal;
pub use sickness::Sickness;
pub use silent_host::SilentHost;
pub use site::Site;
pub use status::{State, Status, Wish};
pub use words::{Beat, CopyId, Receipt, Set, Settings, Terms, Zone};

/// Milliseconds of a monotonic clock that goes on while the machine is suspended.
pub type Ms = u64;

/// A master publishes this message on the Sentinels' hello channel to make them read its [`Status`].
pub const WAKE: &str = "insync";
/// The upper bound for T, the timeout for a replica's acknowledgement.
pub const LONGEST_ACK_TIMEOUT_MS: Ms = 1000;
/// The maximum number of replicas in an in-sync set.
pub const MOST_REPLICAS: u32 = 15;
/// The number of voters that an automatic set needs to begin, and that any set in a cluster does.
pub const FEWEST_VOTERS: usize = 3;
/// The times after which a member counts as down if its host refuses connections or is silent, unless a directive says otherwise.
pub const DOWN_ON_REFUSED_MS: Ms = 50;
pub const DOWN_ON_SILENT_HOST_MS: Ms = 300;
/// The default of `replica-priority`.
pub const USUAL_PRIORITY: u32 = 100;
/// The highest allowed value of `max-unacknowledged-ms`.
pub const LONGEST_UNACKNOWLEDGED_MS: u32 = 60_000;
