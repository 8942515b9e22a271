//! Finds out whose an inbox is, and whether it is still as an import has left it.

use chat_proto::ids::{GroupId, InboxKey};

use crate::replication::store::{ReadRows, Unreadable};
use crate::rpc::service::app_move::{Changed, Doubtful};
use crate::schema::command::app_move::InboxMask;
use crate::schema::rows::app_move::{AppImport, OpenExport, Origin};
use crate::schema::rows::group::{self, Group};
use crate::schema::rows::keys::{self, Head, Profile, Values as _};
use crate::schema::rows::moderation::deleted_key;
use crate::schema::rows::{erasure, family};

/// A user or a group that is not known to be of another app.
pub(super) struct Owner {
    pub(super) inbox: InboxKey,
    /// The account. A user lacks one after an erasure, or if others have only named that user.
    pub(super) profile: Option<Profile>,
    pub(super) group: Option<Group>,
    pub(super) mask: InboxMask,
    pub(super) doubt: Option<Doubtful>,
    origin: Option<Origin>,
}

impl Owner {
    pub(super) fn find(
        rows: &impl ReadRows,
        app: &str,
        inbox: InboxKey,
    ) -> Result<Option<Self>, Unreadable> {
        let profile: Option<Profile> = rows.load(&keys::profile(inbox))?;
        let group: Option<Group> = match profile {
            Some(_) => None,
            None => rows.load(&group::group_key_at(inbox))?,
        };
        let named_app = profile
            .as_ref()
            .map(|it| &it.app)
            .or(group.as_ref().map(|it| &it.app));
        if named_app.is_some_and(|it| it != app) {
            return Ok(None);
        }
        let origin: Option<Origin> = rows.load(&Origin::key(inbox))?;
        if origin.as_ref().is_some_and(|it| it.app != app) {
            return Ok(None);
        }
        let id = group.as_ref().map_or(0, |it| it.group);
        let mask = InboxMask {
            inbox: inbox.0,
            erased: rows.load(&erasure::erased_key(inbox))?,
            group: id,
            deleted: rows.load(&deleted_key(GroupId(id)))?,
        };
        let mut doubt = None;
        if named_app.is_none() && origin.is_none() {
            let (erasure, named) = (
                mask.erased.map_or(0, |it| it.erasure),
                find_named(rows, inbox)?,
            );
            doubt = Some(Doubtful {
                inbox: inbox.0,
                erasure,
                named,
            });
        }
        Ok(Some(Self {
            inbox,
            profile,
            group,
            mask,
            doubt,
            origin,
        }))
    }

    /// How the inbox differs from its import from the generation `source`, if it does. Once retention has taken some of
    /// its rows, a further import would store them again out of their order.
    pub(super) fn compare(
        &self,
        rows: &impl ReadRows,
        source: u32,
        cut: &OpenExport,
    ) -> Result<Option<Changed>, Unreadable> {
        let import: AppImport = rows.load(&AppImport::key(cut.app))?.unwrap_or_default();
        let seq = match &self.group {
            Some(it) => group::load_head(rows, GroupId(it.group))?.seq,
            None => rows
                .load::<Head>(&keys::head(self.inbox))?
                .map_or(0, |it| it.seq),
        };
        let erasure = self.mask.erased.map_or(0, |it| it.erasure);
        let is_same = |it: &Origin| {
            (it.source, it.seq, it.erasure) == (source, seq, erasure)
                && !it.has_changed
                && it.position > cut.expired_through.max(import.group_deleted_at)
        };
        let is_erased_here = self.origin.as_ref().is_none_or(|it| it.erasure != erasure);
        Ok(
            (!self.origin.as_ref().is_some_and(is_same)).then(|| Changed {
                inbox: self.inbox.0,
                user: self.profile.as_ref().map_or(0, |it| it.user),
                group: self.mask.group,
                was_imported: self.origin.is_some(),
                erasure: if is_erased_here { erasure } else { 0 },
                position: cut.position,
                messages_through: self.mask.erased.map_or(0, |it| it.promised_through()),
            }),
        )
    }
}

/// A group that the owner of an inbox without an account has joined, or a user who has blocked that owner, or 0.
fn find_named(rows: &impl ReadRows, inbox: InboxKey) -> Result<u64, Unreadable> {
    for (family, offset) in [(family::CONVERSATION, 0), (family::BLOCK, 1)] {
        if let Some((key, _)) = rows.range(&keys::all(inbox, family, &[], 1))?.first() {
            return Ok(key.number(offset));
        }
    }
    Ok(0)
}
