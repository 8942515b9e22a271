//! Tests that nobody learns who has reported a message.

use super::*;
use crate::apps::json_client::User;

#[test]
fn a_deletion_in_the_name_of_a_reporter_is_shown_in_another_name() {
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(folder.path(), &[]);
    let [mut rita, mut mallory] = ["rita", "mallory"].map(|it| User::connect(&node, it, 1));
    let group = json!({"name": "street", "owner": "olga", "members": ["rita", "mallory"]});
    let group = api.post("/groups", group)["id"].take();
    for (to, conversation, shown) in [
        (group.clone(), group, "@server"),
        (json!("rita"), mallory.id.clone(), "mallory"),
    ] {
        let id = mallory.say(&to, "a threat");
        rita.wait_for_text(text(&id));
        rita.must(
            "report",
            json!({"conversation": conversation, "msgId": id, "reason": "rude"}),
        );
        let path = format!(
            "/users/rita/conversations/{}/messages/{}",
            text(&conversation),
            text(&id)
        );
        api.ok("DELETE", &path, Value::Null);
        let deletion = |frame: &Value| {
            let mut events = frame["event"]["events"].as_array()?.iter();
            events.find(|it| it["operation"]["target"] == id).cloned()
        };
        let frame = mallory.wait(|it| deletion(it).is_some());
        assert_eq!(deletion(&frame).unwrap()["senderName"], shown);
    }
}
