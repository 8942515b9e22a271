//! Recognises a held write that will deliver nothing. If it were charged like a message, a few users who repeat a
//! forbidden request would use up the turns of a large group.

use crate::replication::store::ShardStore;
use crate::rpc::request::Request;
use crate::runtime::replica_state::ReplicaState;
use crate::runtime::shared::Shared;
use crate::runtime::state_machine::Run;
use crate::schema::view::Context;
use crate::shard::effects::Answer;

/// Whether the cached rows show that a write is refused for good, is a duplicate or changes nothing. The write is
/// proposed in any case, and only its charge depends on the result.
pub(super) fn delivers_nothing<S: ShardStore>(
    state: &mut ReplicaState<S>,
    shared: &Shared,
    request: &Request,
) -> bool {
    let command = match request.clone() {
        Request::GroupOp { op, body, .. } => Some(((*op).into(), body)),
        request => request.into_command(),
    };
    let Some((command, body)) = command else {
        return false;
    };
    let context = Context {
        shard: state.id,
        rules: state.rules(),
        ts_ms: shared.now.unix_ms,
        epoch: shared.settings.map.epoch,
        position: 0,
        body_offset: 0,
        body: &body,
    };
    let mut run = Run::new(state.replica.store(), &mut state.cache).blocking(false);
    let effects = run.step(&context, &command);
    !run.missed_cache()
        && effects.is_ok_and(|it| match it.answer {
            // A write with a retryable refusal may only be waiting for a write in flight.
            Some(Answer::Refused(refusal)) => !refusal.code.retryable(),
            _ => it.outbox.is_empty() && it.events.is_empty(),
        })
}
