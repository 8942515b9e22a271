//! Decides which URLs and IP addresses webhooks and push notifications may be sent to. It protects the
//! node's own network from server-side request forgery (SSRF).
//!
//! A URL is checked when it is registered. The addresses of its host are checked again for every
//! connection, because DNS can change in between.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The longest URL.
pub const MAX_URL_BYTES: usize = 2048;

/// Which destinations are allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Whether plain HTTP, loopback and private networks are allowed.
    pub allow_private: bool,
    /// The setting behind `allow_private`, for error messages.
    pub setting: &'static str,
}

/// The parts of an allowed URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    /// Whether the scheme is `https`.
    pub tls: bool,
    /// A name in lower case, or an IP address without brackets.
    pub host: String,
    /// The given port, or that of the scheme.
    pub port: u16,
    /// The path and the query.
    pub target: String,
}

impl Url {
    /// The value of the `Host` header, which omits a default port.
    #[must_use]
    pub fn authority(&self) -> String {
        let host = if self.host.contains(':') {
            format!("[{}]", self.host)
        } else {
            self.host.clone()
        };
        match (self.tls, self.port) {
            (true, 443) | (false, 80) => host,
            (_, port) => format!("{host}:{port}"),
        }
    }

    /// The scheme, host and port.
    #[must_use]
    pub fn origin(&self) -> String {
        let scheme = if self.tls { "https" } else { "http" };
        format!("{scheme}://{}", self.authority())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    Public,
    Private,
    /// Link-local, cloud metadata, multicast and reserved addresses.
    Forbidden,
}

impl Policy {
    /// Parses a URL, and checks all that can be known without DNS.
    pub fn url(self, text: &str) -> Result<Url, String> {
        let url = parse(text)?;
        if !url.tls && !self.allow_private {
            return Err(format!(
                "the URL must use https://, unless {} is set",
                self.setting
            ));
        }
        if let Ok(address) = url.host.parse() {
            self.address(address)?;
        } else if url.host.trim_end_matches('.').rsplit('.').next() == Some("localhost") {
            self.address(Ipv4Addr::LOCALHOST.into())?;
        }
        Ok(url)
    }

    /// Checks an address before a connection is made to it.
    pub fn address(self, address: IpAddr) -> Result<(), String> {
        let class = match address {
            IpAddr::V4(address) => class_v4(address),
            IpAddr::V6(address) => class_v6(address),
        };
        match class {
            Class::Private if !self.allow_private => Err(format!(
                "{address} is a private or loopback address: use a public one, or set {}",
                self.setting
            )),
            Class::Forbidden => Err(format!(
                "{address} is a link-local, metadata or reserved address, which is never allowed: \
                 use another host"
            )),
            Class::Public | Class::Private => Ok(()),
        }
    }
}

fn parse(text: &str) -> Result<Url, String> {
    const FORM: &str = "write it like https://example.com/hooks";
    let invalid = |cause: &str| format!("the URL {cause}: {FORM}");
    if text.len() > MAX_URL_BYTES {
        return Err(format!("the URL is longer than {MAX_URL_BYTES} bytes"));
    }
    if !text
        .bytes()
        .all(|it| it.is_ascii_graphic() && !b"\\<>\"`".contains(&it))
    {
        return Err(invalid(
            "has spaces or other characters that need percent-encoding",
        ));
    }
    let (scheme, rest) = text.split_once("://").unwrap_or_default();
    let tls = scheme.eq_ignore_ascii_case("https");
    if !tls && !scheme.eq_ignore_ascii_case("http") {
        return Err(invalid("does not begin with https://"));
    }
    let rest = rest.split('#').next().unwrap_or_default();
    let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    if authority.contains('@') {
        return Err(invalid("may not contain a user name or password"));
    }
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => (host, port.parse().ok().filter(|it| *it > 0)),
        _ => (authority, Some(if tls { 443 } else { 80 })),
    };
    Ok(Url {
        tls,
        host: parse_host(host).ok_or_else(|| invalid("has no valid host"))?,
        port: port.ok_or_else(|| invalid("has no valid port"))?,
        target: format!("/{}", target.trim_prefix('/')),
    })
}

fn parse_host(host: &str) -> Option<String> {
    if let Some(inner) = host.strip_prefix('[') {
        return Some(
            inner
                .strip_suffix(']')?
                .parse::<Ipv6Addr>()
                .ok()?
                .to_string(),
        );
    }
    let name = host.trim_suffix('.');
    let is_label = |label: &str| {
        let is_allowed = |it: u8| it.is_ascii_alphanumeric() || it == b'-' || it == b'_';
        !label.is_empty() && label.bytes().all(is_allowed)
    };
    // Resolvers read a name such as 2130706433 or 0x7f.1 as an IPv4 address.
    let last = name.rsplit('.').next()?.to_ascii_lowercase();
    let is_numeric = last.starts_with("0x") || last.bytes().all(|it| it.is_ascii_digit());
    let is_valid = host.parse::<Ipv4Addr>().is_ok() || !is_numeric && name.split('.').all(is_label);
    is_valid.then(|| host.to_ascii_lowercase())
}

const fn class_v4(address: Ipv4Addr) -> Class {
    match address.octets() {
        [0 | 224..=255, ..]
        | [169, 254, ..]
        | [192, 0, 0 | 2, _]
        | [198, 51, 100, _]
        | [203, 0, 113, _]
        // The metadata services of Alibaba Cloud and Azure.
        | [100, 100, 100, 200]
        | [168, 63, 129, 16] => Class::Forbidden,
        [10 | 127, ..] | [172, 16..=31, ..] | [192, 168, ..] | [100, 64..=127, ..] | [198, 18 | 19, ..] => {
            Class::Private
        }
        _ => Class::Public,
    }
}

const fn class_v6(address: Ipv6Addr) -> Class {
    let [.., a, b, c, d] = address.octets();
    match address.segments() {
        // IPv4-mapped and NAT64 addresses lead to the IPv4 address that they contain.
        [0, 0, 0, 0, 0, 0xffff, ..] | [0x64, 0xff9b, 0, 0, 0, 0, ..] => {
            class_v4(Ipv4Addr::new(a, b, c, d))
        }
        // The metadata services of AWS and Google Cloud, Teredo, documentation and 6to4.
        [0xfd00, 0xec2, ..] | [0xfd20, 0xce, ..] | [0x2001, 0 | 0xdb8, ..] | [0x2002, ..] => {
            Class::Forbidden
        }
        [0, 0, 0, 0, 0, 0, 0, 1] | [0xfc00..=0xfdff, ..] => Class::Private,
        [0x2000..=0x3fff, ..] => Class::Public,
        _ => Class::Forbidden,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn policy(allow_private: bool) -> Policy {
        Policy {
            allow_private,
            setting: "webhooks.allow_private",
        }
    }

    /// Whether the URL is allowed by default, and whether it is with `allow_private`.
    fn allowed(url: &str) -> [bool; 2] {
        [false, true].map(|private| policy(private).url(url).is_ok())
    }

    #[test]
    fn private_hosts_need_the_setting_and_metadata_hosts_are_never_allowed() {
        let public =
            "example.com example.com. 93.184.216.34 172.32.0.1 [2606:4700::1] [64:ff9b::808:808]";
        let private = "localhost a.LOCALHOST. 127.0.0.1 127.9.9.9 10.0.0.1 172.16.0.1 172.31.255.255 \
            192.168.1.1 100.64.0.1 [::1] [fd12::1] [::ffff:10.0.0.1] [64:ff9b::7f00:1]";
        let never = "169.254.169.254 0.0.0.0 224.0.0.1 255.255.255.255 100.100.100.200 168.63.129.16 \
            [::] [fe80::1] [ff02::1] [fd00:ec2::254] [::ffff:169.254.169.254] [::127.0.0.1] \
            [2002:7f00:1::] 2130706433 0x7f.1 0x7f000001 127.1 0177.0.0.1 127.0.0.1. \
            user@example.com example.com:0 example.com:99999 [::1 a..b a\\b :443";
        for (hosts, expected) in [
            (public, [true; 2]),
            (private, [false, true]),
            (never, [false; 2]),
        ] {
            for host in hosts.split_whitespace() {
                assert_eq!(allowed(&format!("https://{host}/x")), expected, "{host}");
            }
        }
    }

    #[test]
    fn only_https_is_allowed_by_default() {
        assert_eq!(allowed("http://example.com"), [false, true]);
        let long = format!("https://example.com/{}", "x".repeat(MAX_URL_BYTES));
        for url in [
            "",
            "example.com",
            "file:///x",
            "https://a/b c",
            "https://a/\r\nX: y",
            &long,
        ] {
            assert_eq!(allowed(url), [false; 2], "{url}");
        }
    }

    #[test]
    fn a_url_is_split_for_the_request() {
        for (text, origin, target) in [
            ("HTTPS://Example.com:443", "https://example.com", "/"),
            (
                "https://example.com?a=b@c#d",
                "https://example.com",
                "/?a=b@c",
            ),
            ("http://[::1]:8080/a/b", "http://[::1]:8080", "/a/b"),
        ] {
            let url = policy(true).url(text).unwrap();
            assert_eq!((&*url.origin(), &*url.target), (origin, target));
        }
    }
}
