//! Completes the OpenAPI document that is generated from the routes with what they have in common: path
//! parameters, the idempotency key, the security scheme and the error responses. It also reshapes
//! the schemas from which generators would make awkward clients.

use serde_json::{Value, json};
use utoipa::{OpenApi, openapi};

use super::error::ErrorResponse;

mod webhooks;

const ERRORS: [(&str, &str); 11] = [
    (
        "400",
        "A parameter or the body is not valid, or exceeds a limit.",
    ),
    ("401", "The API key is missing, wrong or revoked."),
    ("403", "The key belongs to another app or lacks the scope."),
    (
        "404",
        "The user, group, member or webhook does not exist in this app.",
    ),
    (
        "408",
        "The body has not arrived in time. Repeat the request.",
    ),
    (
        "409",
        "The request conflicts with the current state or with an earlier request.",
    ),
    ("413", "The body or the content is too large."),
    ("429", "The app has exceeded its rate limit at this node."),
    (
        "500",
        "The server has failed. The request may have taken effect.",
    ),
    (
        "503",
        "The cluster cannot serve the request now. Repeat it.",
    ),
    (
        "504",
        "The request took too long, and may have taken effect.",
    ),
];

#[derive(OpenApi)]
#[openapi(
    info(
        title = "chatd server API",
        description = "The API for an app's backend. Users are addressed by name, and 64-bit ids are strings."
    ),
    components(schemas(ErrorResponse))
)]
struct Document;

/// The document without routes.
pub(super) fn base() -> openapi::OpenApi {
    Document::openapi()
}

/// The document as it is served.
pub(super) fn complete(generated: &openapi::OpenApi) -> Value {
    let mut document = json!(generated);
    simplify_schemas(&mut document["components"]["schemas"]);
    webhooks::describe(&mut document);
    document["components"]["securitySchemes"] =
        json!({"key": {"type": "http", "scheme": "bearer"}});
    for (path, item) in document["paths"].as_object_mut().into_iter().flatten() {
        for (method, operation) in item.as_object_mut().into_iter().flatten() {
            let names = path
                .split('/')
                .filter_map(|part| part.strip_circumfix('{', '}'));
            let mut parameters: Vec<_> = names.map(path_parameter).collect();
            parameters.extend(
                operation["parameters"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .cloned(),
            );
            if method != "get"
                && !path.contains("/import/")
                && ["/groups", "/messages", "/pins", "/erasures"]
                    .iter()
                    .any(|it| path.contains(it))
            {
                parameters.push(idempotency_key());
            }
            operation["parameters"] = parameters.into();
            if let Some(security) = operation["security"].as_array_mut()
                && super::access::is_for_moderators(method, path)
            {
                security.push(json!({"key": [chat_admin::MODERATION_SCOPE]}));
            }
            // A generated Python client refuses a text of this type, but returns bytes of any type.
            if let Some(lines) =
                operation.pointer_mut("/responses/200/content/application~1x-ndjson")
            {
                lines["schema"]["format"] = "binary".into();
            }
            for (status, description) in ERRORS {
                let schema = json!({"$ref": "#/components/schemas/ErrorResponse"});
                operation["responses"][status] = json!({"description": description, "content": {"application/json": {"schema": schema}}});
            }
            for status in ["429", "503"] {
                operation["responses"][status]["headers"] = json!({"Retry-After": {
                    "description": "The seconds to wait before the request is repeated.",
                    "schema": {"type": "integer", "minimum": 1},
                }});
            }
        }
    }
    document
}

fn simplify_schemas(schemas: &mut Value) {
    let named = schemas.clone();
    for (name, schema) in schemas.as_object_mut().into_iter().flatten() {
        // A generic type such as `Page_Event` has a copy of its argument, which would become a second type.
        if let Some((_, argument)) = name.split_once('_') {
            for pointer in ["/properties/items/items", "/properties/result"] {
                if let Some(copy) = schema
                    .pointer_mut(pointer)
                    .filter(|it| **it == named[argument])
                {
                    *copy = json!({"$ref": format!("#/components/schemas/{argument}")});
                }
            }
        }
        // An enum has the fields of one variant in JSON. As `oneOf`, each variant would become a type with a number for a name.
        if let Some(variants) = schema.get("oneOf").and_then(Value::as_array) {
            let of_each = variants
                .iter()
                .filter_map(|it| it["properties"].as_object());
            let most = of_each.clone().map(serde_json::Map::len).max();
            let fields = Value::Object(of_each.flat_map(Clone::clone).collect());
            *schema = json!({
                "type": "object",
                "description": schema["description"],
                "properties": fields,
                "additionalProperties": false,
                "minProperties": 1,
                "maxProperties": most,
            });
        }
    }
}

fn path_parameter(name: &str) -> Value {
    let (description, schema) = match name {
        "app" | "user" | "webhook" => (
            format!("The name of the {name}, of at most 128 bytes."),
            json!({"type": "string", "minLength": 1, "maxLength": 128}),
        ),
        "kind" => (
            "A ban or a mute.".into(),
            json!({"$ref": "#/components/schemas/SanctionKind"}),
        ),
        "group" => ("The id of the group, or `external:` and the app's own id.".into(), json!({"type": "string"})),
        "conversation" => (
            "The id of the group or the other user, `external:` and the app's own id of the group, or `user:` and the other user's name.".into(),
            json!({"type": "string"}),
        ),
        "id" => ("The id of the user.".into(), json!({"$ref": "#/components/schemas/Id"})),
        "thread" => ("The id of the message that began the thread.".into(), json!({"$ref": "#/components/schemas/Id"})),
        "file" => ("The file's URL, or the 64 hexadecimal digits at its end.".into(), json!({"type": "string"})),
        "reaction" => ("The emoji or text of the reaction.".into(), json!({"type": "string"})),
        "report" => ("The id of the report.".into(), json!({"type": "string"})),
        _ => (
            format!("The id of the {name}."),
            json!({"$ref": "#/components/schemas/Id"}),
        ),
    };
    json!({"name": name, "in": "path", "required": true, "description": description, "schema": schema})
}

fn idempotency_key() -> Value {
    json!({
        "name": "Idempotency-Key",
        "in": "header",
        "description": "A UUID. A request that repeats it takes effect once.",
        "schema": {"type": "string", "format": "uuid"},
    })
}
