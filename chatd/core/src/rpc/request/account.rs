//! The reads of a user's account.

use chat_proto::ids::DeviceId;

use crate::base::codec::codec_enum;

/// A read of an account at its user's shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccountRead {
    /// The user's profile, answered by PROFILES_PAGE.
    Profile {
        /// The requester's app. A user of another app is not found.
        app: String,
    },
    /// The user's devices, answered by DEVICES_PAGE.
    Devices {
        /// The requester's app. A user of another app is not found.
        app: String,
        /// The device that asks, or 0.
        current: DeviceId,
    },
    /// The user's ban and mute in the app, answered by SANCTIONS_PAGE.
    Sanctions {
        /// The requester's app. A user of another app is not found.
        app: String,
        /// Bans and mutes that have ended at this time are left out.
        now_ms: u64,
    },
    /// The account data that changed after a version, answered by ACCOUNT_DATA_PAGE.
    Data {
        /// The last version that the reader has.
        since_version: u64,
        /// The most entries in the page.
        limit: u32,
    },
}

codec_enum!(AccountRead {
    1 = Profile { app },
    2 = Devices { app, current },
    3 = Data { since_version, limit },
    4 = Sanctions { app, now_ms },
});
