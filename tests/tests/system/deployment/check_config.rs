//! `chatd --check-config`.

use std::{fs, net::TcpListener, path::Path, process::Command};

use anyhow::{Result, ensure};
use chat_tests::{node::binary, scratch};
use rcgen::{KeyPair, PKCS_ED25519};
use tempfile::TempDir;

/// A folder with the settings of a cluster node and every file that they name.
fn complete(port: u16) -> Result<TempDir> {
    let folder = scratch::folder()?;
    let write = |name, text: &[u8]| fs::write(folder.path().join(name), text);
    let chatctl = |arguments: &[&str]| {
        let mut command = Command::new(binary("chatctl")?);
        let output = command.current_dir(&folder).args(arguments).output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(output.stdout)
    };
    chatctl(&["certs", "--out", ".", "a", "b"])?;
    let key = KeyPair::generate_for(&PKCS_ED25519)?.serialize_pem();
    write("sign.pem", key.as_bytes())?;
    write(
        "jwks.json",
        &chatctl(&["token", "--key-file", "sign.pem", "--jwks"])?,
    )?;
    write("token", b"0123456789abcdef\n")?;
    write("short", b"x\n")?;
    let settings = format!(
        "data: data
listen: 127.0.0.1:{port}
logging: {{format: json}}
auth: {{jwks_file: jwks.json}}
tls: {{certificate: a.pem, key: a-key.pem}}
admin: {{listen: '127.0.0.1:{port}', token_file: token, certificate: a.pem, key: a-key.pem}}
peer: {{listen: '127.0.0.1:{port}', certificate: a.pem, key: a-key.pem, ca: peer-ca.pem}}
cluster: {{join: '127.0.0.1:{port}'}}
"
    );
    write("chatd.yaml", settings.as_bytes())?;
    Ok(folder)
}

/// The exit code and standard error.
fn check(folder: &Path, settings: &[&str]) -> Result<(Option<i32>, String)> {
    let output = Command::new(binary("chatd")?)
        .current_dir(folder)
        .env_clear()
        .args(["--check-config", "--config", "chatd.yaml"])
        .args(settings.iter().flat_map(|setting| ["--set", setting]))
        .output()?;
    ensure!(!folder.join("data").exists(), "the data directory was made");
    Ok((output.status.code(), String::from_utf8(output.stderr)?))
}

#[test]
fn good_settings_pass_silently_while_their_ports_are_taken() -> Result<()> {
    let taken = TcpListener::bind("127.0.0.1:0")?;
    let folder = complete(taken.local_addr()?.port())?;
    assert_eq!(check(folder.path(), &[])?, (Some(0), String::new()));
    let dev = check(folder.path(), &["dev=true", "tls.certificate=", "tls.key="])?;
    assert_eq!(dev, (Some(0), String::new()));
    let backups = folder.path().join("backups");
    let backup = format!("backup.url={}", backups.display());
    let unread = check(folder.path(), &[&backup, "restore.url=s3://chat"])?;
    assert_eq!(unread, (Some(0), String::new()));
    ensure!(!backups.exists());
    let inside = folder.path().canonicalize()?.join("data/backups");
    let inside = check(
        folder.path(),
        &[&format!("backup.url={}", inside.display())],
    )?;
    ensure_contains!(inside.1, "`backup.url` is inside the data directory");
    Ok(())
}

#[test]
fn each_mistake_is_one_plain_line_that_names_the_setting() -> Result<()> {
    let taken = TcpListener::bind("127.0.0.1:0")?;
    let folder = complete(taken.local_addr()?.port())?;
    for (setting, expected) in [
        (
            "edge.max_conections=1",
            "did you mean `edge.max_connections`",
        ),
        ("logging.filter=chatd=loud", "`logging.filter`"),
        ("tls.key=b-key.pem", "tls.certificate and tls.key"),
        ("admin.certificate=missing", "admin.certificate"),
        ("admin.token_file=short", "admin.token_file"),
        ("auth.jwks_file=token", "auth.jwks_file"),
        ("peer.ca=token", "peer.ca"),
        (
            "backup.url=s3://chat",
            "backup.url: there are no S3 credentials",
        ),
        ("log.volume_bytes=1000000", "at least 256 MiB"),
        ("log.file_bytes=5000000", "multiple of 4096"),
        ("cluster.shards=4095", "set `log.file_bytes` to"),
    ] {
        let (code, reasons) = check(folder.path(), &[setting])?;
        println!("{setting}: {reasons}");
        assert_eq!(code, Some(2), "{setting}");
        assert!(reasons.contains(expected), "{setting}");
        assert!(reasons.lines().count() == 1 && !reasons.starts_with('{'));
    }
    let several = [
        "auth.jwks_file=",
        "auth.jwks_url=ftp://localhost",
        "auth.issuer=us",
        "tls.key=missing",
    ];
    let (_, reasons) = check(folder.path(), &several)?;
    assert_eq!(reasons.lines().count(), 2, "{reasons}");
    Ok(())
}

#[test]
fn an_upgrade_names_the_setting_that_a_changed_default_needs() -> Result<()> {
    let folder = complete(7443)?;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    fs::write(folder.path().join("apns.p8"), key.serialize_pem())?;
    let old = folder.path().join("old");
    fs::create_dir(&old)?;
    let fixture = chat_tests::node::workspace().join("tests/fixtures/3b3db29e/node.tar.gz");
    let mut unpack = Command::new("tar");
    chat_tests::programs::stdout(unpack.arg("-C").arg(&old).arg("-xzf").arg(fixture))?;
    let apns = [
        "push.apns_key_file=apns.p8",
        "push.apns_key_id=ABC123DEFG",
        "push.apns_team_id=ABC123DEFG",
        "push.apns_topic=com.example.chat",
    ];
    let check_with = |more: &[&str]| check(folder.path(), &[&apns, more].concat());
    assert_eq!(check_with(&[])?, (Some(0), String::new()));
    let (code, reasons) = check_with(&["data=old"])?;
    assert_eq!((code, reasons.lines().count()), (Some(2), 3), "{reasons}");
    assert_contains!(
        reasons,
        "`auth.apps`",
        "`push.native_apps`",
        "`push.native_preview`"
    );
    let decided = [
        "data=old",
        "auth.apps=default=iss:us",
        "push.native_apps=default",
        "push.native_preview=false",
    ];
    assert_eq!(check_with(&decided)?, (Some(0), String::new()));

    for (url, code) in [
        ("http://push.example", 2),
        ("http://10.0.0.1", 2),
        ("http://[::1]:1", 0),
    ] {
        let (found, reasons) = check_with(&[&format!("push.apns_url={url}")])?;
        assert_eq!(
            (found, reasons.contains("clear text")),
            (Some(code), code == 2)
        );
    }

    // A node that was never finalized has no file with its level.
    fs::remove_file(old.join("CLUSTER"))?;
    assert_eq!(check_with(&["data=old"])?.0, Some(2));

    // The operator's check pod has no data directory, and names the cluster's level.
    for (level, data, code) in [("6", "data", 2), ("7", "data", 0), ("7", "old", 2)] {
        let output = Command::new(binary("chatd")?)
            .current_dir(&folder)
            .args([
                "--check-config",
                "--config=chatd.yaml",
                "--require-level",
                level,
                "--data",
                data,
            ])
            .output()?;
        assert_eq!(output.status.code(), Some(code), "{output:?}");
    }
    Ok(())
}

#[test]
fn a_relative_location_an_age_that_may_mean_months_and_a_forgeable_issuer_are_mistakes()
-> Result<()> {
    let folder = complete(7443)?;
    for (setting, cause) in [
        ("backup.url=backups", "`backup.url` is a relative path"),
        ("media.url=s3/chat", "`media.url` is a relative path"),
        ("restore.url=./backups", "`restore.url` is a relative path"),
        ("backup.max_age_s=36m", "such as 180d"),
        ("auth.apps=shop=iss:us,bank=kid:key-1", "kid: rules"),
        ("restore.mode=auto", "copy or replacement"),
    ] {
        let (code, reasons) = check(folder.path(), &[setting])?;
        assert!(code == Some(2) && reasons.contains(cause), "{reasons}");
    }
    Ok(())
}

#[test]
fn rules_that_no_token_satisfies_and_backups_behind_a_link_into_the_data_are_mistakes() -> Result<()>
{
    let folder = complete(7443)?;
    let root = folder.path().display();
    fs::create_dir(folder.path().join("store"))?;
    std::os::unix::fs::symlink("store", folder.path().join("link"))?;
    for (settings, cause) in [
        (
            format!("data=store backup.url={root}/link/new"),
            "inside the data",
        ),
        (
            format!("backup.url={root}/new/../data/new"),
            "inside the data",
        ),
        ("auth.apps=default=kid:KID".into(), "no token can"),
        (
            "auth.apps=default=iss:us auth.issuer=us/".into(),
            "no token can",
        ),
    ] {
        let (code, reasons) = check(folder.path(), &Vec::from_iter(settings.split(' ')))?;
        assert!(
            code == Some(2) && reasons.contains(cause),
            "{settings}: {reasons}"
        );
    }
    let rotating = ["auth.apps=default=kid:next,default=iss:us"];
    assert_eq!(check(folder.path(), &rotating)?, (Some(0), String::new()));
    Ok(())
}

#[test]
fn a_required_feature_level_passes_only_if_this_version_supports_it() -> Result<()> {
    for (level, code) in [("7", 0), ("8", 2)] {
        let output = Command::new(binary("chatd")?)
            .args(["--require-level", level, "--check-config", "--dev"])
            .output()?;
        assert_eq!(output.status.code(), Some(code));
        // The operator recognizes a downgrade by the name of the flag.
        let reasons = String::from_utf8(output.stderr)?;
        assert_eq!(reasons.contains("--require-level"), code == 2, "{reasons}");
    }
    Ok(())
}

#[test]
fn an_audit_log_that_names_no_file_is_a_mistake() -> Result<()> {
    let folder = complete(chat_tests::port::own_port()?)?;
    for (value, code) in [
        ("stdout", 2),
        ("/tmp/", 2),
        ("stderr", 0),
        ("off", 0),
        ("./audit", 0),
    ] {
        let (found, errors) = check(folder.path(), &[&format!("logging.audit={value}")])?;
        assert_eq!(found, Some(code), "{value}: {errors}");
    }
    Ok(())
}

#[test]
fn the_operator_can_check_another_memory_limit_than_that_of_the_process() -> Result<()> {
    for (mib, code) in [(105, 2), (106, 0), (0, 0)] {
        let output = Command::new(binary("chatd")?)
            .env("CHATD_CHECK_MEMORY_LIMIT_BYTES", (mib << 20).to_string())
            .args(["--check-config", "--dev", "--set=cluster.shards=64"])
            .output()?;
        assert_eq!(output.status.code(), Some(code), "{mib} MiB: {output:?}");
    }
    Ok(())
}
