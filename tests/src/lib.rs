//! Support code for whole-system tests: real conversations ([`dataset`]) and their [`replay`], a
//! consistency [`checker`], real server processes ([`node`]), a raw [`socket`] client, and the [`history`]
//! of an inbox for linearizability checks.

pub mod bucket;
pub mod cgroup;
pub mod chatter;
pub mod checker;
pub mod cluster;
pub mod dataset;
pub mod disk;
pub mod features;
pub mod frames;
pub mod history;
pub mod http;
pub mod members;
pub mod network;
pub mod node;
pub mod port;
pub mod programs;
pub mod python;
pub mod relay;
pub mod replay;
pub mod s3;
pub mod scratch;
pub mod size;
pub mod skip;
pub mod socket;
pub mod tls;
pub mod token;
pub mod wait;
pub mod websocket;
