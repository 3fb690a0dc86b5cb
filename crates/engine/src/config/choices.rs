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
    /// How much the log says; each level includes those below it in this list.
    LogLevel {
        /// Everything, for developers of the node itself.
        Debug = "debug",
        /// Detail that is rarely wanted but not overwhelming.
        Verbose = "verbose",
        /// Messages that an operator wants to see.
        Notice = "notice",
        /// Only messages about problems.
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
        /// `pid:role date level message`, as Redis writes them.
        Redis = "redis",
        /// One JSON object a line.
        Json = "json",
    }

    /// When the append-only file is forced to the disk.
    AppendFsync {
        /// Before the reply to a write leaves.
        Always = "always",
        /// About once a second.
        EverySec = "everysec",
        /// When the operating system decides to.
        No = "no",
    }

    /// How a replica loads a snapshot that its master sends.
    DisklessLoad {
        /// Into a file first, which is then loaded.
        Disabled = "disabled",
        /// Straight from the socket if the replica holds no keys, else through a file.
        OnEmptyDb = "on-empty-db",
        /// The old dataset serves until the new one has arrived straight from the socket.
        SwapDb = "swapdb",
    }

    /// Whether a full synchronisation uses a second connection where the other side can.
    RdbChannel {
        /// Like yes, unless this node as a master has no output buffer limit for its replicas.
        Auto = "auto",
        /// Use a second connection.
        Yes = "yes",
        /// Use a single connection.
        No = "no",
    }

    /// The reaction when a command of the master or of the append-only file fails.
    PropagationErrors {
        /// The failure is only logged.
        Ignore = "ignore",
        /// A read-only replica exits, and a node does not start from such a file.
        Panic = "panic",
        /// A read-only replica exits.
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
        /// All channels.
        AllChannels = "allchannels",
        /// No channels, until a rule grants some.
        ResetChannels = "resetchannels",
    }

    /// Which clients may use a dangerous facility.
    ProtectedAction {
        /// No client.
        No = "no",
        /// Every client.
        Yes = "yes",
        /// Connections from this host.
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
