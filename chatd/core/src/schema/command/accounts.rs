//! The command that changes a user's account: the profile, the devices, the token cutoff or the
//! account data.

use chat_proto::frame;

use super::mls::{ClaimKeyPackages, PutKeyPackages};
use super::sanction::SanctionChange;
use crate::base::level::Feature;
use crate::schema::rows::account::Token;

/// A change of one user's account. Applying it twice has the same effect as applying it once.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Account {
    /// The app of the user. A user of another app is not found.
    #[prost(string, tag = "1")]
    pub app: String,
    /// The user whose account changes.
    #[prost(fixed64, tag = "2")]
    pub user: u64,
    /// The user's name if the command may create the user, and otherwise empty.
    #[prost(string, tag = "3")]
    pub name: String,
    /// What changes.
    #[prost(oneof = "AccountChange", tags = "4, 5, 6, 7, 44, 45, 70, 71, 100")]
    pub change: Option<AccountChange>,
}

impl Account {
    /// The texts of a profile that no hook has checked yet, each with the name of its field.
    pub(crate) fn public_texts(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let fields = match &self.change {
            Some(AccountChange::Profile(it)) => Some([
                ("display_name", it.display_name()),
                ("avatar_url", it.avatar_url()),
                ("custom", it.custom()),
            ]),
            _ => None,
        };
        fields
            .into_iter()
            .flatten()
            .filter(|(_, text)| !text.is_empty())
    }

    pub(crate) const fn sets_profile(&self) -> bool {
        matches!(
            self.change,
            Some(AccountChange::Profile(_) | AccountChange::CheckedProfile(_))
        )
    }

    pub(crate) fn mark_checked(&mut self) {
        if let Some(AccountChange::Profile(set)) = &mut self.change {
            self.change = Some(AccountChange::CheckedProfile(std::mem::take(set)));
        }
    }

    /// The feature that the command needs.
    #[must_use]
    pub const fn feature(&self) -> Feature {
        match &self.change {
            Some(AccountChange::Sanction(_)) => Feature::Moderation,
            Some(AccountChange::CheckedProfile(_)) => Feature::PublicTexts,
            Some(AccountChange::UseToken(_)) => Feature::DeviceTokens,
            Some(AccountChange::RevokeDevice(it)) if it.is_sign_out || !it.tokens.is_empty() => {
                Feature::DeviceTokens
            }
            _ => Feature::Accounts,
        }
    }

    pub(crate) const fn is_revocation(&self) -> bool {
        matches!(
            self.change,
            Some(AccountChange::TokensNotBefore(_) | AccountChange::RevokeDevice(_))
        )
    }

    /// The user who asks for the change.
    pub(crate) const fn actor(&self) -> u64 {
        match &self.change {
            Some(AccountChange::ClaimKeyPackages(claim)) => claim.claimer,
            _ => self.user,
        }
    }
}

/// The kinds of account change.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum AccountChange {
    /// Sets the profile fields that are present.
    #[prost(message, tag = "4")]
    Profile(frame::ProfileSet),
    /// Bans a device number and its tokens, and closes its session.
    #[prost(message, tag = "5")]
    RevokeDevice(RevokeDevice),
    /// Refuses tokens that were issued before this time, in ms since 1970. The time never falls.
    #[prost(uint64, tag = "6")]
    TokensNotBefore(u64),
    /// Sets or deletes one key of the account data.
    #[prost(message, tag = "7")]
    Datum(frame::AccountDataSet),
    /// Stores key packages of one of the user's devices.
    #[prost(message, tag = "44")]
    PutKeyPackages(PutKeyPackages),
    /// Takes key packages of the user's devices, for another user or device.
    #[prost(message, tag = "45")]
    ClaimKeyPackages(ClaimKeyPackages),
    /// Bans or mutes the user in the whole app, or lifts that.
    #[prost(message, tag = "70")]
    Sanction(SanctionChange),
    /// A profile that the app's hook has allowed.
    #[prost(message, tag = "71")]
    CheckedProfile(frame::ProfileSet),
    /// Records a token that a device has presented without an Attach command.
    #[prost(message, tag = "100")]
    UseToken(UseToken),
}

/// A token with the device that uses it.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct UseToken {
    /// The device's number.
    #[prost(fixed64, tag = "1")]
    pub device: u64,
    /// The token.
    #[prost(message, required, tag = "2")]
    pub token: Token,
    /// When the token was issued, in ms since 1970, if it says so.
    #[prost(uint64, optional, tag = "3")]
    pub issued_ms: Option<u64>,
}

/// The device to revoke.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RevokeDevice {
    /// The device's number.
    #[prost(fixed64, tag = "1")]
    pub device: u64,
    /// Whether the number is banned even if the user has no such device at present.
    #[prost(bool, tag = "2")]
    pub even_unknown: bool,
    /// The device revokes itself. Its tokens stay valid, because its user may sign in again with one.
    #[prost(bool, tag = "100")]
    pub is_sign_out: bool,
    /// Further tokens to refuse. A restore names those that its backup does not know.
    #[prost(message, repeated, tag = "101")]
    pub tokens: Vec<Token>,
}
