//! The directives that decide in which encoding values are stored.

use redoubt_values::{HashLimits, SortedSetLimits};

use crate::parts::Settings;

impl Settings {
    /// The configured limits of hash encodings, with the hash seed.
    pub fn hash_limits(&self) -> HashLimits {
        HashLimits {
            max_listpack_entries: self.config.hash_max_listpack_entries as usize,
            max_listpack_value: self.config.hash_max_listpack_value as usize,
            hash_seed: self.member_seed,
        }
    }

    /// The configured limits of sorted set encodings, with the hash seed.
    pub fn sorted_set_limits(&self) -> SortedSetLimits {
        SortedSetLimits {
            max_listpack_entries: self.config.zset_max_listpack_entries as usize,
            max_listpack_value: self.config.zset_max_listpack_value as usize,
            hash_seed: self.member_seed,
        }
    }
}
