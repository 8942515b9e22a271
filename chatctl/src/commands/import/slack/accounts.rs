//! Reads which names of a Slack export the app has erased, and which Slack user each account stands for.
//!
//! Slack gives a name that has become free to another user, so an import keeps the Slack id in the profile's `custom`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{each, text};
use crate::{
    commands::import::{
        existing,
        record::Name,
        requests::{Terms, call},
    },
    failure::Failure,
    output,
    server_api::{Api, encode},
};

/// The app's accounts before the import.
#[derive(Default)]
pub(in crate::commands::import) struct Accounts {
    /// The names that have an account, as far as the key may read them.
    pub(super) existing: BTreeSet<Name>,
    pub(super) erased: BTreeSet<Name>,
    /// The Slack id of each imported account.
    pub(super) ids: BTreeMap<Name, String>,
    /// The account of each Slack id that was imported with the same prefix.
    pub(super) names: BTreeMap<String, Name>,
    /// The accounts whose `custom` must not be overwritten. It is `None` if the server has not listed them.
    with_custom: Option<BTreeSet<Name>>,
    id_prefix: String,
}

impl Accounts {
    /// Reads the imported accounts, and those with one of the export's `names`.
    pub(in crate::commands::import) async fn fetch(
        api: &Api,
        terms: Terms,
        names: &BTreeSet<Name>,
        id_prefix: &str,
    ) -> Result<Self, Failure> {
        let mut accounts = Self {
            erased: existing::find_erased(api, terms, names).await?,
            id_prefix: id_prefix.to_owned(),
            ..Self::default()
        };
        match accounts.read_profiles(api, names).await {
            Err(failure) if failure.is_forbidden => output::remark(&format!(
                "this import cannot notice a Slack name that has changed hands: {}",
                failure.message()
            )),
            read => read?,
        }
        Ok(accounts)
    }

    async fn read_profiles(&mut self, api: &Api, names: &BTreeSet<Name>) -> Result<(), Failure> {
        let (mut with_custom, mut cursor) = (BTreeSet::new(), Some(String::new()));
        while let Some(after) = cursor {
            let path = format!("/users?limit=200&cursor={}", encode(&after));
            let page = call(api, "GET", &path, None).await?;
            for user in each(&page["items"]) {
                let name = text(user, &["/name"]).map(|it| Name(it.to_owned()));
                self.existing.extend(name);
                let Some((name, custom)) = text(user, &["/name"]).zip(text(user, &["/custom"]))
                else {
                    continue;
                };
                let name = Name(name.to_owned());
                let custom: Value = serde_json::from_str(custom).unwrap_or_default();
                if let Some(id) = text(&custom, &["/slack_id"]) {
                    self.ids.insert(name.clone(), id.to_owned());
                    if text(&custom, &["/id_prefix"]).unwrap_or_default() == self.id_prefix {
                        self.names.insert(id.to_owned(), name.clone());
                    }
                } else if !names.contains(&name) {
                    continue;
                }
                with_custom.insert(name);
            }
            cursor = page["next_cursor"].as_str().map(String::from);
        }
        self.with_custom = Some(with_custom);
        Ok(())
    }

    /// The `custom` that ties an account to a Slack user, unless the account has one.
    pub(super) fn build_custom(&self, name: &Name, id: &str) -> Option<String> {
        let mut custom = json!({"slack_id": id});
        if !self.id_prefix.is_empty() {
            custom["id_prefix"] = self.id_prefix.as_str().into();
        }
        (!self.with_custom.as_ref()?.contains(name)).then(|| custom.to_string())
    }
}
