//! The steps that import messages and groups with times of the past, also repeatedly.

use chat_proto::{frame::content, ids::ConversationId, limits::Limits};
use chatd_core::features::import::request::{Importer, Stamp};

use super::{
    super::reference::{Imported, Secret},
    *,
};

/// A time in 2019 and one in 2025, whose ids have different layouts.
const ERAS_MS: [u64; 2] = [1_560_000_000_000, 1_750_000_000_000];

impl Model {
    /// Whether an account with this name has been erased. That covers everything which can be imported.
    pub(super) fn was_erased(&self, who: Who) -> bool {
        let mut accounts = self.accounts.iter();
        accounts.any(|it| it.id == self.accounts[who].id && it.erased.is_some())
    }
}

impl Play<'_> {
    /// A time that no other step has, because the model tells messages apart by their ids alone.
    pub(super) fn old_time(&mut self) -> u64 {
        self.chance.pick(&ERAS_MS) + self.chance.below(1_000) * 1_000 + self.model.step as u64
    }

    /// Imports a message as the server API does, but not as a silent one, so that only its id stops a notification.
    async fn store(&self, from: Who, place: Place, imported: Imported) -> Option<frame::Sent> {
        let (model, limits) = (&self.model, Limits::default());
        let importer = Importer {
            app: model.accounts[from].app,
            limits: &limits,
            now_ms: self.cluster.world().now.unix_ms,
        };
        let stamp = Stamp {
            unix_ms: imported.unix_ms,
            ordinal: 0,
            sender: &model.accounts[from].name.to_string(),
        };
        let (to_name, mentions) = match place {
            Place::Direct(to) => (model.accounts[to].name.to_string(), Vec::new()),
            Place::Group(_) => (
                String::new(),
                model.accounts.iter().map(|it| it.id).collect(),
            ),
        };
        let kind = Some(content::Kind::Text(imported.text.to_string()));
        let message = frame::Message {
            content: Some(frame::Content { kind, extras: None }),
            mentions,
            thread: imported.root.map_or(0, |it| model.messages[it].id),
            ..frame::Message::default()
        };
        let to = ConversationId(model.conversation(from, from, place));
        let checked = importer.message(stamp, to, &to_name, "", message).unwrap();
        let request = |origin| checked.request(0, &self.cluster.map(), origin);
        let answer = self.cluster.request(request).await;
        let is_being_erased = |(who, _): &(Who, _)| model.accounts[*who].id == to.0;
        let expected = if self.erasure.as_ref().is_some_and(is_being_erased) {
            Expected::NotFound
        } else {
            Expected::Accepted
        };
        match self.judge(answer.map_err(|it| it.code), expected)? {
            ToSession::Sent { sent, .. } => Some(sent),
            other => panic!("{other:?}"),
        }
    }

    /// Imports a message into a new group, and a reply by somebody who need not be a member.
    pub(super) async fn import_thread(
        &mut self,
        from: Who,
        place: Place,
        unix_ms: u64,
    ) -> Option<()> {
        let (root, other) = (self.model.messages.len(), self.peer(from).unwrap());
        self.import(from, place, unix_ms, None).await?;
        self.import(other, place, unix_ms + 1_000, Some(root)).await
    }

    async fn import(
        &mut self,
        from: Who,
        place: Place,
        unix_ms: u64,
        root: Option<usize>,
    ) -> Option<()> {
        let at = self.model.messages.len();
        let text = self.model.marker(Secret::Text(usize::MAX));
        self.note(format!(
            "m{at} {text} from u{from} to {place:?} is imported"
        ));
        let imported = Imported {
            unix_ms,
            root,
            text,
        };
        let sent = self.store(from, place, imported).await?;
        assert_eq!(sent.ts_ms, unix_ms, "model: the time of an import");
        if self.model.was_erased(from)
            || matches!(place, Place::Direct(to) if self.model.was_erased(to))
        {
            assert!(sent.duplicate, "model: an import undoes an erasure");
            return Some(());
        }
        self.note(format!("  m{at} has the id {}", sent.msg_id));
        self.model.secrets.insert(text, Secret::Text(at));
        if let Place::Group(_) = place {
            let everybody = self.model.accounts.iter().map(|it| it.id).collect();
            self.model.mentions.insert(text, everybody);
        }
        self.model
            .send(sent.msg_id, from, place, text, Some(imported));
        Some(())
    }

    pub(super) async fn import_directly(&mut self) -> Option<()> {
        let from = self.account(|_, _| true)?;
        let (to, unix_ms) = (self.peer(from)?, self.old_time());
        self.import(from, Place::Direct(to), unix_ms, None).await
    }

    /// A repetition changes nothing, whatever has happened to the message. Only an expired one is stored again.
    pub(super) async fn import_again(&mut self) -> Option<()> {
        let messages = self.model.messages.iter().enumerate();
        let kept = messages.filter(|(_, it)| {
            let is_gone = matches!(it.place, Place::Group(of) if self.model.groups[of].is_deleted);
            !it.may_be_missing && !is_gone
        });
        let imports = kept.filter_map(|(at, it)| Some((at, it.imported?)));
        let (at, imported) = self.pick(imports.collect::<Vec<_>>())?;
        self.note(format!("m{at} is imported again"));
        let message = &self.model.messages[at];
        let sent = self.store(message.author, message.place, imported).await?;
        assert!(
            sent.duplicate && sent.msg_id == message.id,
            "model: m{at} is imported twice"
        );
        Some(())
    }
}
