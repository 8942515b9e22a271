//! `chatd --auto-configure`: the settings of a standalone node that nobody has configured.
//!
//! The container image passes the flag by default. It therefore applies only to settings that name no
//! way to log in, with which a node would refuse to start.

use super::{Given, Settings, Sources};

/// The file in the data directory with the key that signs tokens.
pub(crate) const SIGNING_KEY: &str = "signing-key.pem";
/// The file in the data directory with the token of the admin port.
pub(crate) const ADMIN_TOKEN: &str = "admin-token";

/// Returns the sources with the missing settings added, or `None` if the flag does not apply to them.
#[must_use]
pub fn complete(sources: &Sources) -> Option<Sources> {
    let mut problems = Vec::new();
    let given = Given::read(sources, &mut problems);
    let settings = Settings::build(&given, &mut problems);
    // A new member must not generate keys of its own, but a node that grows into a cluster keeps them.
    let is_new_member =
        !settings.cluster.join.is_empty() && !settings.data.join(SIGNING_KEY).exists();
    if !problems.is_empty() || settings.has_login() || is_new_member {
        return None;
    }
    let in_data = |name: &str| settings.data.join(name).display().to_string();
    let mut added = vec![
        ("listen", "0.0.0.0:7443".to_owned()),
        ("api.listen", "0.0.0.0:7446".to_owned()),
        ("admin.token_file", in_data(ADMIN_TOKEN)),
    ];
    added.retain(|(key, _)| !given.0.contains_key(key));
    added.push(("api.signing_key_file", in_data(SIGNING_KEY)));
    if settings.tls.certificate.is_none() && settings.tls.key.is_none() {
        added.push(("tls.certificate", in_data("tls/cert.pem")));
        added.push(("tls.key", in_data("tls/key.pem")));
    }
    let mut completed = sources.clone();
    for (key, value) in added {
        let origin = "--auto-configure".to_owned();
        completed.flags.push((key.to_owned(), value, origin));
    }
    Some(completed)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::complete;
    use crate::settings::{Sources, load};

    fn with_variable(name: &str, value: &str) -> Sources {
        Sources {
            environment: vec![(name.to_owned(), value.to_owned())],
            ..Sources::default()
        }
    }

    #[test]
    fn a_configured_node_gets_no_further_setting() {
        for (name, value) in [
            ("CHATD_DEV", "true"),
            ("CHATD_AUTH_JWKS_FILE", "keys.json"),
            ("CHATD_AUTH_JWKS_URL", "https://example.com/keys.json"),
            ("CHATD_API_SIGNING_KEY_FILE", "key.pem"),
            ("CHATD_CLUSTER_JOIN", "chatd:7445"),
        ] {
            assert!(complete(&with_variable(name, value)).is_none(), "{name}");
        }
    }

    #[test]
    fn a_node_that_grows_into_a_cluster_keeps_its_settings() {
        let data = tempfile::tempdir().unwrap();
        std::fs::write(data.path().join(super::SIGNING_KEY), "").unwrap();
        let mut sources = with_variable("CHATD_DATA", data.path().to_str().unwrap());
        let standalone = complete(&sources).unwrap().flags;
        sources
            .environment
            .push(("CHATD_CLUSTER_JOIN".into(), "chatd:7445".into()));
        assert_eq!(complete(&sources).unwrap().flags, standalone);
    }

    #[test]
    fn given_settings_take_precedence() {
        let completed = |name, value| load(&complete(&with_variable(name, value)).unwrap());
        let settings = completed("CHATD_LISTEN", "127.0.0.1:7443").unwrap();
        assert_eq!(settings.listen[0].to_string(), "127.0.0.1:7443");
        let settings = completed("CHATD_DATA", "/volume").unwrap();
        assert_eq!(settings.tls.key.unwrap(), Path::new("/volume/tls/key.pem"));
        assert!(completed("CHATD_TLS_KEY", "without-a-certificate.pem").is_err());
    }
}
