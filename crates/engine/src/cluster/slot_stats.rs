//! The cost of clients' commands, by slot, for CLUSTER SLOT-STATS. Nothing is counted without
//! `cluster-slot-stats-enabled`.

use redoubt_wire::slots::SLOT_COUNT;

/// The costs of all slots. It takes no memory until something is counted.
#[derive(Debug, Default)]
pub struct SlotStats(Vec<Costs>);

/// The costs of one slot.
#[derive(Clone, Copy, Debug, Default)]
pub struct Costs {
    /// Time spent in commands, in ns.
    pub cpu_ns: u64,
    /// Bytes of requests, as RESP encodes them.
    pub bytes_in: u64,
    /// Bytes of replies.
    pub bytes_out: u64,
}

impl SlotStats {
    /// The costs of `slot`.
    pub fn of(&self, slot: u16) -> Costs {
        self.0.get(usize::from(slot)).copied().unwrap_or_default()
    }

    /// Resets the costs of all slots for which `keep` is false.
    pub fn keep_only(&mut self, keep: impl Fn(u16) -> bool) {
        for (_, costs) in (0..).zip(&mut self.0).filter(|(slot, _)| !keep(*slot)) {
            *costs = Costs::default();
        }
    }

    pub(super) fn count(&mut self, slot: u16, args: &[&[u8]], reply_bytes: usize, ns: u64) {
        // A RESP header is a type marker, the digits, and CRLF.
        let head = |len: usize| u64::from(len.checked_ilog10().unwrap_or(0)) + 4;
        self.0.resize(SLOT_COUNT.into(), Costs::default());
        let costs = &mut self.0[usize::from(slot)];
        costs.cpu_ns += ns;
        costs.bytes_in +=
            head(args.len()) + args.iter().map(|arg| head(arg.len()) + arg.len() as u64 + 2).sum::<u64>();
        costs.bytes_out += reply_bytes as u64;
    }
}
