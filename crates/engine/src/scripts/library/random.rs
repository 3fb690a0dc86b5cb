//! `math.random` and `math.randomseed` over POSIX's `lrand48`, so that a seed gives the numbers that it gives in Redis.

use super::{Natives, Raise, Stack};
use crate::scripts::host::Host;

pub const NATIVES: Natives = &[("random", random), ("randomseed", seed)];

/// The generator's state, of which 48 bits count.
#[derive(Debug)]
pub struct Rand48(pub u64);

impl Rand48 {
    /// The next random number: at least 0, and less than 1.
    fn fraction(&mut self) -> f64 {
        const RANGE: u64 = i32::MAX as u64;
        self.0 = self.0.wrapping_mul(0x5_DEEC_E66D).wrapping_add(0xB) % (1 << 48);
        ((self.0 >> 17) % RANGE) as f64 / RANGE as f64
    }
}

fn random(lua: &mut Stack<'_>, host: &mut Host<'_>) -> Result<usize, Raise> {
    let fraction = host.fixtures.random.fraction();
    let lowest = match lua.args() {
        0 => return lua.return_number(fraction),
        1 => 1.0,
        2 => lua.need_number(1)?.trunc(),
        _ => return Err("wrong number of arguments".into()),
    };
    let choices = lua.need_number(lua.args())?.trunc() - lowest + 1.0;
    if choices < 1.0 {
        return Err(lua.bad_arg(lua.args(), "interval is empty"));
    }
    lua.return_number(lowest + (fraction * choices).floor())
}

fn seed(lua: &mut Stack<'_>, host: &mut Host<'_>) -> Result<usize, Raise> {
    host.fixtures.random = Rand48(u64::from(lua.need_number(1)? as i64 as u32) << 16 | 0x330E);
    Ok(0)
}
