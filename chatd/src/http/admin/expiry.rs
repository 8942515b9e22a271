//! Reports certificates that have expired or soon will, in the log and for `GET /v1/refusals`.
//!
//! A node starts with an expired certificate, because it reloads the file once that is renewed.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use chat_admin::{CertificateReport, CertificateState};
use rustls_pki_types::{CertificateDer, UnixTime};
use x509_parser::certificate::X509Certificate;

use super::state::Admin;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How often the log repeats an unchanged problem.
const LOG_INTERVAL: Duration = Duration::from_secs(3_600);
const WARNING_S: i64 = 14 * 86_400;
/// A warning needs less than a fifth of the lifetime left, because short-lived certificates are renewed at a third.
const WARNING_LIFETIME_DIVISOR: i64 = 5;

/// The state of each certificate chain in use.
pub(super) fn reports(admin: &Admin) -> Vec<CertificateReport> {
    let sources = &admin.parts.gauges;
    let client = &sources.client_certificate;
    let own = &sources.admin_certificate;
    let peer = admin.membership().map(|it| it.certificates().chain());
    let now_s = i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX);
    [
        ("tls.certificate", client.as_ref().map(|it| it.chain())),
        ("admin.certificate", own.as_ref().map(|it| it.chain())),
        ("peer.certificate", peer),
    ]
    .into_iter()
    .filter_map(|(setting, chain)| report(setting, &chain?, now_s))
    .collect()
}

/// Logs each change to a problem at once, and repeats it every hour.
pub(crate) async fn log_problems(admin: Arc<Admin>) {
    let mut logged: BTreeMap<String, (String, Instant)> = BTreeMap::new();
    let mut ticks = tokio::time::interval(CHECK_INTERVAL);
    loop {
        ticks.tick().await;
        for report in reports(&admin) {
            let setting = report.setting;
            let detail = report.detail;
            let is_repeat =
                |(last, at): &(String, Instant)| *last == detail && at.elapsed() < LOG_INTERVAL;
            if logged.get(&setting).is_some_and(is_repeat) {
                continue;
            }
            match report.state {
                CertificateState::Valid | CertificateState::Unknown => {}
                CertificateState::ExpiresSoon => {
                    tracing::warn!(setting, detail, "a certificate expires soon: renew it");
                }
                CertificateState::Expired => tracing::error!(
                    setting,
                    detail,
                    "a certificate has expired, so new TLS connections fail: renew it"
                ),
                CertificateState::NotYetValid => tracing::error!(
                    setting,
                    detail,
                    "a certificate is not valid yet, so new TLS connections fail: check the clock"
                ),
            }
            logged.insert(setting, (detail, Instant::now()));
        }
    }
}

/// Describes the certificate of the chain that is in the worst state, or else the leaf.
fn report(setting: &str, chain: &[CertificateDer<'_>], now_s: i64) -> Option<CertificateReport> {
    let parsed = chain
        .iter()
        .filter_map(|der| Some(x509_parser::parse_x509_certificate(der).ok()?.1));
    let (state, detail) = parsed
        .map(|certificate| describe(&certificate, now_s))
        .min_by_key(|(state, _)| match state {
            CertificateState::Expired | CertificateState::NotYetValid => 0,
            CertificateState::ExpiresSoon => 1,
            CertificateState::Valid | CertificateState::Unknown => 2,
        })?;
    Some(CertificateReport {
        setting: setting.into(),
        state,
        detail,
    })
}

fn describe(certificate: &X509Certificate<'_>, now_s: i64) -> (CertificateState, String) {
    let validity = certificate.validity();
    let start = validity.not_before;
    let end = validity.not_after;
    let left_s = end.timestamp() - now_s;
    let lifetime_s = end.timestamp() - start.timestamp();
    let (state, verb, date) = if left_s < 0 {
        (CertificateState::Expired, "expired on", end)
    } else if now_s < start.timestamp() {
        (CertificateState::NotYetValid, "is not valid before", start)
    } else if left_s < WARNING_S.min(lifetime_s / WARNING_LIFETIME_DIVISOR) {
        (CertificateState::ExpiresSoon, "expires on", end)
    } else {
        (CertificateState::Valid, "is valid until", end)
    };
    let subject = certificate.subject();
    (state, format!("certificate '{subject}' {verb} {date}"))
}

#[cfg(test)]
mod tests {
    use CertificateState::{Expired, ExpiresSoon, NotYetValid, Valid};

    use super::*;

    /// 2030-01-01, when the certificates of these tests become valid.
    const START_S: i64 = 1_893_456_000;

    fn certificate(days: u64) -> CertificateDer<'static> {
        let mut parameters = rcgen::CertificateParams::default();
        parameters.not_before = rcgen::date_time_ymd(2030, 1, 1);
        parameters.not_after = parameters.not_before + Duration::from_secs(days * 86_400);
        let key = rcgen::KeyPair::generate().unwrap();
        parameters.self_signed(&key).unwrap().into()
    }

    fn state(chain: &[u64], day: i64) -> CertificateState {
        let chain: Vec<_> = chain.iter().copied().map(certificate).collect();
        report("", &chain, START_S + day * 86_400).unwrap().state
    }

    #[test]
    fn the_warning_comes_after_the_usual_time_of_renewal() {
        let states = [-1, 0, 75, 77, 91].map(|day| state(&[90], day));
        assert_eq!(states, [NotYetValid, Valid, Valid, ExpiresSoon, Expired]);
        assert_eq!([4, 5].map(|day| state(&[6], day)), [Valid, ExpiresSoon]);
    }

    #[test]
    fn an_expired_intermediate_counts() {
        assert_eq!(state(&[90, 10], 11), Expired);
    }
}
