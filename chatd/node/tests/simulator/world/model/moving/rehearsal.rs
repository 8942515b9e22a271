//! The writes of a team that tries out the second cluster. The next import must undo them all.

use chat_proto::frame::{self, Body, content, target::To};

use super::{
    super::reference::{Place, Secret},
    *,
};

impl Play<'_> {
    /// Writes to users, to a new user and to groups, and deletes messages. `imported` is the model of the first import.
    pub(super) async fn rehearse(&mut self, imported: &Model) {
        let (cluster, mut requests) = (self.cluster, Vec::new());
        let text = self.model.marker(Secret::Text(usize::MAX));
        let send = |to| {
            let kind = Some(content::Kind::Text(text.to_string()));
            Body::Send(frame::Send {
                client_msg_id: cluster.id(),
                to: Some(frame::Target { to: Some(to) }),
                content: Some(frame::Content { kind, extras: None }),
                ..frame::Send::default()
            })
        };
        requests.extend((imported.active().take(1)).map(|it| (it, send(To::Name("guest".into())))));
        for message in &imported.messages {
            let (author, place) = (message.author, message.place);
            if !imported.takes_part(author, author, place) || !self.chance.permille(250) {
                continue;
            }
            let conversation = imported.conversation(author, author, place);
            let request = match place {
                _ if self.chance.permille(400) => Body::Delete(frame::Delete {
                    op_id: cluster.id(),
                    conversation,
                    msg_id: message.id,
                    for_everyone: true,
                }),
                Place::Direct(_) => send(To::User(conversation)),
                Place::Group(_) => send(To::Group(conversation)),
            };
            requests.push((author, request));
        }
        let mut has_written = requests.is_empty();
        for (who, request) in requests {
            let account = &imported.accounts[who];
            self.note(format!("u{who} rehearses {request:?}"));
            let name = account.name.to_string();
            let answer = cluster.act(account.app, &name, request).await;
            has_written |= answer.is_ok();
            self.note(format!("  the answer is {:?}", answer.map(drop)));
        }
        assert!(has_written, "move: every write of the rehearsal is refused");
        cluster.settle().await;
        // The daemon sends the rehearsal's notifications. No import takes them from the queue.
        self.drop_notifications().await;
    }
}
