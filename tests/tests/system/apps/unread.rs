//! Tests the server API's total of unread messages while conversations move.

use chat_tests::{scratch, wait::until};
use serde_json::json;

use super::backend::{message, one_node};

#[test]
fn every_conversation_counts_once_while_old_ones_get_messages() {
    const CUSTOMERS: usize = 450;
    const CHANNELS: usize = 12;
    let folder = scratch::folder().unwrap();
    let (_node, api) = one_node(folder.path(), &["cluster.shards=1"]);
    let from_customer = |at| message(&format!("customer-{at}"), "desk", "any news?");
    let mut messages = Vec::from_iter((0..CUSTOMERS).map(from_customer));
    // Their last messages do not fit one answer of the home.
    for _ in 0..CHANNELS {
        let channel = json!({"name": "news", "owner": "bot", "members": ["desk"], "channel": true});
        let to = json!({"group": api.post("/groups", channel)["id"]});
        messages.push(json!({"from": "bot", "to": to, "content": {"text": "a".repeat(8_000)}, "mentions": ["desk"]}));
    }
    messages[0]["mentions"] = json!(["desk"]);
    api.post("/messages/batch", json!({"messages": messages}));
    let all = CUSTOMERS + CHANNELS;
    let expected =
        json!({"messages": all, "conversations": all, "mentions": CHANNELS + 1, "complete": true});
    until("everything is counted", || {
        api.get("/users/desk/unread") == expected
    });
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for at in 0..100 {
                api.post("/messages", from_customer(at));
            }
        });
        while !writer.is_finished() {
            assert_eq!(api.get("/users/desk/unread")["conversations"], all);
        }
    });
}
