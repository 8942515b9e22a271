//! Judges the certificates: those that the nodes serve, and the Secrets that a restarted pod would load. It does no I/O.

use chat_admin::{CertificateReport, CertificateState};
use rustls::{InconsistentKeys, crypto::aws_lc_rs::default_provider, sign::CertifiedKey};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};

use crate::{
    cluster::Cluster,
    crd::TlsMode,
    finding::{Finding, Verdict},
    member::Member,
    observed::Observed,
};

/// The setting of the certificate that clients see.
const OF_CLIENTS: &str = "tls.certificate";

/// The condition `TLSReady`.
pub(crate) fn verdict(cluster: &Cluster, observed: &Observed) -> Verdict {
    let stored = match client_secret(cluster, observed) {
        Ok(stored) => stored,
        Err(problem) => return (Some(false), problem),
    };
    let problem = foreign_key(cluster, observed)
        .or_else(|| expired_node_secret(cluster, observed))
        .or_else(|| {
            observed
                .members
                .iter()
                .find_map(|it| unusable(it, |_| true))
        });
    if let Some(problem) = problem {
        return (Some(false), problem);
    }
    let reports = observed.members.iter().flat_map(|it| &it.certificates);
    let served = reports.filter(|it| it.setting == OF_CLIENTS);
    let shown = served.max_by_key(|it| (it.state == CertificateState::ExpiresSoon, &it.detail));
    let finding = shown.map_or(stored, |it| {
        Finding::new("CertificateValid", format!("The served {}.", it.detail))
    });
    (Some(true), finding)
}

/// Why no client can connect, if no pod that accepts clients serves a valid certificate.
pub(crate) fn refuses_all_clients(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    // The proxy has a certificate of its own.
    if cluster.spec.listeners.is_behind_proxy() && observed.has_current_template(cluster) {
        return None;
    }
    let accepting = observed.members.iter().filter(|it| it.accepts_clients());
    let problems = accepting.map(|it| unusable(it, |it| it.setting == OF_CLIENTS));
    problems.collect::<Option<Vec<_>>>()?.into_iter().next()
}

fn unusable(member: &Member, is_meant: impl Fn(&CertificateReport) -> bool) -> Option<Finding> {
    let mut reports = member.certificates.iter().filter(|it| is_meant(it));
    reports.find_map(|report| {
        let reason = match report.state {
            CertificateState::Expired => "CertificateExpired",
            CertificateState::NotYetValid => "CertificateNotYetValid",
            _ => return None,
        };
        let (pod, setting, detail) = (&member.name, &report.setting, &report.detail);
        let message = format!(
            "Pod {pod} refuses new connections, because its {setting} is not valid: {detail}."
        );
        Some(Finding::new(reason, message))
    })
}

/// The nodes keep their previous certificate then, and a new pod does not start.
pub(crate) fn foreign_key(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    let name = cluster.client_tls_secret();
    let data = observed.secret(&name)?;
    let pem = |entry| Some(data.get(entry)?.trim_start_matches('\u{feff}').as_bytes());
    let certificate = CertificateDer::from_pem_slice(pem("tls.crt")?).ok()?;
    let key = PrivateKeyDer::from_pem_slice(pem("tls.key")?).ok();
    let pair = key.map(|it| CertifiedKey::from_der(vec![certificate], it, &default_provider()));
    let mismatch = rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch);
    pair.is_none_or(|it| it.is_err_and(|it| it == mismatch)).then(|| {
        let message = format!(
            "The entry tls.key of the Secret {name} is not the key of its certificate, so no node loads them and no pod can restart. Replace both."
        );
        Finding::new("KeyMismatch", message)
    })
}

/// The operator cannot ask nodes whose certificate has expired, so this reads its Secret.
fn expired_node_secret(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    let name = cluster.node_tls_secret();
    let expiry = crate::credentials::expiry(observed.secret(&name)?.get("tls.crt")?)?;
    (expiry <= observed.now).then(|| {
        let message = format!(
            "The nodes' certificate in the Secret {name} expired at {expiry}, so a restarted pod cannot join. The operator renews it while spec.reconcile is Active."
        );
        Finding::new("CertificateExpired", message)
    })
}

/// The state of the Secret with the certificate that clients see.
pub(crate) fn client_secret(cluster: &Cluster, observed: &Observed) -> Result<Finding, Finding> {
    let name = cluster.client_tls_secret();
    let Some(pem) = observed
        .secret(&name)
        .and_then(|mut data| data.remove("tls.crt"))
    else {
        let advice = match cluster.spec.tls.mode {
            TlsMode::SelfSigned => "The operator issues it.".to_owned(),
            TlsMode::CertManager => {
                format!("cert-manager issues it: see kubectl describe certificate {name}.")
            }
            TlsMode::Secret => "Create it with kubectl create secret tls.".to_owned(),
        };
        let message = format!("The Secret {name} has no certificate. {advice}");
        return Err(Finding::new("CertificateMissing", message));
    };
    match crate::credentials::expiry(&pem) {
        None => Err(Finding::new(
            "CertificateInvalid",
            format!(
                "The entry tls.crt of the Secret {name} does not begin with a PEM certificate. Replace it."
            ),
        )),
        Some(expiry) if expiry <= observed.now => Err(Finding::new(
            "CertificateExpired",
            format!("The certificate in the Secret {name} expired at {expiry}. Replace it."),
        )),
        Some(expiry) => Ok(Finding::new(
            "CertificateValid",
            format!("The certificate in the Secret {name} is valid until {expiry}."),
        )),
    }
}
