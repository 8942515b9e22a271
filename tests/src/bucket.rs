//! An S3 bucket in memory that records its requests, and that can refuse deletions and overwrites as an
//! immutability policy does. The real test server can do neither.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream},
    path::Path,
    sync::{Arc, Mutex, MutexGuard},
    thread,
};

use anyhow::{Context as _, Result};

/// The content of a bucket, its requests and its faults.
#[derive(Default)]
pub struct State {
    /// The objects by their keys.
    pub objects: BTreeMap<String, Vec<u8>>,
    /// The method, or LIST, and the key or prefix.
    pub requests: Vec<String>,
    /// The bytes in the bodies of all requests.
    pub uploaded_bytes: usize,
    /// The bytes in the bodies of all responses.
    pub downloaded_bytes: usize,
    /// Whether existing objects can be neither deleted nor overwritten.
    pub is_locked: bool,
    /// A folder for which every request is refused.
    pub denied: Option<&'static str>,
    /// The status with which a listing of versions fails.
    pub versions_status: Option<u16>,
}

/// A handle to a bucket.
#[derive(Clone, Default)]
pub struct Bucket(Arc<Mutex<State>>);

impl Bucket {
    /// Starts to serve, and returns the settings of a node that backs up to the bucket.
    ///
    /// # Errors
    /// If no port is free.
    pub fn serve(&self, key_file: &Path) -> Result<[String; 4]> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let (address, bucket) = (listener.local_addr()?, self.clone());
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let bucket = bucket.clone();
                thread::spawn(move || bucket.connection(&stream));
            }
        });
        Ok([
            "backup.url=s3://bucket".into(),
            format!("backup.s3_endpoint=http://{address}"),
            format!("backup.s3_access_key_file={}", key_file.display()),
            format!("backup.s3_secret_key_file={}", key_file.display()),
        ])
    }

    /// Locks the state. The bucket answers no request meanwhile.
    ///
    /// # Panics
    /// If a thread has panicked with the lock.
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no thread has panicked")
    }

    /// The keys that contain a text.
    pub fn keys(&self, with: &str) -> Vec<String> {
        let state = self.state();
        state
            .objects
            .keys()
            .filter(|it| it.contains(with))
            .cloned()
            .collect()
    }

    fn connection(&self, mut stream: &TcpStream) -> Result<()> {
        let mut reader = BufReader::new(stream);
        loop {
            let lines = reader.by_ref().lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|it| !it.is_empty()).collect();
            let words: Vec<_> = head.first().context("closed")?.split(' ').collect();
            let length = head
                .iter()
                .find_map(|it| it.strip_prefix("content-length: "));
            let mut body = vec![0; length.unwrap_or("0").parse()?];
            reader.read_exact(&mut body)?;
            self.state().uploaded_bytes += body.len();
            let (status, body) = self.state().answer(words[0], words[1], body);
            let head = format!(
                "HTTP/1.1 {status} -\r\nContent-Length: {}\r\nETag: \"1\"\r\n\
                 Last-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\r\n",
                body.len()
            );
            let body = if words[0] == "HEAD" { &[] } else { &body[..] };
            self.state().downloaded_bytes += body.len();
            stream.write_all(&[head.as_bytes(), body].concat())?;
        }
    }
}

impl State {
    fn answer(&mut self, method: &str, target: &str, body: Vec<u8>) -> (u16, Vec<u8>) {
        if self.denied.is_some_and(|it| target.contains(it)) {
            return (403, b"<Error><Code>AccessDenied</Code></Error>".into());
        }
        if let Some(status) = self.versions_status.filter(|_| target.contains("versions")) {
            return (status, Vec::new());
        }
        if let Some((_, query)) = target.split_once('?') {
            return (200, self.list(&query.replace("%2F", "/")).into());
        }
        let key = target.trim_start_matches("/bucket/");
        self.requests.push(format!("{method} {key}"));
        match (method, self.objects.get(key)) {
            ("PUT" | "DELETE", Some(_)) if self.is_locked => return (403, Vec::new()),
            ("PUT", _) => self.objects.insert(key.into(), body),
            ("DELETE", _) => self.objects.remove(key),
            (_, Some(object)) => return (200, object.clone()),
            (_, None) => return (404, Vec::new()),
        };
        (200, Vec::new())
    }

    fn list(&mut self, query: &str) -> String {
        let prefix = query.split('&').find_map(|it| it.strip_prefix("prefix="));
        let prefix = prefix.unwrap_or_default();
        self.requests.push(format!("LIST {prefix}"));
        let rows = self.objects.iter().filter_map(|(key, object)| {
            Some(match key.strip_prefix(prefix)?.split_once('/') {
                Some((name, _)) if query.contains("delimiter") => {
                    format!("<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>")
                }
                _ => format!(
                    "<Contents><Key>{key}</Key><Size>{}</Size>\
                     <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                    object.len()
                ),
            })
        });
        let rows = String::from_iter(BTreeSet::from_iter(rows));
        format!("<ListBucketResult>{rows}</ListBucketResult>")
    }
}
