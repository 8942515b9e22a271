//! Decides which backups have expired. It does no I/O.
//!
//! Automatic and requested backups are counted apart, so that frequent ones displace no nightly one. A new backup
//! applies the counts to its own class, and the age to all.

use std::collections::BTreeSet;

use chatd_core::schema::command::backup::Backups;

use crate::base::clock;
use crate::object_storage::backup_format::manifest;

const HOUR_MS: u64 = 3_600_000;
/// The lengths of the beginnings of an ID that name its hour and its day.
const HOUR_DIGITS: usize = "20260314T02".len();
const DAY_DIGITS: usize = "20260314".len();
/// How automatic backups thin out if no count is set.
const DEFAULT_HOURS: u32 = 24;
const DEFAULT_DAYS: u32 = 30;
/// The upper half of the random number in the ID of an automatic backup.
const AUTOMATIC_MARK: u32 = 0xaaaa;

/// Who has started a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    Automatic,
    Requested,
}

impl Class {
    /// The ID for a backup that starts now. It shows the class, so that expiry needs only a listing.
    pub(crate) fn new_id(self) -> String {
        let first_automatic = AUTOMATIC_MARK << 16;
        let random = match self {
            Self::Automatic => first_automatic | u32::from(rand::random::<u16>()),
            Self::Requested => rand::random_range(0..first_automatic),
        };
        manifest::new_id(clock::now().unix_ms, random)
    }

    /// The class that an ID suggests. An ID from 0.1.6 or older may have the mark by chance.
    pub(super) fn of_id(id: &str) -> Self {
        let random = id.split_once('-').map(|it| u32::from_str_radix(it.1, 16));
        match random {
            Some(Ok(random)) if random >> 16 == AUTOMATIC_MARK => Self::Automatic,
            _ => Self::Requested,
        }
    }

    /// The class of the backup with this ID and label.
    pub(super) fn of(id: &str, label: &str) -> Self {
        if label.starts_with(&chat_admin::BackupJob::automatic_label("")) {
            Self::of_id(id)
        } else {
            Self::Requested
        }
    }
}

/// What the policy needs to know of a backup.
pub(super) struct Dated {
    pub(super) id: String,
    pub(super) created_ms: u64,
    pub(super) class: Class,
}

/// Whether a backup of an ancestor may have writes that this cluster lacks, so that no newer one takes its place. The
/// cluster knows only where it left the history of its direct source.
pub(super) fn may_have_lost_writes(jobs: &Backups, cluster: u64, id: &str) -> bool {
    let of_source = jobs.provenance.as_ref().filter(|it| it.source == cluster);
    let is_included = of_source
        .and_then(|it| it.backup.as_deref())
        .is_some_and(|restored| {
            // IDs have whole seconds, so the order within one is unknown.
            id == restored || manifest::time_of_id(id) < manifest::time_of_id(restored)
        });
    cluster != jobs.cluster && !is_included
}

/// Which backups stay. A value of 0 turns its rule off.
#[derive(Clone, Copy, Default)]
pub(super) struct Policy {
    pub(super) keep_last: u32,
    pub(super) keep_hourly: u32,
    pub(super) keep_daily: u32,
    pub(super) max_age_s: u64,
    /// Whether the cluster takes automatic backups. Otherwise the requested ones displace those that are left.
    pub(super) has_schedule: bool,
}

impl Policy {
    /// Whether a backup can expire because others take its place.
    pub(super) const fn counts(self) -> bool {
        self.keep_last > 0 || self.keep_hourly > 0 || self.keep_daily > 0
    }

    /// Whether a backup has reached the age limit, or without one the age of the oldest backup of the default policy.
    pub(super) fn is_old(self, id: &str, now_ms: u64) -> bool {
        let limit_ms = match self.max_age_s {
            0 => u64::from(DEFAULT_DAYS) * 24 * HOUR_MS,
            seconds => seconds.saturating_mul(1_000),
        };
        manifest::time_of_id(id).is_some_and(|it| now_ms.saturating_sub(it) >= limit_ms)
    }

    /// The policy that a new backup of this class applies.
    pub(super) fn for_class(self, class: Class) -> Self {
        if class == Class::Requested || self.counts() {
            return self;
        }
        Self {
            keep_hourly: DEFAULT_HOURS,
            keep_daily: DEFAULT_DAYS,
            ..self
        }
    }

    /// The IDs that have expired, oldest first. `backups` is in that order too, and ends with the new backup, which
    /// always stays.
    pub(super) fn expired(self, backups: &[Dated]) -> Vec<String> {
        let Some(new) = backups.last() else {
            return Vec::new();
        };
        let thins = self.keep_hourly > 0 || self.keep_daily > 0;
        let mut newer = 0;
        let mut hours = BTreeSet::new();
        let mut days = BTreeSet::new();
        let mut expired = Vec::new();
        for backup in backups.iter().rev() {
            let age_ms = new.created_ms.saturating_sub(backup.created_ms);
            let (hour, day) = (backup.id.get(..HOUR_DIGITS), backup.id.get(..DAY_DIGITS));
            let is_recent = match self.keep_last {
                0 => !thins || age_ms < HOUR_MS,
                count => newer < count,
            };
            let is_hourly = hours.len() < self.keep_hourly as usize && !hours.contains(&hour);
            let is_daily = days.len() < self.keep_daily as usize && !days.contains(&day);
            if backup.class == new.class {
                newer += 1;
                hours.extend(is_hourly.then_some(hour));
                days.extend(is_daily.then_some(day));
            }
            let is_left_over = backup.class == Class::Automatic && !self.has_schedule;
            let is_displaced = (backup.class == new.class || is_left_over)
                && !(is_recent || is_hourly || is_daily);
            let is_too_old = self.max_age_s > 0 && age_ms > self.max_age_s.saturating_mul(1_000);
            if is_displaced || is_too_old {
                expired.push(backup.id.clone());
            }
        }
        expired.reverse();
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MINUTES: u64 = 24 * 60;

    /// Adds a backup at this minute, and removes those that it expires.
    fn add(backups: &mut Vec<Dated>, policy: Policy, class: Class, minute: u64) {
        let created_ms = minute * 60_000;
        backups.push(Dated {
            id: manifest::new_id(created_ms, class as u32),
            created_ms,
            class,
        });
        let expired = policy.for_class(class).expired(backups);
        backups.retain(|it| !expired.contains(&it.id));
    }

    /// What stays of 40 days with a requested backup each night and an automatic one every five minutes.
    fn mixed(policy: Policy) -> Vec<Dated> {
        let policy = Policy {
            has_schedule: true,
            ..policy
        };
        let mut backups = Vec::new();
        for minute in (0..40 * DAY_MINUTES).step_by(5) {
            if minute.is_multiple_of(DAY_MINUTES) {
                add(&mut backups, policy, Class::Requested, minute);
            }
            add(&mut backups, policy, Class::Automatic, minute);
        }
        backups
    }

    /// The numbers of automatic and of requested backups.
    fn counts(backups: &[Dated]) -> [usize; 2] {
        [Class::Automatic, Class::Requested]
            .map(|class| backups.iter().filter(|it| it.class == class).count())
    }

    /// The ages in minutes of what stays of a requested backup every five minutes, at 00:30 on the fourth day.
    fn kept(keep_last: u32, keep_hourly: u32, keep_daily: u32, max_age_s: u64) -> Vec<u64> {
        let policy = Policy {
            keep_last,
            keep_hourly,
            keep_daily,
            max_age_s,
            has_schedule: false,
        };
        let (mut backups, end) = (Vec::new(), 3 * DAY_MINUTES + 30);
        for minute in (0..=end).step_by(5) {
            add(&mut backups, policy, Class::Requested, minute);
        }
        let ages = backups.iter().map(|it| end - it.created_ms / 60_000);
        ages.rev().collect()
    }

    #[test]
    fn only_automatic_backups_thin_out_by_default_and_the_age_limits_all() {
        assert_eq!(counts(&mixed(Policy::default())), [12 + 23 + 29, 40]);
        let policy = Policy {
            max_age_s: 2 * 86_400 - 1,
            ..Policy::default()
        };
        assert_eq!(counts(&mixed(policy)), [12 + 23 + 1, 2]);
    }

    #[test]
    fn automatic_backups_displace_no_requested_one_and_go_once_the_schedule_is_off() {
        let policy = Policy {
            keep_last: 14,
            ..Policy::default()
        };
        let mut backups = mixed(policy);
        assert_eq!(counts(&backups), [14, 14]);
        for day in 40..54 {
            assert_eq!(counts(&backups), [14, 14]);
            add(&mut backups, policy, Class::Requested, day * DAY_MINUTES);
        }
        assert_eq!(counts(&backups), [0, 14]);
    }

    #[test]
    fn an_old_id_with_the_mark_is_requested() {
        for class in [Class::Automatic, Class::Requested] {
            let id = class.new_id();
            assert!(manifest::is_id(&id) && Class::of_id(&id) == class, "{id}");
            assert_eq!(Class::of(&id, "nightly"), Class::Requested);
        }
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
        let mut backups = Vec::new();
        for minute in [9, 0] {
            add(&mut backups, policy, Class::Requested, minute);
        }
        assert_eq!(backups.len(), 2, "a backup from the future stays");
    }

    #[test]
    fn old_backups_thin_out_to_hours_and_days_within_the_age_limit() {
        assert_eq!(kept(2, 4, 3, 0), [0, 5, 35, 95, 155, 35 + 24 * 60]);
        assert_eq!(kept(2, 4, 3, 7_200), [0, 5, 35, 95]);
        assert_eq!(kept(0, 0, 3, 0)[10..], [50, 55, 35 + 24 * 60]);
    }

    #[test]
    fn only_age_expires_the_backups_with_writes_that_a_restore_has_left_out() {
        let [before, restored, same_second] =
            ["04Z-00000009", "05Z-00000005", "05Z-00000001"].map(|it| format!("20260101T0000{it}"));
        let provenance = chatd_core::schema::command::backup::Provenance {
            source: 2,
            backup: Some(restored.clone()),
            ..Default::default()
        };
        let jobs = Backups {
            cluster: 3,
            ancestors: vec![1, 2],
            provenance: Some(provenance),
            ..Backups::default()
        };
        let lost = |cluster| {
            [&before, &restored, &same_second].map(|it| may_have_lost_writes(&jobs, cluster, it))
        };
        assert_eq!(
            [1, 2, 3].map(lost),
            [[true; 3], [false, false, true], [false; 3]]
        );

        let created_ms = manifest::time_of_id(&restored).unwrap();
        for (max_age_s, limit_ms) in [(0, 720 * HOUR_MS), (60, 60_000)] {
            let policy = Policy {
                max_age_s,
                ..Policy::default()
            };
            assert!(!policy.is_old(&restored, created_ms + limit_ms - 1));
            assert!(policy.is_old(&restored, created_ms + limit_ms));
        }
    }
}
