//! The rules of `auth.apps`, which say who may sign the tokens of an app.

use std::str::FromStr;

/// A key or an issuer that may sign tokens of an app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signer {
    /// The app; `*` stands for every one.
    pub app: String,
    /// The key or issuer that may sign.
    pub by: By,
}

/// The signer that a rule names: a key or an issuer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum By {
    /// The key of this name.
    Key(String),
    /// The issuer of this name, with any key.
    Issuer(String),
}

impl Signer {
    pub(crate) fn covers(&self, app: &str, kid: Option<&str>, issuer: Option<&str>) -> bool {
        (self.app == "*" || self.app == app)
            && match &self.by {
                By::Key(key) => kid == Some(key),
                By::Issuer(name) => issuer == Some(name),
            }
    }
}

impl FromStr for Signer {
    type Err = ();

    /// `<app>=kid:<key>` or `<app>=iss:<issuer>`.
    fn from_str(text: &str) -> Result<Self, ()> {
        let by_key = text.split_once("=kid:");
        let by_issuer = text.split_once("=iss:");
        let (app, by) = match (by_key, by_issuer) {
            (Some((app, key)), None) if !key.is_empty() => (app, By::Key(key.into())),
            (None, Some((app, name))) if !name.is_empty() => (app, By::Issuer(name.into())),
            _ => return Err(()),
        };
        let app = Some(app).filter(|app| !app.is_empty()).ok_or(())?;
        Ok(Self {
            app: app.into(),
            by,
        })
    }
}
