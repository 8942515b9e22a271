//! Generates `docs/reference/configuration.md` from the table of settings.

use std::fmt::Write as _;

use super::table::{Row, SECTIONS, TABLE};
use super::variable;

const HEAD: &str = "\
# Configuration

This page is generated from the table in `chatd/src/settings/table.rs` (`cargo xtask generate`).

Settings come from one YAML file (`--config FILE` or `CHATD_CONFIG`), then the environment, then
flags; later sources take precedence. They are read once, at start-up, and `chatd --check-config`
validates them without starting a node. Every setting can be given as `--set section.name=value`,
and some have their own flag (`chatd --help`). Variables and flags separate list items with commas.
A blank variable counts as unset.

A number may have an exponent, as Helm renders it (`1e+06`). A setting in bytes also takes a size
(`512Mi`, `1.5Gi`, `10GB`), and a setting in ms or s takes a duration (`250ms`, `30s`, `1h30m`).
Text settings keep an unquoted number as it is written. Files may be UTF-8, with or without a byte
order mark, or UTF-16 with one.

```yaml
data: /var/lib/chatd
listen: 0.0.0.0:7443
auth:
  jwks_url: https://accounts.example.com/jwks.json
  issuer: https://accounts.example.com
  audience: chat
tls:
  certificate: /etc/chatd/tls.crt
  key: /etc/chatd/tls.key
edge:
  max_connections: 200000
```

The node raises its file descriptor limit as far as the system allows. Each WebSocket connection
needs one descriptor.
";

/// The page, in Markdown.
#[must_use]
pub fn reference() -> String {
    let mut page = String::from(HEAD);
    rows(&mut page, TABLE.iter().filter(|row| !row.key.contains('.')));
    for (section, doc) in SECTIONS {
        write!(page, "\n## {section}\n\n{}\n", sentence(doc)).expect("a String takes it");
        let prefix = format!("{section}.");
        rows(
            &mut page,
            TABLE.iter().filter(|row| row.key.starts_with(&prefix)),
        );
    }
    page
}

fn rows<'a>(page: &mut String, rows: impl Iterator<Item = &'a Row>) {
    page.push_str(
        "\n| Setting | Default | Unit | Values | Description |\n| --- | --- | --- | --- | --- |\n",
    );
    for row in rows {
        let default = if row.default.is_empty() {
            "none".to_owned()
        } else {
            format!("`{}`", row.default)
        };
        writeln!(
            page,
            "| `{}`<br>`{}` | {default} | {} | {} | {} |",
            row.key,
            variable(row),
            row.unit,
            row.bound.shown(""),
            sentence(row.doc)
        )
        .expect("a String takes it");
    }
}

fn sentence(lines: &[&str]) -> String {
    lines
        .iter()
        .map(|line| line.trim())
        .collect::<Vec<_>>()
        .join(" ")
        .replace('|', "\\|")
}
