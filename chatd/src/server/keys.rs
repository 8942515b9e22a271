//! Generates the keys of `chatd --auto-configure` in the data directory.

use anyhow::Result;
use aws_lc_rs::signature::Ed25519KeyPair;

use super::data::Data;
use crate::base::tls;
use crate::settings::Settings;
use crate::settings::automatic::{ADMIN_TOKEN, SIGNING_KEY};

/// Generates the certificate, the admin token and the key that signs tokens, unless they exist.
///
/// # Errors
/// If the data directory is in use or cannot be written.
pub fn generate(settings: &Settings) -> Result<()> {
    let data = Data::open(&settings.data, rand::random)?;
    tls::dev_files(data.folder())?;
    if !data.path().join(SIGNING_KEY).try_exists()? {
        // OpenSSL 3.0 reads only version 1 of PKCS#8.
        let document = Ed25519KeyPair::generate()?.to_pkcs8v1()?;
        let key = rcgen::KeyPair::try_from(document.as_ref())?.serialize_pem();
        data.folder().replace(SIGNING_KEY, key.as_bytes())?;
    }
    if !data.path().join(ADMIN_TOKEN).try_exists()? {
        let token = format!("{:032x}\n", rand::random::<u128>());
        data.folder().replace(ADMIN_TOKEN, token.as_bytes())?;
    }
    tracing::info!(
        data = %settings.data.display(),
        "--auto-configure: the server API issues the tokens; create its key with `chatctl api-key create`"
    );
    Ok(())
}
