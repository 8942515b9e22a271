//! A model of the backup destinations. An endpoint with `down` in its name does not answer.

use chat_admin::{Backup, BackupJob, BackupJobState, BackupReport, Backups, DestinationState};
use serde_json::Value;

use super::{Key, World, key, text, variable};

#[derive(Clone, Debug)]
pub(crate) struct Stored {
    pub(crate) backup: Backup,
    /// The key that has encrypted it, or null.
    pub(crate) key: Value,
}

impl World {
    /// The settings of a pod, or null.
    pub(crate) fn settings(&self, pod: &Key) -> Value {
        let name = &self.objects[pod]["metadata"]["annotations"]["chat.dev/config"];
        let map = self.objects.get(&key("configmaps", &pod.1, text(name)));
        map.map_or_default(|it| {
            serde_yaml::from_str(text(&it["data"]["chatd.yaml"])).expect("settings")
        })
    }

    /// The Secret that a pod mounts as this volume.
    pub(super) fn mounted(&self, pod: &Key, volume: &str) -> Option<(Key, &Value)> {
        let volumes = self.objects[pod]["spec"]["volumes"].as_array()?;
        let volume = volumes.iter().find(|it| it["name"] == volume)?;
        let secret = key("secrets", &pod.1, text(&volume["secret"]["secretName"]));
        let data = &self.objects.get(&secret)?["data"];
        Some((secret, data))
    }

    pub(crate) fn backup_key(&self, pod: &Key) -> Value {
        let secret = self.mounted(pod, "backup-encryption");
        secret.map_or_default(|(_, data)| data["keys"].clone())
    }

    pub(crate) fn list_backups(&self, pod: &Key) -> Result<Backups, String> {
        if let Some(listing) = &self.destination {
            return listing.clone();
        }
        let settings = &self.settings(pod)["backup"];
        if text(&settings["s3_endpoint"]).contains("down") {
            return Err("the store is unreachable".into());
        }
        let own_key = self.backup_key(pod);
        let read = |it: &Stored| Backup {
            error: (!it.key.is_null() && it.key != own_key).then(|| "it has another key".into()),
            ..it.backup.clone()
        };
        let destination = text(&settings["url"]).to_owned();
        let backups = self
            .buckets
            .get(&destination)
            .into_iter()
            .flatten()
            .map(read)
            .collect();
        Ok(Backups {
            destination,
            backups,
        })
    }

    /// The seconds between the backups that a pod starts by itself.
    pub(crate) fn backup_interval_s(&self, pod: &Key) -> u64 {
        let is_off = variable(&self.objects[pod], "CHATD_BACKUP_INTERVAL_S")["value"] == "0";
        let is_on = !is_off && self.settings(pod)["backup"]["url"].is_string();
        u64::from(is_on) * 300
    }

    pub(crate) fn backup_report(&self, pod: &Key) -> BackupReport {
        let mut report = self.backup_report.clone();
        report.status = self.backups.clone();
        if self.runs_previous_release {
            return report;
        }
        report.removed_disks = Some(self.removed_disks.clone());
        if self.settings(pod)["backup"]["url"].is_string() {
            let mut state = DestinationState::default();
            match self.list_backups(pod).map(|mut it| it.backups.pop()) {
                Ok(Some(newest)) => (state.newest, state.error) = (Some(newest.id), newest.error),
                Ok(None) => {}
                Err(cause) => state.error = Some(cause),
            }
            (report.destination, report.interval_s) = (Some(state), self.backup_interval_s(pod));
        }
        report
    }

    pub(crate) fn begin_backup(&mut self, label: &str) {
        let number = self.backups.job.as_ref().map_or(0, |it| it.number) + 1;
        self.backups.job = Some(BackupJob {
            number,
            backup: format!("b{number}"),
            label: label.to_owned(),
            state: BackupJobState::Running,
            started_ms: self.now.as_millisecond().unsigned_abs(),
            ..BackupJob::default()
        });
        self.backups.last_attempt = self.backups.job.clone();
    }
}
