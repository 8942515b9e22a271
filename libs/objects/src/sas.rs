//! Signs Azure's download URLs with a shared access signature (SAS) that starts in the past.
//!
//! The library's signatures and user delegation keys start at the current time, so a server whose clock is
//! behind refuses them at first.

use std::{
    ops::Range,
    time::{Duration, SystemTime},
};

use aws_lc_rs::hmac;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use chat_net::http::Request;
use object_store::{
    CredentialProvider as _,
    azure::{AzureAuthorizer, MicrosoftAzure},
    path::Path,
};
use url::Url;

use crate::{
    credentials::Keys,
    error::{Failure, element},
    expiring::Expiring,
    transport::Transport,
};

/// The difference between clocks for which Microsoft advises to allow.
const CLOCK_SKEW: Duration = Duration::from_mins(15);
/// The version decides which fields the signed text has.
const VERSION: &str = "2023-11-03";
/// Azure allows seven days, by its own clock.
const KEY_LIFETIME: Duration = Duration::from_hours(7 * 24 - 1);
/// A key signs only at the start of its life, because a URL ends with its key.
const KEY_USE: Duration = Duration::from_hours(2);
/// The query parameters that name a user delegation key with their XML elements, in the order of signing.
const KEY_FIELDS: [(&str, &str); 6] = [
    ("skoid", "SignedOid"),
    ("sktid", "SignedTid"),
    ("skt", "SignedStart"),
    ("ske", "SignedExpiry"),
    ("sks", "SignedService"),
    ("skv", "SignedVersion"),
];

/// The signer of one container.
pub(crate) struct SasSigner {
    pub(crate) endpoint: String,
    pub(crate) account: String,
    pub(crate) container: String,
    /// It is `None` with workload identity, which signs with the delegation key.
    pub(crate) account_key: Option<Keys<Vec<u8>>>,
    pub(crate) delegation_key: Expiring<DelegationKey>,
}

/// The key with which an identity signs.
pub(crate) struct DelegationKey {
    secret: Vec<u8>,
    fields: Vec<(&'static str, String)>,
    expiry: SystemTime,
}

fn timestamp(time: SystemTime) -> String {
    humantime::format_rfc3339_seconds(time).to_string()
}

impl SasSigner {
    pub(crate) async fn download_url(
        &self,
        client: &MicrosoftAzure,
        transport: &Transport,
        blob: &Path,
        lifetime: Duration,
    ) -> Result<Url, Failure> {
        // An account with an expiration policy can refuse a signature without a start.
        let until = |expiry| SystemTime::now() - CLOCK_SKEW..expiry;
        let expiry = SystemTime::now() + lifetime;
        if let Some(key) = &self.account_key {
            return self.sign(blob, until(expiry), &key.get_credential().await?, &[]);
        }
        let key = self
            .delegation_key
            .get(self.fetch_key(client, transport))
            .await?;
        self.sign(
            blob,
            until(expiry.min(key.expiry)),
            &key.secret,
            &key.fields,
        )
    }

    fn sign(
        &self,
        blob: &Path,
        valid: Range<SystemTime>,
        secret: &[u8],
        key_fields: &[(&str, String)],
    ) -> Result<Url, Failure> {
        let start = timestamp(valid.start);
        let expiry = timestamp(valid.end);
        let resource = format!("/blob/{}/{}/{blob}", self.account, self.container);
        let mut lines = vec!["r", &start, &expiry, &resource];
        if key_fields.is_empty() {
            // There is no stored access policy.
            lines.push("");
        } else {
            lines.extend(key_fields.iter().map(|(_, value)| value.as_str()));
            // There are no further user ids, and no correlation id.
            lines.extend([""; 3]);
        }
        // Any address and protocol may read the blob.
        lines.extend(["", "", VERSION, "b"]);
        // There is no snapshot or encryption scope, and none of five response headers is overridden.
        lines.extend([""; 7]);
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
        let signature = BASE64_STANDARD.encode(hmac::sign(&key, lines.join("\n").as_bytes()));

        let mut url = Url::parse(&format!("{}/{}", self.endpoint, self.container))?;
        url.path_segments_mut()
            .expect("an HTTP URL has a path")
            .extend(blob.parts());
        url.query_pairs_mut()
            .extend_pairs([("sv", VERSION), ("sp", "r"), ("sr", "b")])
            .extend_pairs(key_fields)
            .extend_pairs([("st", start), ("se", expiry), ("sig", signature)]);
        Ok(url)
    }

    async fn fetch_key(
        &self,
        client: &MicrosoftAzure,
        transport: &Transport,
    ) -> Result<(DelegationKey, Duration), Failure> {
        let now = SystemTime::now();
        let expiry = now + KEY_LIFETIME;
        let body = format!(
            r#"<?xml version="1.0" encoding="utf-8"?><KeyInfo><Start>{}</Start><Expiry>{}</Expiry></KeyInfo>"#,
            timestamp(now - CLOCK_SKEW),
            timestamp(expiry)
        );
        let url = format!("{}/?restype=service&comp=userdelegationkey", self.endpoint);
        let mut request = Request::post(url).body(body.into())?;
        let credential = client.credentials().get_credential().await?;
        AzureAuthorizer::new(&credential, &self.account).try_authorize(&mut request)?;
        let xml = transport.text(request).await?;
        let field = |name| {
            element(&xml, name).ok_or_else(|| format!("the user delegation key lacks {name}"))
        };
        let mut fields = Vec::new();
        for (parameter, name) in KEY_FIELDS {
            fields.push((parameter, field(name)?.to_owned()));
        }
        let secret = BASE64_STANDARD.decode(field("Value")?)?;
        Ok((
            DelegationKey {
                secret,
                fields,
                expiry,
            },
            KEY_USE,
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use object_store::{
        azure::MicrosoftAzureBuilder,
        signer::{Method, Signer as _},
    };

    use super::*;
    use crate::mock::serve_once;

    const KEY: &str = "<UserDelegationKey><SignedOid>o</SignedOid><SignedTid>t</SignedTid>\
        <SignedStart>2020-01-01T00:00:00Z</SignedStart><SignedExpiry>2100-01-01T00:00:00Z</SignedExpiry>\
        <SignedService>b</SignedService><SignedVersion>v</SignedVersion><Value>a2V5</Value></UserDelegationKey>";

    fn query(url: &Url) -> BTreeMap<String, String> {
        url.query_pairs().into_owned().collect()
    }

    #[tokio::test]
    async fn a_url_starts_in_the_past_and_is_otherwise_signed_as_by_the_library() {
        let time = |text: &str| humantime::parse_rfc3339(text).unwrap();
        let transport = Transport::new(None).unwrap();
        let blob = Path::from("files/a");
        let lifetime = Duration::from_hours(1);
        for has_account_key in [true, false] {
            let builder = MicrosoftAzureBuilder::new()
                .with_account("account")
                .with_container_name("chat")
                .with_endpoint(serve_once(KEY).0 + "account")
                .with_http_connector(transport.clone());
            let client = if has_account_key {
                builder.with_access_key("a2V5")
            } else {
                builder.with_bearer_token_authorization("token")
            };
            let client = client.build().unwrap();
            let (endpoint, server) = serve_once(KEY);
            let signer = SasSigner {
                endpoint: endpoint + "account",
                account: "account".into(),
                container: "chat".into(),
                account_key: has_account_key.then(|| Keys::new(|| Ok(b"key".into())).unwrap()),
                delegation_key: Expiring::new(),
            };
            let url = signer
                .download_url(&client, &transport, &blob, lifetime)
                .await
                .unwrap();
            assert_eq!(url.path(), "/account/chat/files/a");
            let own = query(&url);
            assert!(time(&own["st"]).elapsed().unwrap() >= CLOCK_SKEW);
            if !has_account_key {
                let request = server.join().unwrap();
                assert!(request.contains("Bearer token"), "{request}");
                assert!(element(&request, "Start").unwrap() <= &*own["st"]);
            }

            let library = query(
                &client
                    .signed_url(Method::GET, &blob, lifetime)
                    .await
                    .unwrap(),
            );
            let field = |(name, _)| Some((name, own.get(name)?.clone()));
            let fields: Vec<(&str, _)> = KEY_FIELDS.into_iter().filter_map(field).collect();
            for expected in [&own, &library] {
                let valid = time(&expected["st"])..time(&expected["se"]);
                assert_eq!(
                    query(&signer.sign(&blob, valid, b"key", &fields).unwrap()),
                    *expected
                );
            }
        }
    }
}
