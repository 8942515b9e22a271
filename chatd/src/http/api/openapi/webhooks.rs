//! Describes the requests that the cluster makes to an app's webhooks.

use serde_json::{Value, json};

use crate::workers::webhooks::payload::EventType;

fn named(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

fn object(required: &[&str], properties: Value) -> Value {
    let mut object = json!({"type": "object", "required": required});
    object["properties"] = properties;
    object
}

/// Adds the section `webhooks`, and a schema for the `data` of each kind of event.
pub(super) fn describe(document: &mut Value) {
    let (id, text, flag) = (
        named("Id"),
        json!({"type": "string"}),
        json!({"type": "boolean"}),
    );
    let user = named("WebhookUser");
    let schemas = &mut document["components"]["schemas"];
    let mut event = object(&["id"], schemas["Event"]["properties"].clone());
    event["description"] = "A message, an operation or a change of a group. It has only its ids once its text is gone.".into();
    for part in schemas["Event"]["allOf"].as_array().into_iter().flatten() {
        for (name, schema) in part["properties"].as_object().into_iter().flatten() {
            event["properties"][name] = schema.clone();
        }
    }
    for (name, schema) in [("recipient", &user), ("group", &id), ("blocked", &flag)] {
        event["properties"][name] = schema.clone();
    }
    schemas["WebhookEvent"] = event;
    schemas["WebhookUser"] = object(&["id"], json!({"id": id, "name": text}));
    schemas["WebhookPush"] = object(
        &[
            "conversation",
            "msg_id",
            "sender",
            "preview",
            "device",
            "recipient",
        ],
        json!({"conversation": id, "msg_id": id, "sender": user, "preview": text, "device": id,
            "provider": text, "token": text, "recipient": user, "group": id}),
    );
    schemas["WebhookReport"] = object(
        &["id", "message", "reporter", "author"],
        json!({"id": text, "message": id, "reporter": user, "author": user, "group": id}),
    );
    let texts = object(&["field", "text"], json!({"field": text, "text": text}));
    schemas["HookQuestion"] = object(
        &["sender"],
        json!({"sender": user, "conversation": id, "group": id, "recipient": user, "content": named("Content"),
            "encrypted": flag, "mentions": {"type": "array", "items": id}, "texts": {"type": "array", "items": texts},
            "target": id, "reply_to": id, "thread": id}),
    );
    schemas["HookAnswer"] = object(
        &["action"],
        json!({"action": {"type": "string", "enum": ["allow", "reject", "replace"]}, "reason": text, "content": named("Content")}),
    );
    for kind in EventType::ALL {
        let name = json!(kind);
        document["webhooks"][name.as_str().unwrap_or_default()] = json!({"post": operation(kind)});
    }
}

fn operation(kind: EventType) -> Value {
    let (summary, data) = match kind {
        EventType::MessageCreated => ("A message was committed.", "WebhookEvent"),
        EventType::MessageEdited => ("A message was edited.", "WebhookEvent"),
        EventType::MessageDeleted => ("A message was deleted for everyone.", "WebhookEvent"),
        EventType::MessageReacted => ("A reaction was added or removed.", "WebhookEvent"),
        EventType::GroupChanged => ("A group was created or changed.", "WebhookEvent"),
        EventType::PushNeeded => ("A device needs a notification.", "WebhookPush"),
        EventType::ReportCreated => ("A user has reported a message.", "WebhookReport"),
        EventType::BeforeSend => (
            "A message or an edit waits for the app's decision.",
            "HookQuestion",
        ),
        EventType::BeforePublish => ("Another text waits for the app's decision.", "HookQuestion"),
    };
    let body = object(
        &["type", "timestamp", "app", "data"],
        json!({"type": {"type": "string", "enum": [kind]}, "timestamp": {"type": "string", "format": "date-time"},
            "app": {"type": "string"}, "data": named(data)}),
    );
    let headers = [
        ("webhook-id", "The event's id, which is the same in every attempt."),
        ("webhook-timestamp", "The time of the attempt, in seconds since 1970."),
        ("webhook-signature", "The signature of Standard Webhooks."),
    ]
    .map(|(name, description)| {
        json!({"name": name, "in": "header", "required": true, "description": description, "schema": {"type": "string"}})
    });
    let response = match data {
        "HookQuestion" => {
            json!({"description": "The decision.", "content": {"application/json": {"schema": named("HookAnswer")}}})
        }
        _ => {
            json!({"description": "The event is delivered. After any other status it is sent again."})
        }
    };
    json!({"summary": summary, "tags": ["webhooks"], "parameters": headers, "responses": {"2XX": response},
        "requestBody": {"required": true, "content": {"application/json": {"schema": body}}}})
}
