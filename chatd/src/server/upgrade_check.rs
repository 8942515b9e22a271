//! The part of `chatd --check-config` that names the defaults which an upgrade changes.
//!
//! The check cannot see which apps are in use. It therefore asks for a decision wherever the settings rely on a default
//! that was wider below feature level 7, and asks nothing of a new or finalized cluster.

use chatd_core::base::level::Level;

use super::{authentication, cluster};
use crate::peer::ClusterConfig;
use crate::settings::{self, Settings, Sources};

/// The feature level of the first release whose defaults keep the apps apart.
const SAFE_DEFAULTS: Level = Level(7);

/// The settings that an upgrade needs, one line each. The lower of the cluster's `level` and that of the data directory counts.
#[must_use]
pub fn problems(sources: &Sources, settings: &Settings, level: Option<u32>) -> Vec<String> {
    let stored = match ClusterConfig::stored_level(&settings.data) {
        // A node that was never finalized may have no file with its level.
        Ok(stored) => stored.or(cluster::is_used(&settings.data).then_some(Level::INITIAL)),
        Err(_) if level.is_some() => None,
        Err(error) => {
            let data = settings.data.display();
            return vec![format!(
                "the feature level of {data} cannot be read: {error}"
            )];
        }
    };
    let level = level.map(Level).into_iter().chain(stored).min();
    let Some(level) = level.filter(|it| *it < SAFE_DEFAULTS) else {
        return Vec::new();
    };
    let mut problems = needed_settings(settings, level);
    let push = &settings.push;
    let has_native_push =
        push.apns_key_file.is_some() || push.fcm_key_file.is_some() || !push.credentials.is_empty();
    if has_native_push && !settings::is_set(sources, "push.native_preview") {
        problems.push(
            "this upgrade needs `push.native_preview`, because APNs and FCM notifications no longer show the text of \
             a message: set it to false, or to true to go on showing it to Apple and Google"
                .to_owned(),
        );
    }
    problems.extend(settings::blank_overrides(sources).iter().map(|name| {
        format!(
            "the blank variable {name} no longer clears the value of the settings file: remove one of the two"
        )
    }));
    problems
}

/// The settings that data of this feature level needs, whether it is upgraded in place or restored from a backup.
pub(super) fn needed_settings(settings: &Settings, level: Level) -> Vec<String> {
    let mut problems = Vec::new();
    if level >= SAFE_DEFAULTS {
        return problems;
    }
    let has_outside_keys =
        matches!(authentication::keys(settings), Ok(Some((_, keys))) if !keys.are_own());
    if has_outside_keys && settings.auth.apps.is_empty() {
        let rule = if settings.auth.jwks_url.is_some() {
            r#""default=iss:ISSUER" for each issuer"#
        } else {
            r#""default=kid:KID" for each key of the file (if the operator has generated them, upgrade it instead)"#
        };
        problems.push(format!(
            "this upgrade needs `auth.apps`, because the keys of the JWKS no longer sign for every app: add {rule}, \
             with * in place of default for all apps; rules for default alone can go after the finalization"
        ));
    }
    let push = &settings.push;
    if (push.apns_key_file.is_some() || push.fcm_key_file.is_some()) && push.native_apps.is_empty()
    {
        problems.push(
            "this upgrade needs `push.native_apps`, because the APNs and FCM credentials no longer serve every \
             app: set it to default, or to the apps that share them"
                .to_owned(),
        );
    }
    problems
}
