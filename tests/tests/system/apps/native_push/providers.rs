//! APNs, FCM and Google's token server on loopback, written from the providers' documentation.
//!
//! They verify credentials, headers and sizes. The start of a device token chooses any other error.

use std::{
    collections::HashSet,
    net::Ipv4Addr,
    path::Path,
    sync::{Arc, Mutex},
    time::Instant,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{
    Method, Response,
    body::Incoming,
    http::request::Parts,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use jsonwebtoken::{Algorithm, DecodingKey, Validation, get_current_timestamp};
use rcgen::KeyPair;
use rustls_pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use tokio::{net::TcpListener, runtime::Runtime};
use tokio_rustls::TlsAcceptor;

/// A device without the app. Later requests are throttled, so that a node which keeps the token sends again.
pub(super) const DEAD: &str = "dead";
/// A device for which each notification is throttled once.
pub(super) const BUSY: &str = "b5";
/// A busy device whose first request meets an error of Apple's servers.
pub(super) const UNLUCKY: &str = "b500";
/// A device for which every payload is too large, which none of chatd's really is.
pub(super) const SMALL: &str = "5a";
pub(super) const MAX_PAYLOAD_BYTES: usize = 4_096;

// The names in docs/apps/native-push.md.
pub(super) const APNS_KEY: &str = "AuthKey_ABC123DEFG.p8";
pub(super) const FCM_KEY: &str = "service-account.json";
const KEY_ID: &str = "ABC123DEFG";
const TEAM_ID: &str = "DEF123GHIJ";
const TOPIC: &str = "com.example.chat";
const ACCOUNT: &str = "chatd@example-chat.iam.gserviceaccount.com";

/// A request for a device, with the status of its response.
#[derive(Clone, Debug)]
pub(super) struct Push {
    pub provider: &'static str,
    pub device: String,
    pub credential: String,
    pub body: Value,
    pub bytes: usize,
    pub status: u16,
    pub at: Instant,
}

/// A status, and the provider's name for the error.
type Verdict = (u16, &'static str);

struct State {
    apns_key: DecodingKey,
    fcm_key: DecodingKey,
    access_tokens: Vec<String>,
    expired: HashSet<String>,
    pushes: Vec<Push>,
}

/// The running servers.
pub(super) struct Providers {
    /// The settings that direct a node to them.
    pub settings: [String; 3],
    state: Arc<Mutex<State>>,
    _runtime: Runtime,
}

impl Providers {
    /// Starts the servers, and writes the keys that they accept into a folder.
    pub(super) fn start(folder: &Path) -> Self {
        let runtime = Runtime::new().unwrap();
        let bind = || runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
        let listeners = [bind().unwrap(), bind().unwrap()];
        let [apple, google] = listeners.each_ref().map(|it| it.local_addr().unwrap());

        let apns_key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        std::fs::write(folder.join(APNS_KEY), p8(&apns_key)).unwrap();
        let fcm_key = KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap();
        let account = json!({
            "type": "service_account", "project_id": "example-chat", "private_key_id": "1f", "client_email": ACCOUNT,
            "private_key": fcm_key.serialize_pem(), "token_uri": format!("https://{google}/token"),
        });
        std::fs::write(folder.join(FCM_KEY), format!("{account:#}")).unwrap();
        let identity = rcgen::generate_simple_self_signed(["127.0.0.1".into()]).unwrap();
        let ca_file = folder.join("providers.pem");
        std::fs::write(&ca_file, identity.cert.pem()).unwrap();

        let state = Arc::new(Mutex::new(State {
            apns_key: DecodingKey::from_ec_der(apns_key.public_key_raw()),
            fcm_key: DecodingKey::from_rsa_der(fcm_key.public_key_raw()),
            access_tokens: Vec::new(),
            expired: HashSet::new(),
            pushes: Vec::new(),
        }));
        for (listener, protocol) in listeners.into_iter().zip(["h2", "http/1.1"]) {
            let key = PrivateKeyDer::Pkcs8(identity.signing_key.serialize_der().into());
            let mut tls = chat_tests::tls::server()
                .with_no_client_auth()
                .with_single_cert(vec![identity.cert.der().clone()], key)
                .unwrap();
            tls.alpn_protocols = vec![protocol.into()];
            runtime.spawn(serve(listener, Arc::new(tls).into(), Arc::clone(&state)));
        }
        Self {
            settings: [
                format!("push.apns_url=https://{apple}"),
                format!("push.fcm_url=https://{google}"),
                format!("webhooks.ca_file={}", ca_file.display()),
            ],
            state,
            _runtime: runtime,
        }
    }

    pub(super) fn pushes(&self) -> Vec<Push> {
        self.state.lock().unwrap().pushes.clone()
    }

    /// Lets every provider token and access token expire that has been used.
    pub(super) fn expire_tokens(&self) {
        let used = self.pushes().into_iter().map(|it| it.credential);
        self.state.lock().unwrap().expired.extend(used);
    }
}

/// A key as Apple writes it: the inner structure names the curve again, and the last line has no line break.
fn p8(key: &KeyPair) -> String {
    let der = key.serialized_der();
    let (algorithm, curve) = (&der[3..27], &der[17..27]);
    let (private, public) = (&der[31..68], &der[68..]);
    let parts: [&[u8]; 7] = [
        b"\x30\x81\x93",
        algorithm,
        b"\x04\x79\x30\x77",
        private,
        b"\xa0\x0a",
        curve,
        public,
    ];
    let der = parts.concat();
    let lines: Vec<_> = der.chunks(48).map(|it| STANDARD.encode(it)).collect();
    let lines = lines.join("\n");
    format!("-----BEGIN PRIVATE KEY-----\n{lines}\n-----END PRIVATE KEY-----")
}

/// Serves APNs to a client that has negotiated HTTP/2, and Google's two services to any other.
async fn serve(listener: TcpListener, tls: TlsAcceptor, state: Arc<Mutex<State>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let (tls, state) = (tls.clone(), Arc::clone(&state));
        tokio::spawn(async move {
            let stream = tls.accept(stream).await.ok()?;
            let is_apns = stream.get_ref().1.alpn_protocol() == Some(b"h2");
            let service = service_fn(move |it| respond(Arc::clone(&state), is_apns, it));
            let stream = TokioIo::new(stream);
            if is_apns {
                let server = http2::Builder::new(TokioExecutor::new());
                server.serve_connection(stream, service).await.ok()
            } else {
                let server = http1::Builder::new();
                server.serve_connection(stream, service).await.ok()
            }
        });
    }
}

async fn respond(
    state: Arc<Mutex<State>>,
    is_apns: bool,
    request: hyper::Request<Incoming>,
) -> hyper::Result<Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    let mut state = state.lock().unwrap();
    let (status, body) = match head.uri.path() {
        _ if head.method != Method::POST => (405, Value::Null),
        _ if is_apns => state.apns(&head, &body),
        "/token" => state.grant(&head, &body),
        "/v1/projects/example-chat/messages:send" => state.fcm(&head, &body),
        _ => (404, Value::Null),
    };
    let mut response = Response::builder().status(status);
    if status == 429 && !is_apns {
        response = response.header("retry-after", "1");
    }
    let body = Some(body).filter(|it| !it.is_null());
    let body = body.map(|it| it.to_string()).unwrap_or_default();
    Ok(response.body(body.into()).unwrap())
}

fn header<'a>(head: &'a Parts, name: &str) -> &'a str {
    head.headers.get(name).map_or("", |it| it.to_str().unwrap())
}

fn is_recent(issued: &Value) -> bool {
    let now = get_current_timestamp();
    (issued.as_u64()).is_some_and(|it| (now - 3_600..=now).contains(&it))
}

impl Push {
    fn new(provider: &'static str, credential: Option<&str>, body: &[u8]) -> Self {
        Self {
            provider,
            device: String::new(),
            credential: credential.unwrap_or_default().to_owned(),
            body: serde_json::from_slice(body).unwrap_or_default(),
            bytes: body.len(),
            status: 0,
            at: Instant::now(),
        }
    }

    fn id(&self) -> [&Value; 2] {
        [
            &self.body["msg_id"],
            &self.body["message"]["data"]["msg_id"],
        ]
    }
}

impl State {
    /// The verdict on a valid request, from the provider's names for the three errors of a device.
    fn of_device(&self, push: &Push, [gone, throttled, too_large]: [Verdict; 3]) -> Verdict {
        let is_same = |it: &&Push| (it.provider, &it.device) == (push.provider, &push.device);
        let mut earlier = self.pushes.iter().filter(is_same);
        match &push.device {
            it if it.starts_with(SMALL) || push.bytes > MAX_PAYLOAD_BYTES => too_large,
            it if it.starts_with(DEAD) => earlier.next().map_or(gone, |_| throttled),
            it if it.starts_with(BUSY) && earlier.all(|it| it.id() != push.id()) => throttled,
            _ => (200, ""),
        }
    }

    fn apns(&mut self, head: &Parts, body: &[u8]) -> (u16, Value) {
        let token = header(head, "authorization").strip_prefix("bearer ");
        let mut push = Push::new("apns", token, body);
        let device = head.uri.path().strip_prefix("/3/device/");
        push.device = device.unwrap_or_default().to_owned();
        let mut validation = Validation::new(Algorithm::ES256);
        validation.set_required_spec_claims(&["iss"]);
        validation.set_issuer(&[TEAM_ID]);
        let token = jsonwebtoken::decode::<Value>(&push.credential, &self.apns_key, &validation);
        let token = token.ok();
        let token = token.filter(|it| it.header.kid.as_deref() == Some(KEY_ID));
        let expiration = header(head, "apns-expiration").parse::<u64>();
        let (status, reason) = match token {
            None => (403, "InvalidProviderToken"),
            Some(it) if !is_recent(&it.claims["iat"]) => (403, "ExpiredProviderToken"),
            _ if self.expired.contains(&push.credential) => (403, "ExpiredProviderToken"),
            _ if device.is_none() => (404, "BadPath"),
            _ if header(head, "apns-topic") != TOPIC => (400, "TopicDisallowed"),
            _ if header(head, "apns-push-type") != "alert" => (400, "InvalidPushType"),
            _ if header(head, "apns-collapse-id").len() > 64 => (400, "BadCollapseId"),
            _ if expiration.is_err() => (400, "BadExpirationDate"),
            _ if !push.body["aps"].is_object() => (400, "PayloadEmpty"),
            _ if push.device == UNLUCKY && self.pushes.iter().all(|it| it.device != UNLUCKY) => {
                (500, "InternalServerError")
            }
            _ if push.device.bytes().all(|it| it == b'0') => (400, "BadDeviceToken"),
            _ => self.of_device(
                &push,
                [
                    (410, "Unregistered"),
                    (429, "TooManyRequests"),
                    (413, "PayloadTooLarge"),
                ],
            ),
        };
        self.pushes.push(Push { status, ..push });
        let error = (status != 200).then(|| json!({"reason": reason}));
        (status, error.unwrap_or_default())
    }

    fn grant(&mut self, head: &Parts, form: &[u8]) -> (u16, Value) {
        let form = String::from_utf8_lossy(form).replace("%3A", ":");
        let field = |name: &str| form.split('&').find_map(|it| it.strip_prefix(name));
        if header(head, "content-type") != "application/x-www-form-urlencoded"
            || field("grant_type=") != Some("urn:ietf:params:oauth:grant-type:jwt-bearer")
        {
            return (400, json!({"error": "unsupported_grant_type"}));
        }
        let mut validation = Validation::new(Algorithm::RS256);
        validation.set_required_spec_claims(&["iss", "aud", "exp"]);
        validation.set_issuer(&[ACCOUNT]);
        validation.set_audience(&["https://oauth2.googleapis.com/token"]);
        let assertion = field("assertion=").unwrap_or_default();
        let assertion = jsonwebtoken::decode::<Value>(assertion, &self.fcm_key, &validation);
        let claims = assertion.map(|it| it.claims).unwrap_or_default();
        if !is_recent(&claims["iat"])
            || claims["exp"].as_u64() > claims["iat"].as_u64().map(|it| it + 3_600)
            || claims["scope"] != "https://www.googleapis.com/auth/firebase.messaging"
        {
            return (400, json!({"error": "invalid_grant"}));
        }
        let token = format!("ya29.{}", self.access_tokens.len());
        self.access_tokens.push(token.clone());
        let grant = json!({"access_token": token, "expires_in": 3_599, "token_type": "Bearer"});
        (200, grant)
    }

    fn fcm(&mut self, head: &Parts, body: &[u8]) -> (u16, Value) {
        let token = header(head, "authorization").strip_prefix("Bearer ");
        let mut push = Push::new("fcm", token, body);
        let message = &push.body["message"];
        push.device = message["token"].as_str().unwrap_or_default().to_owned();
        let mut data = message["data"].as_object().into_iter().flatten();
        let is_valid = header(head, "content-type") == "application/json"
            && message["token"].is_string() != message["topic"].is_string()
            && data.all(|(key, value)| value.is_string() && key != "from");
        let is_known = self.access_tokens.contains(&push.credential);
        let invalid = (400, "INVALID_ARGUMENT");
        let (status, code) = if !is_known || self.expired.contains(&push.credential) {
            (401, "UNAUTHENTICATED")
        } else if is_valid {
            let errors = [(404, "UNREGISTERED"), (429, "QUOTA_EXCEEDED"), invalid];
            self.of_device(&push, errors)
        } else {
            invalid
        };
        self.pushes.push(Push { status, ..push });
        let general = match status {
            200 => return (200, json!({"name": "projects/example-chat/messages/1"})),
            401 => return (401, json!({"error": {"code": 401, "status": code}})),
            404 => "NOT_FOUND",
            429 => "RESOURCE_EXHAUSTED",
            _ => code,
        };
        let detail = json!({"@type": "type.googleapis.com/google.firebase.fcm.v1.FcmError", "errorCode": code});
        let error = json!({"code": status, "status": general, "details": [detail]});
        (status, json!({"error": error}))
    }
}
