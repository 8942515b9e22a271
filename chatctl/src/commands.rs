//! Parses the command line and dispatches to the commands, each of which has its own module.

pub(crate) mod account_data;
pub(crate) mod api_key;
mod app;
pub(crate) mod app_move;
mod audit;
pub(crate) mod backup;
pub(crate) mod block;
pub(crate) mod certs;
pub(crate) mod chat;
pub(crate) mod cluster;
pub(crate) mod conversations;
pub(crate) mod device;
pub(crate) mod directory;
pub(crate) mod doctor;
pub(crate) mod e2ee;
pub(crate) mod group;
pub(crate) mod group_permissions;
pub(crate) mod history;
pub(crate) mod import;
pub(crate) mod inspect;
pub(crate) mod listen;
pub(crate) mod media;
pub(crate) mod message;
pub(crate) mod operations;
pub(crate) mod permissions;
pub(crate) mod pins;
pub(crate) mod presence;
pub(crate) mod profile;
pub(crate) mod push;
pub(crate) mod ranking;
pub(crate) mod reference;
pub(crate) mod reports;
pub(crate) mod sanctions;
pub(crate) mod search;
pub(crate) mod send;
pub(crate) mod status;
pub(crate) mod thread;
pub(crate) mod token;
pub(crate) mod user;
pub(crate) mod voice;
pub(crate) mod webhook;

use clap::{Parser, Subcommand};

use crate::{
    failure::{self, Failure},
    options::Global,
};

/// Send and receive messages through chatd, and administer its nodes.
#[derive(Debug, Parser)]
#[command(name = "chatctl", version, after_help = failure::EXIT_CODES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Send one message and wait until it is durable.
    Send(send::Options),
    /// Send, download, list and delete files.
    #[command(subcommand)]
    Media(media::Options),
    /// Replace the text of a message that you sent.
    Edit(operations::Edit),
    /// Delete a message for yourself, or for everyone.
    Delete(operations::Delete),
    /// Add or remove a reaction to a message.
    React(operations::React),
    /// Pin a message for everyone in its conversation.
    Pin(operations::Message),
    /// Unpin a message.
    Unpin(operations::Message),
    /// List the pinned messages of a conversation.
    Pins(pins::Options),
    /// Report another user's message to the app's backend.
    Report(operations::Report),
    /// Block a user: drop their direct messages, and hide typing and presence in both directions.
    Block(block::Options),
    /// Unblock a user.
    Unblock(block::Options),
    /// List the users whom you have blocked.
    Blocked,
    /// Print incoming events, resuming from this device's cursor.
    Listen(listen::Options),
    /// Chat interactively: send each line that you type, and print the replies.
    Chat(chat::Options),
    /// Push-to-talk: talk from a file, or listen into one.
    #[command(subcommand)]
    Voice(voice::Options),
    /// Print the messages of a conversation.
    History(history::Options),
    /// Find messages by their words, newest first. Encrypted conversations need `e2ee search`.
    Search(search::Options),
    /// List and read threads. `send --thread` replies in one.
    #[command(subcommand)]
    Thread(thread::Options),
    /// List the conversations, newest first.
    Conversations(conversations::Options),
    /// Create and change groups and channels. `external:ID` names a group by the app's own id.
    #[command(subcommand)]
    Group(group::Options),
    /// Send and read end-to-end encrypted messages, and manage encrypted groups.
    #[command(subcommand)]
    E2ee(e2ee::Options),
    /// List and revoke your devices.
    #[command(subcommand)]
    Device(device::Options),
    /// Show profiles, and change your own.
    #[command(subcommand)]
    Profile(profile::Options),
    /// Mute, pin or archive a conversation, or keep a draft, on all of your devices.
    #[command(subcommand)]
    AccountData(account_data::Options),
    /// Show whether users are online. Only users who have written to you are visible.
    Presence(presence::Options),
    /// Set or remove this device's push subscription.
    #[command(subcommand)]
    Push(push::Options),
    /// Create, list and revoke the keys of the server API, at the admin port.
    #[command(subcommand)]
    ApiKey(api_key::Options),
    /// List, limit, suspend and delete apps, at the admin port.
    #[command(subcommand)]
    App(app::Options),
    /// Write one cut of an app to a file, with which `import` moves it to another cluster.
    Export(app_move::export::Options),
    /// List, ban and mute users, and read, export or erase a user's data, through the server API.
    User(user::Options),
    /// Edit or delete any user's message, through the server API.
    Message(message::Options),
    /// List and resolve the reports of users, through the server API.
    Reports(reports::Options),
    /// Import history with its original times, from JSON Lines or an export of Slack, Stream Chat or Sendbird, through the server API.
    Import(import::Options),
    /// Show and set what an app's users may do, through the server API.
    Permissions(permissions::Options),
    /// Switch the ranking of conversations for an app, and compare it with recency, at the admin port.
    #[command(subcommand)]
    Ranking(ranking::Options),
    /// Manage an app's webhook endpoints and dead letters, through the server API.
    Webhook(webhook::Options),
    /// Show the status of a node and its shards, from its admin port.
    Status(status::Options),
    /// Bootstrap a cluster, show its health, or drain a node.
    #[command(subcommand)]
    Cluster(cluster::Options),
    /// Create, list, verify and delete online backups, at the admin port.
    #[command(subcommand)]
    Backup(backup::Options),
    /// Create a CA and the peer certificates for mutual TLS between nodes.
    Certs(certs::Options),
    /// Issue a token (a JWT) for a user, signed with an Ed25519 key.
    Token(token::Options),
    /// Diagnose the node and the connection to it, and suggest fixes.
    Doctor(doctor::Options),
    /// Inspect, verify or repair the data directory of a stopped node.
    Inspect(inspect::Options),
    /// Check a user's inbox, histories and groups for lost, duplicated or reordered events. With
    /// --replicas, compare the replicas of each shard instead.
    Audit(audit::Options),
    /// Print the reference of all commands as Markdown.
    #[command(hide = true)]
    Reference,
}

/// Runs the selected command.
pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let global = &arguments.global;
    match arguments.command {
        Command::Send(options) => send::run(global, options).await,
        Command::Media(options) => Box::pin(media::run(global, options)).await,
        Command::Edit(options) => operations::edit(global, options).await,
        Command::Delete(options) => operations::delete(global, options).await,
        Command::React(options) => operations::react(global, options).await,
        Command::Pin(message) => operations::pin(global, message).await,
        Command::Unpin(message) => operations::unpin(global, message).await,
        Command::Pins(options) => pins::run(global, options).await,
        Command::Search(options) => search::run(global, options).await,
        Command::Thread(options) => thread::run(global, options).await,
        Command::Report(options) => operations::report(global, options).await,
        Command::Block(options) => block::set(global, options, true).await,
        Command::Unblock(options) => block::set(global, options, false).await,
        Command::Blocked => block::list(global).await,
        Command::Listen(options) => listen::run(global, options).await,
        Command::Chat(options) => Box::pin(chat::run(global, options)).await,
        Command::Voice(options) => Box::pin(voice::run(global, options)).await,
        Command::History(options) => history::run(global, options).await,
        Command::Conversations(options) => conversations::run(global, options).await,
        Command::Group(options) => group::run(global, options).await,
        Command::E2ee(options) => Box::pin(e2ee::run(global, options)).await,
        Command::Device(options) => device::run(global, options).await,
        Command::Profile(options) => profile::run(global, options).await,
        Command::AccountData(options) => account_data::run(global, options).await,
        Command::Presence(options) => presence::run(global, options).await,
        Command::Push(options) => push::run(global, options).await,
        Command::ApiKey(options) => api_key::run(global, options).await,
        Command::App(options) => app::run(global, options).await,
        Command::Export(options) => app_move::export::run(global, options).await,
        Command::User(options) => user::run(global, options).await,
        Command::Message(options) => message::run(global, options).await,
        Command::Reports(options) => reports::run(global, options).await,
        Command::Import(options) => Box::pin(import::run(global, options)).await,
        Command::Permissions(options) => permissions::run(global, options).await,
        Command::Ranking(options) => ranking::run(global, options).await,
        Command::Webhook(options) => webhook::run(global, options).await,
        Command::Status(options) => status::run(global, options).await,
        Command::Cluster(options) => cluster::run(global, options).await,
        Command::Backup(options) => backup::run(global, options).await,
        Command::Certs(options) => certs::run(&options),
        Command::Token(options) => token::run(global, &options),
        Command::Doctor(options) => doctor::run(global, options).await,
        Command::Inspect(options) => inspect::run(global, &options),
        Command::Audit(options) => audit::run(global, options).await,
        Command::Reference => {
            reference::run();
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn the_name_of_a_group_is_not_taken_for_the_person() {
        let arguments =
            Arguments::parse_from(["chatctl", "--as", "alice", "group", "create", "friends"]);
        assert_eq!(arguments.global.as_person.as_deref(), Some("alice"));
    }
}
