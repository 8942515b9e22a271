//! Decides which backups have expired. It does no I/O.

use std::collections::BTreeSet;

const HOUR_MS: u64 = 3_600_000;
/// The lengths of the beginnings of an ID that name its hour and its day.
const HOUR_DIGITS: usize = "20260314T02".len();
const DAY_DIGITS: usize = "20260314".len();

/// Which backups stay. A value of 0 turns its rule off.
#[derive(Clone, Copy, Default)]
pub(super) struct Policy {
    pub(super) keep_last: u32,
    pub(super) keep_hourly: u32,
    pub(super) keep_daily: u32,
    pub(super) max_age_s: u64,
}

impl Policy {
    /// Whether a backup can expire because others take its place.
    pub(super) const fn counts(self) -> bool {
        self.keep_last > 0 || self.keep_hourly > 0 || self.keep_daily > 0
    }

    /// The IDs that have expired, oldest first. `backups` has the IDs and the times in ms, oldest
    /// first, and ends with the new backup, which always stays.
    pub(super) fn expired(self, backups: &[(String, u64)]) -> Vec<String> {
        let now_ms = backups.last().map_or(0, |it| it.1);
        let thins = self.keep_hourly > 0 || self.keep_daily > 0;
        let mut hours = BTreeSet::new();
        let mut days = BTreeSet::new();
        let mut expired = Vec::new();
        for (newer, (id, created_ms)) in (0..).zip(backups.iter().rev()) {
            let age_ms = now_ms.saturating_sub(*created_ms);
            let is_recent = match self.keep_last {
                0 => !thins || age_ms < HOUR_MS,
                count => newer < count,
            };
            let is_hourly =
                hours.len() < self.keep_hourly as usize && hours.insert(id.get(..HOUR_DIGITS));
            let is_daily =
                days.len() < self.keep_daily as usize && days.insert(id.get(..DAY_DIGITS));
            let is_too_old = self.max_age_s > 0 && age_ms > self.max_age_s.saturating_mul(1_000);
            if is_too_old || !(is_recent || is_hourly || is_daily) {
                expired.push(id.clone());
            }
        }
        expired.reverse();
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object_storage::backup_format::manifest::new_id;

    /// The ages in minutes of what stays of a backup every five minutes, at 00:30 on the fourth day.
    fn kept(keep_last: u32, keep_hourly: u32, keep_daily: u32, max_age_s: u64) -> Vec<u64> {
        let policy = Policy {
            keep_last,
            keep_hourly,
            keep_daily,
            max_age_s,
        };
        let (mut backups, end) = (Vec::new(), 3 * 24 * 60 + 30);
        for minute in (0..=end).step_by(5) {
            backups.push((new_id(minute * 60_000, 0), minute * 60_000));
            let expired = policy.expired(&backups);
            backups.retain(|it| !expired.contains(&it.0));
        }
        backups.iter().rev().map(|it| end - it.1 / 60_000).collect()
    }

    #[test]
    fn a_backup_expires_by_either_limit_and_never_without_one() {
        assert_eq!(kept(0, 0, 0, 0).len(), 3 * 288 + 7);
        assert_eq!(kept(3, 0, 0, 600), [0, 5, 10]);
        assert_eq!(kept(2, 0, 0, 600), [0, 5]);
        assert_eq!(kept(3, 0, 0, 599), [0, 5]);
        let policy = Policy {
            max_age_s: 1,
            ..Policy::default()
        };
        assert!(
            policy
                .expired(&[("future".into(), 9_000), ("new".into(), 0)])
                .is_empty()
        );
    }

    #[test]
    fn old_backups_thin_out_to_hours_and_days_within_the_age_limit() {
        assert_eq!(kept(2, 4, 3, 0), [0, 5, 35, 95, 155, 35 + 24 * 60]);
        assert_eq!(kept(2, 4, 3, 7_200), [0, 5, 35, 95]);
        assert_eq!(kept(0, 0, 3, 0)[10..], [50, 55, 35 + 24 * 60]);
    }
}
