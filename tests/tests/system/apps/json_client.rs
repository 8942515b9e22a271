//! A blocking client that speaks the current protocol in JSON, and keeps every frame that it gets.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use chat_tests::{node::Node, socket::Socket};
use chat_wire::codec::Encoding;
use serde_json::{Value, json};

pub(crate) struct User {
    socket: Socket,
    pub(crate) id: Value,
    pub(crate) frames: Vec<Value>,
    req: u32,
}

impl User {
    /// Connects a device, which gets its whole inbox.
    pub(crate) fn connect(node: &Node, name: &str, device: u64) -> Self {
        let capabilities = chat_proto::capability::Capability::ALL.map(|it| it.name());
        let capabilities = Vec::from_iter(capabilities.into_iter().filter(|it| *it != "read_only"));
        Self::with(node, name, device, &capabilities)
    }

    pub(crate) fn with(node: &Node, name: &str, device: u64, capabilities: &[&str]) -> Self {
        let mut user = Self {
            socket: Socket::connect(node, Encoding::Json),
            id: Value::Null,
            frames: Vec::new(),
            req: 0,
        };
        let hello = json!({"minVersion": 1, "maxVersion": 1, "token": format!("dev:{name}"), "device": device.to_string(),
            "capabilities": capabilities, "resume": {}, "eventCredits": 1_000});
        user.tell("hello", &hello);
        user.id =
            user.wait(|it| it["welcome"].is_object() || it["error"].is_object())["welcome"]["user"]
                .take();
        user
    }

    pub(crate) fn tell(&mut self, kind: &str, body: &Value) {
        self.write(&json!({kind: body}));
    }

    fn write(&mut self, frame: &Value) {
        self.socket.queue_payload(frame.to_string().as_bytes());
        self.socket.flush();
    }

    /// The first frame that matches, whenever it has come.
    pub(crate) fn wait(&mut self, matches: impl Fn(&Value) -> bool) -> Value {
        let mut at = 0;
        loop {
            if at == self.frames.len() {
                self.frames
                    .push(serde_json::from_slice(&self.socket.next_payload()).unwrap());
            }
            if matches(&self.frames[at]) {
                return self.frames[at].clone();
            }
            at += 1;
        }
    }

    pub(crate) fn wait_for_text(&mut self, text: &str) -> Value {
        self.wait(|it| it.to_string().contains(text))
    }

    pub(crate) fn has_seen(&self, text: &str) -> bool {
        self.frames.iter().any(|it| it.to_string().contains(text))
    }

    /// The frame that answers a request. An empty `opId` or `clientMsgId` becomes a new id.
    pub(crate) fn ask(&mut self, kind: &str, mut body: Value) -> Value {
        for id in body
            .as_object_mut()
            .unwrap()
            .iter_mut()
            .filter(|it| it.0.ends_with("Id") && it.1 == "")
        {
            *id.1 = STANDARD.encode(uuid::Uuid::now_v7()).into();
        }
        self.req += 1;
        let req = self.req;
        self.write(&json!({"req": req, kind: body}));
        let answer = self.wait(|it| it["req"] == req);
        self.tell("credit", &json!({"lane": "LANE_BULK", "n": 1}));
        answer
    }

    /// The body of the answer to a request that must succeed.
    #[track_caller]
    pub(crate) fn must(&mut self, kind: &str, body: Value) -> Value {
        let answer = self.ask(kind, body);
        assert!(answer["error"].is_null(), "{kind}: {answer}");
        let mut fields = answer.as_object().unwrap().iter();
        fields.find(|it| it.0 != "req").unwrap().1.clone()
    }

    /// Sends to a name or a group's id, with the further fields of `send`. Returns the message's id.
    #[track_caller]
    pub(crate) fn send(&mut self, to: &Value, mut send: Value) -> Value {
        let is_group = to.as_str().unwrap().parse::<u64>().is_ok();
        send["to"] = if is_group {
            json!({"group": to})
        } else {
            json!({"name": to})
        };
        send["clientMsgId"] = "".into();
        self.must("send", send)["msgId"].take()
    }

    #[track_caller]
    pub(crate) fn say(&mut self, to: &Value, text: &str) -> Value {
        self.send(to, json!({"content": {"text": text}}))
    }

    pub(crate) fn react(&mut self, conversation: &Value, message: &Value, emoji: &str) -> Value {
        self.ask(
            "react",
            json!({"opId": "", "conversation": conversation, "msgId": message, "emoji": emoji}),
        )
    }

    /// Stores a small file, and returns its path.
    pub(crate) fn upload(&mut self, node: &Node, id: u64, mut create: Value) -> String {
        (create["id"], create["sizeBytes"]) = (id.to_string().into(), "4".into());
        let url = self.must("mediaCreate", create)["parts"][0]["url"].take();
        let path = |url: &Value| {
            format!(
                "/v1/{}",
                url.as_str().unwrap().split_once("/v1/").unwrap().1
            )
        };
        let put = chat_tests::http::request(node.address(), "PUT", &path(&url), "", b"file");
        assert_eq!(put.unwrap().status, 200);
        path(&self.must("mediaFinish", json!({"id": id.to_string()}))["file"]["url"])
    }
}
