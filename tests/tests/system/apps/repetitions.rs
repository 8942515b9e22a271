//! Tests that a repeated deletion or erasure spares what has taken the place of its target.

use chat_tests::{scratch, wait::until};
use serde_json::{Value, json};

use super::backend::{message, one_node, text};

const KEY: &str = "Idempotency-Key: 5d0c3b7a-9e2d-4c18-8a55-000000000001\r\n";

#[test]
fn a_repeated_deletion_gets_its_first_answer_and_leaves_a_new_group_alone() {
    let folder = scratch::folder().unwrap();
    let (_node, api) = one_node(folder.path(), &[]);
    let path = "/groups/external:order-7";
    let create = |buyers: usize| {
        let members = Vec::from_iter((0..buyers).map(|it| format!("buyer-{it}")));
        api.post("/groups", json!({"external_id": "order-7", "name": "Order", "owner": "seller", "members": members}))
    };
    let delete = |key| api.call_with("DELETE", path, key, &Value::Null).0;
    // So many members take several steps.
    create(999);
    assert_eq!([delete(KEY), delete(KEY), delete("")], [204, 204, 404]);
    create(1);
    assert_eq!(delete(KEY), 204);
    assert_eq!(api.get(path)["members"], 2);
}

#[test]
fn a_deletion_that_overlaps_the_creation_finds_no_group_or_removes_all_members() {
    let folder = scratch::folder().unwrap();
    let (_node, api) = one_node(folder.path(), &[]);
    for order in 0..20 {
        let path = format!("/groups/external:{order}");
        let group = json!({"external_id": order.to_string(), "name": "Order", "owner": "seller", "members": ["buyer"]});
        std::thread::scope(|scope| {
            scope.spawn(|| api.post("/groups", group));
            until("the group is deleted", || {
                api.call("DELETE", &path, &Value::Null).0 == 204
            });
        });
        let (_, page) = api.call("GET", &format!("{path}/members"), &Value::Null);
        assert!(!page.to_string().contains("buyer"), "{page}");
    }
}

#[test]
fn an_erasure_says_that_a_name_had_no_account_and_its_repetition_spares_a_new_one() {
    let folder = scratch::folder().unwrap();
    let (_node, api) = one_node(folder.path(), &[]);
    api.post("/messages", message("bob", "Alice", "hello"));
    let erase = |name: &str| {
        let path = format!("/users/{name}/erasures");
        api.call_with("POST", &path, KEY, &json!({"messages": true}))
            .1
    };
    assert_eq!(erase("alice")["no_account_found"], true);
    let first = erase("Alice");
    assert_eq!(first["no_account_found"], Value::Null);
    until("the name is free", || {
        !api.get(&format!("/erasures/{}", text(&first["id"])))["removed_ms"].is_null()
    });
    api.put("/users/Alice", json!({"display_name": "another"}));
    assert_eq!(erase("Alice")["id"], first["id"]);
    assert_eq!(api.get("/users/Alice")["display_name"], "another");
}
