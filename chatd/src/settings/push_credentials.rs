//! One entry of `push.credentials`: the APNs or FCM credentials of one app.

use std::{path::PathBuf, str::FromStr};

/// Credentials for APNs, FCM or both. The fields are like the `push` settings with the same names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PushCredentials {
    /// The app. It is empty for the credentials of all apps.
    pub(crate) app: String,
    /// The name that a device gives after its provider, or empty.
    pub(crate) name: String,
    pub(crate) apns_key_file: Option<PathBuf>,
    pub(crate) apns_key_id: Option<String>,
    pub(crate) apns_team_id: Option<String>,
    pub(crate) apns_topic: Option<String>,
    pub(crate) apns_url: Option<String>,
    pub(crate) fcm_key_file: Option<PathBuf>,
}

impl PushCredentials {
    /// Whether APNs has all of its fields or none.
    pub(super) fn is_apns_complete(&self) -> bool {
        let fields = [&self.apns_key_id, &self.apns_team_id, &self.apns_topic];
        fields
            .iter()
            .all(|it| it.is_some() == self.apns_key_file.is_some())
    }
}

impl FromStr for PushCredentials {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut it = Self::default();
        for field in text.split(';').filter(|it| !it.trim().is_empty()) {
            let (key, value) = field.split_once('=').ok_or(())?;
            let value = value.trim().to_owned();
            match key.trim() {
                _ if value.is_empty() => return Err(()),
                "app" => it.app = value,
                "name" => it.name = value,
                "apns_key_file" => it.apns_key_file = Some(value.into()),
                "apns_key_id" => it.apns_key_id = Some(value),
                "apns_team_id" => it.apns_team_id = Some(value),
                "apns_topic" => it.apns_topic = Some(value),
                "apns_url" => it.apns_url = Some(value),
                "fcm_key_file" => it.fcm_key_file = Some(value.into()),
                _ => return Err(()),
            }
        }
        let has_key = it.apns_key_file.is_some() || it.fcm_key_file.is_some();
        (has_key && !it.app.is_empty()).then_some(it).ok_or(())
    }
}
