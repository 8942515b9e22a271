//! Protects the admin port against DNS rebinding by checking the host name of each request. A web
//! page can point its own name at this port and read the responses through an operator's browser, but
//! it cannot make the browser send a different name.
//!
//! IP addresses and `localhost` are always allowed, because only this machine can serve a page from
//! there. A request without a host name is allowed too, since it does not come from a browser.

use std::net::{IpAddr, Ipv6Addr};

use axum::{
    extract::Request,
    http::{header, uri::Authority},
};

/// The allowed host names, in lower case.
pub(super) struct Hosts(Vec<String>);

impl Hosts {
    pub(super) fn new(names: Vec<String>) -> Self {
        Self(
            names
                .into_iter()
                .map(|name| name.to_ascii_lowercase())
                .collect(),
        )
    }

    /// Whether every host name in the request's target and headers is allowed.
    pub(super) fn take(&self, request: &Request) -> bool {
        let in_target = request.uri().authority().map(|name| self.passes(name));
        let in_headers = request.headers().get_all(header::HOST).iter().map(|value| {
            let name = value.to_str().ok().and_then(|text| text.parse().ok());
            name.is_some_and(|name| self.passes(&name))
        });
        in_target.into_iter().chain(in_headers).all(|passes| passes)
    }

    fn passes(&self, authority: &Authority) -> bool {
        let host = authority.host();
        let v6 = || {
            host.strip_prefix('[')?
                .strip_suffix(']')?
                .parse::<Ipv6Addr>()
                .ok()
        };
        host.parse::<IpAddr>().is_ok()
            || v6().is_some()
            || host.eq_ignore_ascii_case("localhost")
            || self.0.iter().any(|name| host.eq_ignore_ascii_case(name))
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    fn takes(target: &str, hosts: &[&str]) -> bool {
        let mut request = Request::get(target);
        for host in hosts {
            request = request.header("Host", *host);
        }
        let hosts = Hosts::new(vec!["Chat.internal".into()]);
        hosts.take(&request.body(Body::empty()).unwrap())
    }

    #[test]
    fn a_web_page_cannot_reach_the_admin_port_under_its_own_host_name() {
        for good in [
            "127.0.0.1",
            "127.0.0.1:7444",
            "10.2.3.4:7444",
            "[::1]:7444",
            "[::1]",
            "localhost",
            "LocalHost:7444",
            "chat.internal:7444",
        ] {
            assert!(takes("/metrics", &[good]), "{good}");
        }
        for bad in [
            "evil.example",
            "evil.example:7444",
            "127.0.0.1.evil.example",
            "localhost.evil.example",
            "notlocalhost",
            "chat.internal.evil.example",
            "0x7f.1",
            "",
            "a b",
            "[::1",
        ] {
            assert!(!takes("/metrics", &[bad]), "{bad}");
        }
        assert!(takes("/metrics", &[]), "HTTP/1.0 of a probe");
        assert!(!takes("/metrics", &["localhost", "evil.example"]));
        assert!(!takes("http://evil.example/metrics", &["localhost"]));
        assert!(takes("http://localhost/metrics", &["localhost"]));
    }
}
