//! Scripts that use and read every feature. A line is a command of `chatctl`, or a request of the server API
//! in the form `METHOD /APP/PATH [BODY]`.

/// An erasure comes first, because it flushes a shard.
pub const ERASURE: &str = "
    --as erin@APP send bob from a user who is erased
    --as erin@APP block carol
    --as bob@APP group create book-club erin
    --as erin@APP send group:book-club also erased
    user erase erin --app APP --messages --yes";

/// The commands that use every feature. `ID` is the message id in the latest output of `send`.
pub const FEATURES: &str = r#"
    api-key create --app APP --name backend --scope all
    ranking set on --app APP --pause 1ms
    --as alice@APP profile set --display-name Alice --avatar-url https://chat.example/a.png --custom hiker
    --as alice@APP send bob größer 😀 with a tpyo
    --as alice@APP edit bob ID größer 😀 without a typo
    --as bob@APP react alice ID 👍
    --as bob@APP pin alice ID
    --as alice@APP react bob ID 👍
    --as alice@APP react bob ID 🎉
    --as alice@APP react bob ID 🎉 --remove
    --as alice@APP send bob deleted for everyone
    --as alice@APP delete bob ID --everyone
    --as bob@APP send alice deleted for bob
    --as bob@APP delete alice ID
    --as alice@APP send alice a note
    --as alice@APP media send bob route.txt --caption route
    --as bob@APP report alice ID --reason spam
    --as bob@APP send alice in a direct thread --thread ID
    POST /APP/messages {"from": "alice", "to": {"user": "bob"}, "content": {"media": {"url": "https://chat.example/front.png"}, "more_files": [{"url": "https://chat.example/back.png"}], "fields": {"order": 1042}}}
    --as bob@APP block dave
    --as dave@APP send bob blocked
    --as dave@APP pin bob ID
    --as bob@APP block carol
    --as bob@APP unblock carol
    --as bob@APP account-data set theme dark
    --as bob@APP account-data set draft hello --with alice
    --as bob@APP account-data unset theme
    --as bob@APP --device-name tablet listen --until-now
    --as bob@APP device revoke tablet
    --as alice@APP group create walkers bob carol
    --as alice@APP group rename walkers hikers
    --as alice@APP send group:hikers welcome
    --as carol@APP react group:hikers ID 👋
    --as alice@APP group add hikers dave
    --as alice@APP group role hikers bob admin
    --as bob@APP send group:hikers deleted after carol has left
    --as carol@APP group leave hikers
    --as bob@APP delete group:hikers ID --everyone
    --as alice@APP send group:hikers the pinned root
    --as alice@APP pin group:hikers ID
    --as bob@APP send group:hikers in the thread --thread ID --mention alice
    --as alice@APP send group:hikers hidden by bob
    --as bob@APP delete group:hikers ID
    --as bob@APP group remove hikers dave
    --as alice@APP group create news bob carol dave --channel
    --as alice@APP send group:news first edition
    --as alice@APP edit group:news ID second edition
    --as bob@APP react group:news ID 📰
    --as alice@APP send group:news withdrawn
    --as alice@APP delete group:news ID --everyone
    --as dave@APP group leave news
    --as bob@APP listen --all --until-now --mark-seen
    --as bob@APP e2ee init
    --as alice@APP e2ee send bob already read
    --as bob@APP e2ee history alice
    --as alice@APP e2ee send bob not yet read
    --as alice@APP e2ee update-keys bob
    --as alice@APP e2ee send bob in the next epoch
    permissions set --app APP --create-channels false
    group ensure order Order alice bob --app APP --custom paid --open true --earlier-history true --slow-mode 600
    PATCH /APP/groups/external:order {"avatar_url": "https://chat.example/order.png"}
    --as bob@APP send group:external:order before the join
    --as bob@APP edit group:external:order ID edited before the join
    --as carol@APP group join external:order
    --as carol@APP report group:external:order ID --reason spam
    --as alice@APP group mute external:order bob --reason loud
    user mute dave --app APP --reason spam
    group ensure gone Gone alice bob --app APP
    --as alice@APP send group:external:gone deleted with its group
    group delete external:gone --app APP --yes
    import history.jsonl --app APP
    --as carol@APP push subscribe fcm example-token
    --as dave@APP push subscribe fcm-data another-token
    webhook set retrying HOOK --app APP --retry 7d
    webhook set dead HOOK --app APP --retry 0 --events message.created,group.changed
    --as alice@APP send carol for the webhooks
    --as alice@APP group add hikers carol"#;

/// The history that is imported.
pub const IMPORT: &str = r#"{"type": "group", "id": "old", "name": "old", "owner": "alice", "members": ["bob"]}
{"type": "message", "from": "alice", "group": "old", "time": "2019-06-08", "text": "to a group"}
{"type": "message", "from": "bob", "to": "alice", "time": "2025-06-08", "text": "to a user"}"#;

/// The commands that read what [`FEATURES`] has stored. The exports come first, because they show when a device
/// was last connected.
pub const QUERIES: &str = "
    user export alice --app APP
    user export bob --app APP
    user export carol --app APP
    user export dave --app APP
    user erasures --app APP
    user list --app APP
    user bans --app APP
    group list --app APP
    reports list --app APP
    permissions show --app APP
    GET /APP/users/alice/unread
    GET /APP/users/bob/conversations
    --as alice@APP thread list bob
    --as alice@APP group bans external:order
    --as carol@APP history group:external:order
    --as bob@APP history group:external:old
    webhook dead-letters dead --app APP
    webhook list --app APP
    --as alice@APP conversations
    --as bob@APP conversations
    --as carol@APP conversations
    --as alice@APP history bob
    --as bob@APP history alice
    --as dave@APP history bob
    --as bob@APP history group:hikers
    --as carol@APP history group:hikers
    --as bob@APP history group:book-club
    --as alice@APP thread list group:hikers
    --as alice@APP pins group:hikers
    --as alice@APP pins bob
    --as dave@APP pins bob
    --as bob@APP search the
    --as bob@APP history group:news
    --as bob@APP group members hikers
    --as bob@APP group members news
    --as bob@APP blocked
    --as bob@APP account-data list
    --as bob@APP profile show alice
    --as alice@APP media list
    --as alice@APP media quota";

/// The commands of a script for an app.
#[must_use]
pub fn lines(script: &str, app: &str) -> Vec<String> {
    let lines = script.trim().lines();
    lines.map(|it| it.trim().replace("APP", app)).collect()
}
