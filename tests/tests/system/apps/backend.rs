//! An app's backend for the tests: a client of the server API, and an HTTP endpoint on loopback.

use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU16, Ordering},
    },
};

use chat_tests::{
    cluster, http,
    node::{Node, Options, authorization},
    port::own_port,
    programs::stdout,
    wait::until,
};
use serde_json::{Value, json};

/// A client of one node's server API.
#[derive(Clone, Debug)]
pub(crate) struct Api {
    pub(crate) address: SocketAddr,
    pub(crate) key: String,
    pub(crate) app: String,
    /// The folder of the state of `chatctl`.
    pub(crate) folder: PathBuf,
}

/// The options of a node with a server API and an admin token, and a client with the development key.
pub(crate) fn options(folder: &Path, settings: &[&str]) -> (Options, Api) {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, own_port().unwrap()));
    let options = Options::default()
        .with_admin_token()
        .set(&[&format!("api.listen={address}")]);
    let (key, app) = ("chatd_dev".into(), "default".into());
    let folder = folder.to_owned();
    (
        options.set(settings),
        Api {
            address,
            key,
            app,
            folder,
        },
    )
}

pub(crate) fn one_node(folder: &Path, settings: &[&str]) -> (Node, Api) {
    let (options, api) = options(folder, &[&["cluster.shards=4"][..], settings].concat());
    (Node::start_with(options).unwrap(), api)
}

/// A finalized cluster.
pub(crate) fn three_nodes(folder: &Path, settings: &[&str]) -> (Vec<Node>, Vec<Api>) {
    let (all, apis): (Vec<_>, Vec<_>) = (0..3).map(|_| options(folder, settings)).unzip();
    let nodes = cluster::start_each(cluster::configure_each(folder, all).unwrap()).unwrap();
    until("the cluster is finalized", || {
        admin(&nodes[0], "POST", "/v1/finalize", &json!({})).0 == 200
    });
    for api in &apis {
        until("every node knows it", || {
            api.call("GET", "/webhooks", &Value::Null).0 == 200
        });
    }
    (nodes, apis)
}

pub(crate) fn admin(node: &Node, method: &str, path: &str, body: &Value) -> (u16, Value) {
    request(node.admin(), method, path, &authorization(), body)
}

/// One request. A body that is not JSON is returned as a string.
pub(crate) fn request(
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &str,
    body: &Value,
) -> (u16, Value) {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let response = http::request(address, method, path, headers, body.as_bytes()).unwrap();
    let body = serde_json::from_slice(&response.body).unwrap_or_else(|_| response.text().into());
    (response.status, body)
}

impl Api {
    /// Runs chatctl against a node, and returns its standard output.
    pub(crate) fn chatctl(&self, node: &Node, arguments: &[&str]) -> String {
        let mut chatctl = node.chatctl().unwrap();
        chatctl.env("CHATCTL_STATE", self.folder.join("chatctl"));
        chatctl.env("CHATCTL_API", self.address.to_string());
        stdout(chatctl.args(arguments)).unwrap().trim().to_owned()
    }

    pub(crate) fn call(&self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        self.call_with(method, path, "", body)
    }

    pub(crate) fn call_with(
        &self,
        method: &str,
        path: &str,
        headers: &str,
        body: &Value,
    ) -> (u16, Value) {
        let path = format!("/server/v1/apps/{}{path}", self.app);
        let headers = format!("Authorization: Bearer {}\r\n{headers}", self.key);
        request(self.address, method, &path, &headers, body)
    }

    #[track_caller]
    pub(crate) fn ok(&self, method: &str, path: &str, body: Value) -> Value {
        let (status, answer) = self.call(method, path, &body);
        assert!(
            matches!(status, 200 | 204),
            "{method} {path} {body}: {status} {answer}"
        );
        drop(body);
        answer
    }

    #[track_caller]
    pub(crate) fn post(&self, path: &str, body: Value) -> Value {
        self.ok("POST", path, body)
    }

    #[track_caller]
    pub(crate) fn put(&self, path: &str, body: Value) -> Value {
        self.ok("PUT", path, body)
    }

    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> Value {
        self.ok("GET", path, Value::Null)
    }

    /// The status and the error code of a request.
    pub(crate) fn error(&self, method: &str, path: &str, body: &Value) -> (u16, String) {
        let (status, answer) = self.call(method, path, body);
        (
            status,
            answer["error"]["code"]
                .as_str()
                .unwrap_or_default()
                .to_owned(),
        )
    }

    /// All items of a list, read two at a time.
    pub(crate) fn all(&self, path: &str) -> Vec<Value> {
        let (mut items, mut cursor) = (Vec::new(), Some(String::new()));
        while let Some(after) = cursor {
            let page = self.get(&format!("{path}?limit=2&cursor={after}"));
            assert!(page["items"].as_array().unwrap().len() <= 2);
            items.extend(page["items"].as_array().unwrap().clone());
            cursor = page["next_cursor"].as_str().map(String::from);
        }
        items
    }
}

pub(crate) fn message(from: &str, to: &str, text: &str) -> Value {
    json!({"from": from, "to": {"user": to}, "content": {"text": text}})
}

pub(crate) fn text(value: &Value) -> &str {
    value
        .as_str()
        .unwrap_or_else(|| panic!("{value} is no string"))
}

/// A request that the endpoint has answered.
#[derive(Clone, Debug)]
pub(crate) struct Received {
    pub(crate) path: String,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: Vec<u8>,
    pub(crate) status: u16,
}

impl Received {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }
}

/// Chooses the status and the body of a response.
type Decide = fn(&Endpoint, &Received) -> (u16, String);

/// An HTTP server that records requests. With status 0 it closes connections without an answer. It never
/// answers a request whose path or body has the word `hanging`, and a 429 asks for a wait of an hour.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) url: String,
    status: Arc<AtomicU16>,
    decide: Option<Decide>,
    received: Arc<Mutex<Vec<Received>>>,
}

impl Endpoint {
    pub(crate) fn start(status: u16) -> Self {
        Self::listen(status, None)
    }

    pub(crate) fn deciding(decide: Decide) -> Self {
        Self::listen(200, Some(decide))
    }

    fn listen(status: u16, decide: Option<Decide>) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let endpoint = Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            status: Arc::new(status.into()),
            decide,
            received: Arc::default(),
        };
        let own = endpoint.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let own = own.clone();
                std::thread::spawn(move || own.answer(stream));
            }
        });
        endpoint
    }

    pub(crate) fn answer_with(&self, status: u16) {
        self.status.store(status, Ordering::SeqCst);
    }

    pub(crate) fn received(&self) -> Vec<Received> {
        self.received.lock().unwrap().clone()
    }

    /// Waits for the first request that matches.
    #[track_caller]
    pub(crate) fn wait_for(&self, what: &str, matches: impl Fn(&Received) -> bool) -> Received {
        until(what, || self.received().iter().any(&matches));
        self.received().into_iter().find(matches).unwrap()
    }

    fn answer(&self, stream: TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let pairs = head.iter().filter_map(|line| line.split_once(": "));
        let headers: BTreeMap<_, _> = pairs
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        let mut body = vec![0; headers.get("content-length")?.parse().ok()?];
        reader.read_exact(&mut body).ok()?;
        let (path, status) = (
            head[0].split(' ').nth(1)?.to_owned(),
            self.status.load(Ordering::SeqCst),
        );
        let hangs = (path.clone() + &String::from_utf8_lossy(&body)).contains("hanging");
        // Like some push services, it quotes the request in an error.
        let reason = format!("{{\"reason\":\"Status{status}\",\"path\":\"{path}\"}}");
        let wait = if status == 429 { 3_600 } else { 0 };
        let received = Received {
            path,
            headers,
            body,
            status,
        };
        self.received.lock().unwrap().push(received.clone());
        if hangs {
            return reader.read_exact(&mut [0]).ok();
        }
        let (status, reason) = self
            .decide
            .map_or((status, reason), |it| it(self, &received));
        let length = reason.len();
        let response = format!(
            "HTTP/1.1 {status} X\r\nLocation: /moved\r\nRetry-After: {wait}\r\n\
             Content-Length: {length}\r\nConnection: close\r\n\r\n{reason}"
        );
        (status != 0)
            .then(|| reader.get_mut().write_all(response.as_bytes()))?
            .ok()
    }
}
