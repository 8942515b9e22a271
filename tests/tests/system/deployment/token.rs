//! `chatctl token`, against a node that has the matching JWKS.

use std::{
    fs::{self, File},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::{Command, Output},
};

use anyhow::{Result, ensure};
use chat_tests::{
    node::{Node, Options, binary},
    scratch,
    skip::skipped,
};
use rcgen::{KeyPair, PKCS_ED25519};

use crate::deployment::with_settings;

/// Runs `chatctl token` with the key on standard input.
fn token(key: &Path, arguments: &[&str]) -> Result<Output> {
    let mut command = Command::new(binary("chatctl")?);
    command.args(["token", "--key-file", "-"]).args(arguments);
    Ok(command.stdin(File::open(key)?).output()?)
}

fn tokens_of_the_key_log_in(key: &Path) -> Result<()> {
    let jwks = key.with_file_name("jwks.json");
    let printed = Command::new(binary("chatctl")?)
        .args(["token", "--jwks"])
        .env("CHATCTL_SIGNING_KEY_FILE", key)
        .output()?;
    ensure!(printed.status.success(), "{printed:?}");
    fs::write(&jwks, printed.stdout)?;
    let node = Node::start_with(Options {
        dev: false,
        ..with_settings(&[
            &format!("auth.jwks_file={}", jwks.display()),
            "auth.issuer=us",
            "auth.apps=default=iss:us,shop=iss:us",
            "log.volume_bytes=268435456",
            "cluster.shards=2",
        ])
    })?;
    let run = |key: &Path, claims: &str, command: &str| -> Result<(Option<i32>, String)> {
        let token = token(key, &claims.split(' ').collect::<Vec<_>>())?;
        ensure!(token.status.success(), "{token:?}");
        let output = node
            .chatctl()?
            .env("CHATCTL_TOKEN", String::from_utf8(token.stdout)?.trim())
            .args(command.split(' '))
            .output()?;
        Ok((output.status.code(), String::from_utf8(output.stdout)?))
    };
    let (send, listen) = ("send bob hello", "listen --all --until-now");
    assert_eq!(run(key, "alice --issuer us", send)?.0, Some(0));
    let (_, received) = run(key, "bob --issuer us --expires-in 5m", listen)?;
    assert_contains!(received, "alice: hello");
    let in_another_app = run(key, "bob --issuer us --app shop", listen)?;
    assert_eq!(in_another_app, (Some(0), String::new()));
    assert_eq!(run(key, "alice --issuer them", send)?.0, Some(4));
    assert_eq!(
        run(key, "alice --issuer us --audience mail", send)?.0,
        Some(4)
    );
    let other = key.with_file_name("other.pem");
    fs::write(
        &other,
        KeyPair::generate_for(&PKCS_ED25519)?.serialize_pem(),
    )?;
    assert_eq!(run(&other, "alice --issuer us", send)?.0, Some(4));
    Ok(())
}

#[test]
fn tokens_from_a_key_of_rcgen_log_in() -> Result<()> {
    let folder = scratch::folder()?;
    let key = folder.path().join("key.pem");
    fs::write(&key, KeyPair::generate_for(&PKCS_ED25519)?.serialize_pem())?;
    tokens_of_the_key_log_in(&key)
}

#[test]
fn tokens_from_a_key_of_openssl_log_in() -> Result<()> {
    let folder = scratch::folder()?;
    let key = folder.path().join("key.pem");
    let mut openssl = Command::new("openssl");
    openssl.args(["genpkey", "-algorithm", "ed25519", "-out"]);
    let Ok(status) = openssl.arg(&key).status() else {
        skipped(
            "tokens_from_a_key_of_openssl_log_in",
            "openssl is not installed",
        );
        return Ok(());
    };
    assert!(status.success());
    tokens_of_the_key_log_in(&key)
}

#[test]
fn an_unusable_key_is_refused_with_the_command_that_makes_one() -> Result<()> {
    let folder = scratch::folder()?;
    let key = folder.path().join("key.pem");
    let p256 = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    for (text, expected) in [
        (String::new(), "standard input is empty"),
        (p256.public_key_pem(), "does not hold a usable private key"),
        (p256.serialize_pem(), "another type than Ed25519"),
    ] {
        fs::write(&key, text)?;
        let output = token(&key, &["alice"])?;
        let error = String::from_utf8(output.stderr)?;
        assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0));
        assert_contains!(error, expected, "openssl genpkey");
    }
    Ok(())
}

#[test]
fn out_writes_the_token_to_a_private_file_and_prints_nothing() -> Result<()> {
    let folder = scratch::folder()?;
    let key = folder.path().join("key.pem");
    fs::write(&key, KeyPair::generate_for(&PKCS_ED25519)?.serialize_pem())?;
    let file = folder.path().join("token");
    let output = token(&key, &["alice", &format!("--out={}", file.display())])?;
    assert_eq!((output.status.code(), output.stdout.len()), (Some(0), 0));
    assert_eq!(fs::read_to_string(&file)?.split('.').count(), 3);
    assert_eq!(fs::metadata(&file)?.permissions().mode() & 0o777, 0o600);

    let output = token(&key, &["alice", &format!("--out={}/x", file.display())])?;
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8(output.stderr)?.contains("cannot write"));

    let output = token(&key, &["alice", &format!("--out={}", key.display())])?;
    assert_eq!(output.status.code(), Some(2));
    assert!(fs::read_to_string(&key)?.contains("PRIVATE KEY"));
    Ok(())
}
