//! Parses a client driver's output and computes its figures.

use std::collections::HashSet;
use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

/// The number of acknowledged writes that shows a client works. One write is not enough: it may have been in flight at
/// the fault.
const STEADY: usize = 10;

/// Unix time in seconds: the one clock that every language can read.
pub fn now_s() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

/// The longest gap between two of these ascending times that reaches into a period, in whole milliseconds.
pub fn longest_gap_ms(times_s: &[f64], from_s: f64, to_s: f64) -> f64 {
    let first = times_s.partition_point(|at_s| *at_s <= from_s).saturating_sub(1);
    let pairs = times_s[first..].windows(2).take_while(|pair| pair[0] < to_s);
    (pairs.map(|pair| pair[1] - pair[0]).fold(0.0, f64::max) * 1e3).round()
}

/// The effects of one failover on one client.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Noticed {
    /// The longest time between two acknowledged writes; `None` if the client did not come back in time.
    pub outage_ms: Option<f64>,
    /// Errors that reached the application.
    pub errors: usize,
    /// Acknowledged writes that the new master does not have.
    pub lost: usize,
    /// Writes that the new master has more than once.
    pub doubled: usize,
}

/// A client driver's output so far.
#[derive(Debug)]
pub struct Account {
    /// The number and the time of each acknowledged write.
    acknowledged: Vec<(u64, f64)>,
    pub errors: usize,
}

impl Account {
    /// Parses a client driver's output. Skips what libraries print themselves, and an incomplete last line.
    pub fn read(output: &str) -> Account {
        let lines = output.rsplit_once('\n').unwrap_or_default().0.lines();
        let acknowledged = lines.clone().filter_map(|line| {
            let (number, at_s) = line.strip_prefix("ok ")?.split_once(' ')?;
            Some((number.parse().ok()?, at_s.parse().ok()?))
        });
        Account {
            acknowledged: acknowledged.collect(),
            errors: lines.filter(|line| line.starts_with("error ")).count(),
        }
    }

    /// Whether the client has written steadily since `moment_s`.
    pub fn works_after(&self, moment_s: f64) -> bool {
        self.acknowledged.iter().filter(|(_, at_s)| *at_s > moment_s).count() >= STEADY
    }

    /// The times of the acknowledged writes.
    pub fn times_s(&self) -> Vec<f64> {
        self.acknowledged.iter().map(|(_, at_s)| *at_s).collect()
    }

    /// Computes the client's figures, given the list that the new master holds.
    pub fn noticed(&self, fault_s: f64, stored: &[u64]) -> Noticed {
        let longest_ms = longest_gap_ms(&self.times_s(), fault_s, f64::INFINITY);
        let distinct: HashSet<_> = stored.iter().collect();
        Noticed {
            outage_ms: self.works_after(fault_s).then_some(longest_ms),
            errors: self.errors,
            lost: self.acknowledged.iter().filter(|(number, _)| !distinct.contains(number)).count(),
            doubled: stored.len() - distinct.len(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_answer_of_the_old_master_does_not_end_the_outage() {
        let mut output = "ok 1 1.0\nok 2 9.0\nok 3 9.5\nerror refused\n  at line 7\n".to_string();
        assert_eq!(Account::read(&output).noticed(9.2, &[]).outage_ms, None);
        output.extend((5..15).map(|number| format!("ok {number} 11.0\n")));
        let stored: Vec<u64> = [1, 2, 5].into_iter().chain(5..15).collect();
        let noticed = Account::read(&(output + "ok 15 1")).noticed(9.2, &stored);
        assert_eq!(noticed, Noticed { outage_ms: Some(1_500.0), errors: 1, lost: 1, doubled: 1 });
    }
}
