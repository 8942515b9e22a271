//! The part of wire/proto/chat.proto that the loads use, so that chatd and the gateway have the
//! same client and write about as many bytes. Ids are signed here, as those of PostgreSQL are.

use bytes::Bytes;
use prost::{Message, Oneof};

/// A frame, ready for the socket.
pub fn encode(req: u32, body: Body) -> Bytes {
    let body = Some(body);
    Frame { req, body }.encode_to_vec().into()
}

#[derive(Message)]
pub struct Frame {
    #[prost(uint32, tag = "1")]
    pub req: u32,
    #[prost(oneof = "Body", tags = "2, 6, 16, 17, 20, 24, 25, 28, 32, 44")]
    pub body: Option<Body>,
}

#[derive(Oneof)]
pub enum Body {
    #[prost(message, tag = "2")]
    Hello(Hello),
    #[prost(message, tag = "6")]
    Welcome(Welcome),
    #[prost(message, tag = "16")]
    Send(Send),
    #[prost(message, tag = "17")]
    Ack(Ack),
    #[prost(message, tag = "20")]
    HistoryGet(HistoryGet),
    #[prost(message, tag = "24")]
    Sent(Sent),
    #[prost(message, tag = "25")]
    EventBatch(EventBatch),
    #[prost(message, tag = "28")]
    HistoryPage(HistoryPage),
    #[prost(message, tag = "32")]
    GroupCreate(GroupCreate),
    #[prost(message, tag = "44")]
    GroupState(GroupState),
}

#[derive(Message)]
pub struct Hello {
    #[prost(string, tag = "3")]
    pub token: String,
    #[prost(sfixed64, tag = "4")]
    pub device: i64,
    #[prost(message, tag = "6")]
    pub resume: Option<Ack>,
}

#[derive(Message)]
pub struct Welcome {
    #[prost(sfixed64, tag = "3")]
    pub user: i64,
}

#[derive(Message)]
pub struct Send {
    #[prost(bytes, tag = "1")]
    pub client_msg_id: Vec<u8>,
    #[prost(message, tag = "2")]
    pub to: Option<Target>,
    #[prost(bytes, tag = "5")]
    pub content: Vec<u8>,
}

#[derive(Message)]
pub struct Target {
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(sfixed64, tag = "3")]
    pub group: i64,
}

#[derive(Message)]
pub struct Sent {
    #[prost(bytes, tag = "1")]
    pub client_msg_id: Vec<u8>,
    #[prost(int64, tag = "2")]
    pub msg_id: i64,
}

#[derive(Message)]
pub struct Ack {
    #[prost(int64, tag = "1")]
    pub inbox_seq: i64,
}

#[derive(Message)]
pub struct EventBatch {
    #[prost(message, repeated, tag = "1")]
    pub events: Vec<Event>,
}

#[derive(Clone, Message)]
pub struct Event {
    #[prost(int64, tag = "1")]
    pub inbox_seq: i64,
    #[prost(sfixed64, tag = "2")]
    pub conversation: i64,
    #[prost(int64, tag = "4")]
    pub ts_ms: i64,
    #[prost(sfixed64, tag = "5")]
    pub sender: i64,
    #[prost(message, tag = "8")]
    pub message: Option<Payload>,
}

#[derive(Clone, Message)]
pub struct Payload {
    #[prost(bytes, tag = "1")]
    pub content: Vec<u8>,
    #[prost(bytes, tag = "5")]
    pub client_msg_id: Vec<u8>,
}

#[derive(Message)]
pub struct HistoryGet {
    #[prost(sfixed64, tag = "1")]
    pub conversation: i64,
    #[prost(uint32, tag = "4")]
    pub limit: u32,
}

#[derive(Message)]
pub struct HistoryPage {
    #[prost(message, repeated, tag = "2")]
    pub events: Vec<Event>,
}

#[derive(Message)]
pub struct GroupCreate {
    #[prost(string, repeated, tag = "3")]
    pub members: Vec<String>,
}

#[derive(Message)]
pub struct GroupState {
    #[prost(sfixed64, tag = "1")]
    pub group: i64,
}
