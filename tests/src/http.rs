//! The HTTP client of the tests and benchmarks. It blocks, opens one connection for each request, and
//! sends paths and headers as they are given, so a test can also send what a library would correct.

use std::{
    io::{self, BufRead, BufReader, Write as _},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use crate::wait::{SHORT_TIMEOUT, TIMEOUT};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A whole response.
#[derive(Debug, Default)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The status line and the headers, with the empty line that ends them.
    pub head: String,
    /// The body, without chunked encoding.
    pub body: Vec<u8>,
}

impl Response {
    /// The value of a header, which is empty if the header is missing.
    #[must_use]
    pub fn header(&self, name: &str) -> &str {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(": "));
        let found = headers.find(|(it, _)| it.eq_ignore_ascii_case(name));
        found.map_or("", |(_, value)| value)
    }

    /// The body as text.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// Returns the status and the text of a GET.
///
/// # Errors
/// As for [`request`].
pub fn get(address: SocketAddr, path: &str, headers: &str) -> io::Result<(u16, String)> {
    let response = request_within(SHORT_TIMEOUT, address, "GET", path, headers, b"")?;
    Ok((response.status, response.text()))
}

/// Like [`get`], within the timeout of the operator's probes.
///
/// # Errors
/// As for [`request`].
pub fn probe(address: SocketAddr, path: &str) -> io::Result<(u16, String)> {
    let response = request_within(Duration::from_secs(2), address, "GET", path, "", b"")?;
    Ok((response.status, response.text()))
}

/// Makes one request. Each line of `headers` ends with CRLF, and `Host` is added if it is missing.
///
/// # Errors
/// If the server does not send a whole response in time.
pub fn request(
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &str,
    body: &[u8],
) -> io::Result<Response> {
    request_within(TIMEOUT, address, method, path, headers, body)
}

/// Like [`request`], with a timeout for each read and write.
///
/// # Errors
/// As for [`request`].
pub fn request_within(
    timeout: Duration,
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &str,
    body: &[u8],
) -> io::Result<Response> {
    let mut head = format!("{method} {path} HTTP/1.1\r\nConnection: close\r\n{headers}");
    if !headers.to_ascii_lowercase().contains("host:") {
        head += &format!("Host: {address}\r\n");
    }
    if method != "GET" || !body.is_empty() {
        head += &format!("Content-Length: {}\r\n", body.len());
    }
    let mut stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    // A server may answer and close before it has read an oversized request.
    drop(stream.write_all(&[head.as_bytes(), b"\r\n", body].concat()));
    read_response(BufReader::new(stream), method == "HEAD")
}

/// Stops at the end of the body, because SeaweedFS sometimes leaves the connection open.
fn read_response(mut stream: impl BufRead, is_head: bool) -> io::Result<Response> {
    let mut response = Response::default();
    while !response.head.ends_with("\r\n\r\n") {
        response.head += &read_line(&mut stream)?;
    }
    let status = response.head.split(' ').nth(1).unwrap_or_default();
    response.status = status.parse().map_err(io::Error::other)?;
    let length = response.header("content-length").parse();
    if response.header("transfer-encoding") == "chunked" {
        loop {
            let size = usize::from_str_radix(read_line(&mut stream)?.trim(), 16);
            let mut chunk = vec![0; size.map_err(io::Error::other)?];
            if chunk.is_empty() {
                break;
            }
            stream.read_exact(&mut chunk)?;
            response.body.append(&mut chunk);
            read_line(&mut stream)?;
        }
    } else if let Ok(length) = length
        && !is_head
        && response.status != 304
    {
        response.body = vec![0; length];
        stream.read_exact(&mut response.body)?;
    } else {
        stream.read_to_end(&mut response.body)?;
    }
    Ok(response)
}

fn read_line(stream: &mut impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    match stream.read_line(&mut line)? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(line),
    }
}
