//! Stores each app's ranking model in shard 0 (family 137), under the hash of the app.

use chat_proto::error::Code;
use prost::Message as _;

use super::read::all;
use crate::rpc::service::Reply;
use crate::rpc::service::ranking::MAX_APPS;
use crate::schema::command::ranking::{RankingChange, RankingModel};
use crate::schema::rows::family::RANKING_MODEL;
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::settings::subscription::Subscription;
use crate::schema::view::{Stepped, View, refuse};
use crate::shard::changes::Changes;

/// Applies a change if it replaces the stored version. The answer is what is stored afterwards.
pub(crate) fn change(
    shard: &View<'_>,
    change: &RankingChange,
    changes: &mut Changes,
) -> Stepped<()> {
    let key = keys::of_shard(RANKING_MODEL, &[Subscription::hash_of(&change.model.app)]);
    let mut stored = shard.load::<RankingModel>(&key)?;
    if stored.as_ref().map_or(0, |it| it.version) == change.replaces {
        if change.delete {
            changes.delete(key);
            stored = None;
        } else if stored.is_none() && shard.range(&all())?.len() >= MAX_APPS {
            let full = format!(
                "at most {MAX_APPS} apps have a ranking model: delete one with `chatctl ranking delete`"
            );
            return refuse(Code::LimitExceeded, full);
        } else if change.model.encoded_len() > keys::MAX_VALUE_BYTES {
            return refuse(Code::InvalidArgument, "the model is longer than 4 KiB");
        } else {
            changes.put(key, &change.model);
            stored = Some(change.model.clone());
        }
    }
    changes.reply(Reply::Models(Vec::from_iter(stored)));
    Ok(())
}
