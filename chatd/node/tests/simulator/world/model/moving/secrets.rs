//! Checks that an export has nothing of another app, and nothing that a purge round must remove.

use chat_proto::ids::{GroupId, UserId};

use super::{super::reference::Secret, *};

/// The names under which the backends act.
const BACKEND_NAMES: [&str; 2] = ["@server", "moderator"];

impl Model {
    /// The app of a marker. It is `None` for one that no request has stored.
    fn app_of(&self, marker: Marker) -> Option<&'static str> {
        let who = match self.secrets[&marker] {
            Secret::Title(at, _) | Secret::Custom(at) | Secret::Picture(at, _) => {
                return Some(self.groups.get(at)?.app);
            }
            Secret::Text(at) => self.messages.get(at)?.author,
            Secret::Name(id) => self.account_of(id)?,
            Secret::Profile(who)
            | Secret::Private(who)
            | Secret::Emoji(who)
            | Secret::Token(who)
            | Secret::Audio(who, _)
            | Secret::Reason(who) => who,
        };
        Some(self.accounts[who].app)
    }

    /// Judges an export whose cut is of this model's time.
    pub(super) fn check_export(&self, export: &Export) {
        let app = export.app;
        let users = self.accounts.iter().filter(|it| it.app == app);
        let groups = self.groups.iter().filter(|it| it.app == app);
        let mut own = BTreeSet::from(BACKEND_NAMES.map(|it| UserId::of(app, it).key().0));
        own.extend(users.map(|it| UserId(it.id).key().0));
        own.extend(groups.map(|it| GroupId(it.id).key().0));
        for page in export.parts.iter().flatten() {
            let mut rest = page.rows.rows.clone();
            for section in &page.rows.sections {
                let rows = rest.split_to(section.bytes as usize);
                let place = format!("{:?} of {}", section.stage(), section.inbox);
                assert!(
                    own.contains(&section.inbox),
                    "move: the export of {app} has the foreign {place}\n{rows:?}"
                );
                self.check_bytes(app, &place, &rows);
            }
            // The debug form of bytes keeps their letters.
            let described = format!("{:?} {:?}", page.records, page.files);
            self.check_bytes(app, "the records", described.as_bytes());
        }
    }

    fn check_bytes(&self, app: &str, place: &str, bytes: &[u8]) {
        for marker in Marker::all_in(bytes) {
            let secret = self.secrets.get(&marker);
            assert!(
                secret.is_some()
                    && self.app_of(marker) == Some(app)
                    && !self.must_be_purged(marker),
                "move: the export of {app} has {secret:?} {marker} in {place}\n{}",
                bytes.escape_ascii()
            );
        }
    }
}
