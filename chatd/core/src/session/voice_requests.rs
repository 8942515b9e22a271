//! Builds a session's requests about floors, and renews its listening after a leader change.

use chat_wire::ids::{ConversationId, ShardId};

use super::{interface::Output, state::Session};
use crate::{
    message::{Origin, Request, ToShard, VoiceCall, VoiceVerb},
    router,
};

impl Session {
    /// A request about a conversation's floor, addressed to its home.
    pub(super) fn voice_request(
        &self,
        req: u32,
        conversation: ConversationId,
        verb: VoiceVerb,
    ) -> Option<ToShard> {
        let identity = self.identity.as_ref()?;
        let session = self.id;
        let request = Request::Voice {
            origin: Origin { session, req },
            user: identity.user,
            call: Box::new(VoiceCall {
                app: identity.app.clone(),
                conversation,
                verb,
            }),
        };
        let shard = router::of_floor(&self.map, identity.user, conversation);
        Some(ToShard { shard, request })
    }

    /// Renews the listening at one home, or at all. No request of the client awaits the answers.
    pub(super) fn listen_again(&self, home: Option<ShardId>, out: &mut Vec<Output>) {
        let voice = self.work.iter().filter_map(|work| work.voice.as_deref());
        let all = voice.flat_map(|it| &it.listening);
        let renewals = all
            .filter(|(_, listening)| !listening.is_stopping)
            .filter_map(|(conversation, _)| self.voice_request(0, *conversation, VoiceVerb::Listen))
            .filter(|to| home.is_none_or(|home| home == to.shard));
        out.extend(renewals.map(Output::Submit));
    }
}
