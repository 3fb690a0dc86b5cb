//! How often a test with random outcomes is repeated: a few times as a rule, more often under `tests/run --long`.

/// The number in the environment variable `name`, else `long` if `REDOUBT_LONG` is set, else `usual`.
pub fn count(name: &str, usual: u64, long: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => {
            let count = text.parse().ok().filter(|count| *count > 0);
            count.unwrap_or_else(|| panic!("{name}={text}: give a number above 0"))
        }
        Err(_) if std::env::var_os("REDOUBT_LONG").is_some() => long,
        Err(_) => usual,
    }
}
