//! Enums for the directives that take one of a list of words: one line per word, in the order in which Redis lists them
//! in its errors.

use redoubt_cluster::Endpoints;
use redoubt_wire::service::Supervision;

use super::codec::Choice;

macro_rules! choices {
    ($($(#[doc = $doc:literal])+ $name:ident { $($(#[doc = $vdoc:literal])+ $variant:ident = $word:literal),+ $(,)? })+) => { $(
        $(#[doc = $doc])+
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name { $($(#[doc = $vdoc])+ $variant),+ }

        impl Choice for $name {
            const WORDS: &'static [(&'static str, Self)] = &[$(($word, $name::$variant)),+];
        }
    )+ };
}

choices! {
    /// The verbosity of the log; each level includes those below it in this list.
    LogLevel {
        /// Logs everything, for developers of the node itself.
        Debug = "debug",
        /// Logs detail that is rarely wanted but not overwhelming.
        Verbose = "verbose",
        /// Logs the messages that an operator wants to see.
        Notice = "notice",
        /// Logs only messages about problems.
        Warning = "warning",
        /// No log output at all.
        Nothing = "nothing",
    }

    /// Whether a client on the TLS port needs a certificate.
    TlsAuthClients {
        /// A client is not asked for a certificate.
        No = "no",
        /// A client needs a certificate.
        Yes = "yes",
        /// A client needs no certificate, but one that it shows has to be valid.
        Optional = "optional",
    }

    /// The part of a client's certificate that names its user.
    TlsClientUser {
        /// The subject's common name.
        CommonName = "CN",
        /// A URI among the subject's alternative names.
        Uri = "URI",
        /// Certificates name no user.
        Off = "off",
    }

    /// The form of log lines.
    LogFormat {
        /// Log lines are `pid:role date level message`, as Redis writes them.
        Redis = "redis",
        /// Each log line is one JSON object.
        Json = "json",
    }

    /// The policy for syncing the append-only file to disk.
    AppendFsync {
        /// The file is synced before the reply to a write is sent.
        Always = "always",
        /// The file is synced about once a second.
        EverySec = "everysec",
        /// The operating system decides when the file is synced.
        No = "no",
    }

    /// How a replica loads a snapshot that its master sends.
    DisklessLoad {
        /// The snapshot is written to a file first, which is then loaded.
        Disabled = "disabled",
        /// The snapshot is loaded straight from the socket if the replica holds no keys, else through a file.
        OnEmptyDb = "on-empty-db",
        /// The snapshot is loaded straight from the socket, and the old dataset is served until it is complete.
        SwapDb = "swapdb",
    }

    /// Whether a full synchronisation uses a second connection where the other side can.
    RdbChannel {
        /// Use a second connection, unless this node as a master has no output buffer limit for its replicas.
        Auto = "auto",
        /// Use a second connection for the snapshot.
        Yes = "yes",
        /// Send the snapshot and the stream on a single connection.
        No = "no",
    }

    /// The reaction when a command of the master or of the append-only file fails.
    PropagationErrors {
        /// The failure of a replayed command is only logged.
        Ignore = "ignore",
        /// If a replayed command fails, a read-only replica exits, and a node does not start from the append-only file.
        Panic = "panic",
        /// If a replayed command fails, a read-only replica exits.
        PanicOnReplicas = "panic-on-replicas",
    }

    /// The eviction policy, which applies when `maxmemory` is reached.
    MaxmemoryPolicy {
        /// Evict the least recently used key among those with an expiry.
        VolatileLru = "volatile-lru",
        /// Evict the least frequently used key among those with an expiry.
        VolatileLfu = "volatile-lfu",
        /// Evict a random key among those with an expiry.
        VolatileRandom = "volatile-random",
        /// Evict the key whose expiry is nearest.
        VolatileTtl = "volatile-ttl",
        /// Evict the least recently used key.
        AllkeysLru = "allkeys-lru",
        /// Evict the least frequently used key.
        AllkeysLfu = "allkeys-lfu",
        /// Evict a random key.
        AllkeysRandom = "allkeys-random",
        /// Evict nothing; commands that need memory are refused.
        NoEviction = "noeviction",
    }

    /// Which channels a new user may use.
    AclPubsubDefault {
        /// A new user may use all channels.
        AllChannels = "allchannels",
        /// A new user may use no channels, until a rule grants some.
        ResetChannels = "resetchannels",
    }

    /// Whether a replica answers reads while it has no link to its master.
    StaleData {
        /// A replica answers if it has a whole copy, however old.
        Auto = "auto",
        /// A replica answers from whatever it has.
        Yes = "yes",
        /// A replica answers MASTERDOWN.
        No = "no",
    }

    /// Whether a restarted master waits to be confirmed.
    RejoinGuard {
        /// The master waits if a redoubt-sentinel has watched it, unless it is a cache.
        Auto = "auto",
        /// The master waits if it had replicas.
        Yes = "yes",
        /// The master serves at once.
        No = "no",
    }

    /// Which clients may use a dangerous facility.
    ProtectedAction {
        /// No client may perform the protected action.
        No = "no",
        /// Every client may perform the protected action.
        Yes = "yes",
        /// Only connections from this host may perform the protected action.
        Local = "local",
    }
}

impl Choice for Supervision {
    const WORDS: &'static [(&'static str, Self)] = Supervision::WORDS;
}

impl Choice for Endpoints {
    const WORDS: &'static [(&'static str, Self)] =
        &[("ip", Endpoints::Ip), ("hostname", Endpoints::Hostname), ("unknown-endpoint", Endpoints::Unknown)];
}
