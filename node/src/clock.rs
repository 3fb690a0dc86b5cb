//! The driver's clocks: wall time for expiry, a monotonic one for timing.

use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

/// Unix time in ms.
pub fn unix_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_millis() as i64)
}

/// Unix time in µs.
pub fn unix_us() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_micros() as i64)
}

/// The cycle counter if the system says it is reliable, else the system's monotonic clock; with the length of 2^32
/// ticks in ns. Calibrated when first used.
static MONOTONIC: LazyLock<(quanta::Clock, u64)> = LazyLock::new(|| {
    let clock = quanta::Clock::new();
    let scale = clock.delta_as_nanos(0, 1 << 32);
    (clock, scale)
});

/// Monotonic time since a fixed instant in the past, in ns. Read once per command.
#[inline]
pub fn monotonic_ns() -> u64 {
    let (clock, scale) = &*MONOTONIC;
    ((u128::from(clock.raw()) * u128::from(*scale)) >> 32) as u64
}

/// Monotonic time since a fixed instant in the past, in ms.
pub fn monotonic_ms() -> u64 {
    monotonic_ns() / 1_000_000
}

/// Time since the machine was booted, in ms. Unlike the monotonic time it keeps running while the machine is suspended.
pub fn boot_ms() -> u64 {
    let time = nix::time::ClockId::CLOCK_BOOTTIME.now().expect("Linux has had this clock since 2.6.39");
    std::time::Duration::from(time).as_millis() as u64
}

/// Sleeps for at least `ns`. Returns the ns that it really took.
pub fn nap(ns: u64) -> u64 {
    let began = std::time::Instant::now();
    std::thread::sleep(std::time::Duration::from_nanos(ns));
    began.elapsed().as_nanos() as u64
}
