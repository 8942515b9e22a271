//! The pictures of groups, and messages with the app's own fields or several files.

use chat_proto::frame::{MediaReference, content};

use super::{
    super::reference::{Group, Secret},
    *,
};

impl Model {
    /// Whether an account has set the last picture of a group that still exists.
    pub(in super::super) fn has_set_picture(&self, who: Who) -> bool {
        let mut pictures = self
            .groups
            .iter()
            .filter(|it| !it.is_deleted)
            .filter_map(|it| it.picture);
        pictures.any(|it| matches!(self.secrets[&it], Secret::Picture(_, by) if by == Some(who)))
    }

    pub(in super::super) fn check_picture(&self, group: &Group, shown: &str) {
        let owed = group.picture.filter(|it| !self.must_be_purged(*it));
        let owed = owed.map(|it| it.to_string()).unwrap_or_default();
        assert_eq!(shown, owed, "model: the picture of {}", group.id);
    }
}

impl Play<'_> {
    /// The upper half of every thousand seeds uses them, which leaves the others more steps for the rarest cases.
    pub(in super::super) const fn has_extras(&self) -> bool {
        self.model.is_finalized && self.model.seed % 1_000 >= 500
    }

    /// Only the extras have the marker, so every rule for a text applies to them.
    pub(super) fn content_with_extras(&mut self, marker: Marker, text: String) -> frame::Content {
        let mut extras = frame::Extras::default();
        let kind = if self.chance.permille(500) {
            extras.fields = format!(r#"{{"note":"{marker}"}}"#);
            content::Kind::Text(text)
        } else {
            let file = |name, caption| MediaReference {
                url: "file".into(),
                name,
                caption,
                ..MediaReference::default()
            };
            extras.more_files = vec![file(marker.to_string(), String::new())];
            content::Kind::Media(file(String::new(), text))
        };
        frame::Content {
            kind: Some(kind),
            extras: Some(extras.into()),
        }
    }

    /// An owner, a member or the backend sets or removes a group's picture.
    pub(super) async fn set_picture(&mut self) -> Option<()> {
        let (at, owner) = self.managed_group()?;
        let (actor, by_api) = (self.owner_or_member(at, owner)?, self.chance.permille(200));
        let secret = Secret::Picture(at, (!by_api).then_some(actor));
        let picture = self.chance.permille(850).then(|| self.model.marker(secret));
        self.note(format!(
            "u{actor} gives g{at} the picture {picture:?}, by the server API: {by_api}"
        ));
        let group = &self.model.groups[at];
        let request = Body::GroupUpdate(frame::GroupUpdate {
            op_id: self.cluster.id(),
            group: group.id,
            name: String::new(),
            avatar_url: Some(picture.map(|it| it.to_string()).unwrap_or_default()),
        });
        let answer = if by_api {
            let answer = self.cluster.act(group.app, "@server", request).await;
            self.judge(answer.map_err(|it| it.code), Expected::Accepted)
        } else {
            let mut expected = group.expects(actor, group.permissions.rename());
            if picture.is_some() {
                expected = self.model.with_mute(actor, Place::Group(at), expected);
            }
            self.request(actor, request, expected).await
        };
        if answer.is_some() {
            self.model.groups[at].picture = picture;
        } else if let Some(refused) = picture {
            self.model.secrets.insert(refused, Secret::Text(usize::MAX));
        }
        Some(())
    }
}
