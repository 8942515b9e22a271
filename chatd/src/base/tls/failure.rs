//! Says in plain words why a client's TLS handshake failed, over TCP or QUIC.

use std::io;

use rustls::AlertDescription;

/// QUIC carries a TLS alert as this error code plus the alert's number (RFC 9001, section 4.8).
const QUIC_ALERT_BASE: u64 = 0x100;

/// Describes a failed handshake over TCP. A connection that merely ended has no description.
pub(crate) fn handshake_failure(error: &io::Error) -> Option<String> {
    if error.kind() == io::ErrorKind::QuotaExceeded {
        return Some("the client's TLS handshake is too large".into());
    }
    Some(match error.get_ref()?.downcast_ref()? {
        rustls::Error::AlertReceived(alert) => rejection(*alert),
        rustls::Error::NoApplicationProtocol => {
            "the client does not offer http/1.1 in ALPN; WebSocket over HTTP/2 is not supported"
                .into()
        }
        rustls::Error::PeerIncompatible(reason) => {
            format!("the client shares no TLS version or algorithm with this node ({reason:?})")
        }
        other => other.to_string(),
    })
}

/// Describes a failed QUIC handshake. A connection that merely ended has no description.
pub(crate) fn quic_handshake_failure(error: &quinn::ConnectionError) -> Option<String> {
    match error {
        quinn::ConnectionError::ConnectionClosed(close) => {
            let alert = u64::from(close.error_code).checked_sub(QUIC_ALERT_BASE)?;
            Some(rejection(u8::try_from(alert).ok()?.into()))
        }
        quinn::ConnectionError::TransportError(error) => Some(format!("QUIC: {error}")),
        _ => None,
    }
}

fn rejection(alert: AlertDescription) -> String {
    let reason = match alert {
        AlertDescription::CertificateExpired => "the client finds the certificate expired",
        AlertDescription::UnknownCA => "the client does not trust the certificate's CA",
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateRevoked
        | AlertDescription::DecryptError => "the client rejects the certificate",
        _ => "the client aborted the handshake",
    };
    format!("{reason} (TLS alert {alert:?})")
}
