//! `chatd --auto-configure`. `e2e/container.sh` tests it in the image.

use std::{fs, process::Command};

use anyhow::Result;
use chat_tests::{
    node::{Node, Options, binary},
    programs::{exits, output, stdout},
    skip::skipped,
    wait::TIMEOUT,
};

#[test]
fn the_generated_keys_survive_a_restart_and_pass_the_configuration_check() -> Result<()> {
    let options = Options {
        dev: false,
        arguments: vec!["--auto-configure".into()],
        ..Options::default()
    };
    let mut node = Node::start_with(options.set(&["api.listen=127.0.0.1:0"]))?;
    let files = ["signing-key.pem", "admin-token", "tls/key.pem"].map(|it| node.data().join(it));
    let keys = || files.iter().map(fs::read).collect::<Result<Vec<_>, _>>();
    let first = keys()?;
    node.kill();
    node.restart()?;
    assert!(keys()? == first, "a key has changed");
    let signing_key = rcgen::KeyPair::from_pem(str::from_utf8(&first[0])?)?;
    // Version 2 of PKCS#8 is longer, and OpenSSL 3.0 refuses it.
    assert_eq!(signing_key.serialized_der().len(), 48);

    let mut check = Command::new(binary("chatd")?);
    check.args(["--auto-configure", "--check-config", "--data"]);
    exits(output(check.arg(node.data()))?, 0, &[])?;
    fs::write(&files[0], "not a key")?;
    exits(output(&mut check)?, 2, &["signing"])
}

#[test]
fn the_image_refuses_a_data_directory_that_is_on_no_volume() -> Result<()> {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let mut mount = Command::new("stat");
    if stdout(mount.args(["--format=%m"]).arg(folder.path()))?.trim() != "/" {
        skipped(
            "the image without a volume",
            "the target folder is not on the root file system",
        );
        return Ok(());
    }
    let mut options = Options {
        dev: false,
        arguments: vec!["--auto-configure".into()],
        environment: vec![("CHAT_IN_IMAGE".into(), "1".into())],
        ..Options::default()
    };
    options = options
        .with_data(folder.path().join("data"))
        .set(&["api.listen=127.0.0.1:0"]);
    let mut node = Node::spawn(options.clone())?;
    assert_eq!(node.wait_exit(TIMEOUT)?.code(), Some(1));
    assert_contains!(node.log(), "is on no volume");
    let mut check = Command::new(binary("chatd")?);
    check.env_clear().env("CHAT_IN_IMAGE", "1");
    check.args(["--auto-configure", "--check-config", "--data"]);
    exits(output(check.arg(node.data()))?, 2, &["is on no volume"])?;
    options.environment = vec![("CHAT_IN_IMAGE".into(), "".into())];
    Node::start_with(options).map(drop)
}
