//! Runs the commands, settings and nginx configuration of `docs/apps/media.md`. Only addresses and paths change.

use std::{
    fs,
    net::TcpStream,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use chat_client::media::Upload;
use chat_tests::{
    members::eventually,
    node::{Node, Options},
    port::own_port,
    programs::{self, Running, stdout},
    scratch,
};

use super::fixture::{Store, connect, http, pattern, signed_url};

/// The code blocks of the page in this language, joined.
fn blocks(language: &str) -> Result<String> {
    Ok(programs::blocks("apps/media.md", None, language)?.concat())
}

/// Starts nginx in one process and one folder. Its access log has the status of each origin read.
fn start_nginx(folder: &Path, port: u16, origin: &str) -> Result<Option<Running>> {
    let Some(program) = programs::find_proxy("media", "nginx")? else {
        return Ok(None);
    };
    let included = blocks("nginx")?
        .replace("/var/cache/nginx/media", "cache")
        .replace("listen 8080", &format!("listen 127.0.0.1:{port}"))
        .replace("http://127.0.0.1:8333", origin);
    let log = "log_format origin $upstream_status;\naccess_log origin.log origin;\n";
    let main = programs::nginx_main(&[log, &included].concat());
    fs::write(folder.join("nginx.conf"), main)?;
    let mut command = Command::new(program);
    command.arg("-p").arg(folder).args(["-c", "nginx.conf"]);
    Ok(Some(Running(command.stdin(Stdio::null()).spawn()?)))
}

pub(super) async fn the_page_runs_and_a_cache_reads_once(store: &Store) -> Result<()> {
    let (folder, cdn_port) = (scratch::folder()?, own_port()?);
    let settings = ["cluster.shards=2", "log.file_bytes=4194304"];
    let mut node = Node::prepare(Options::default().set(&settings))?;
    let own = format!("http://{}", node.address());
    let (settings, origin) = match store {
        // This is the default folder.
        Store::Folder(_) => (
            "media:\n  cdn_url: http://127.0.0.1:8080".to_owned(),
            own.clone(),
        ),
        Store::Cloud(_) => anyhow::bail!("the page describes a folder and S3"),
        Store::Bucket(server) => {
            let settings = blocks("yaml")?
                .replace("http://127.0.0.1:8333", &server.endpoint())
                .replace(
                    "/etc/chatd/s3-access-key",
                    &server.access_key_file().to_string_lossy(),
                )
                .replace(
                    "/etc/chatd/s3-secret-key",
                    &server.secret_key_file().to_string_lossy(),
                );
            (
                settings.replace("http://127.0.0.1:7443", &own),
                server.endpoint(),
            )
        }
    };
    let cdn = format!("127.0.0.1:{cdn_port}");
    node.options_mut().settings = Some(settings.replace("127.0.0.1:8080", &cdn));
    let Some(_nginx) = start_nginx(folder.path(), cdn_port, &origin)? else {
        return Ok(());
    };
    tokio::task::block_in_place(|| node.restart())?;
    eventually(&node, "nginx", async |_| Ok(TcpStream::connect(&cdn).ok())).await?;

    let (ann, bytes) = (connect(&[&node], "ann").await?, pattern(100_000));
    let media = ann
        .upload(Upload::bytes(bytes.clone(), "image/png"))
        .await?;
    for _ in 0..99 {
        ensure!(ann.download(&media).await? == bytes);
    }
    // A later download has another signature, which the cache must ignore.
    let signed = format!("{}&later", signed_url(&media.url)?);
    let range = http(
        "GET",
        &signed,
        "Origin: http://app.example\r\nRange: bytes=10-19\r\n",
        b"",
    )?;
    ensure!(
        range.status == 206 && range.body == bytes[10..20],
        "{}",
        range.status
    );
    let log = eventually(&node, "the access log", async |_| {
        let log = fs::read_to_string(folder.path().join("origin.log"))?;
        Ok((log.lines().count() == 100).then_some(log))
    });
    let log = log.await?;
    ensure!(
        log.lines().filter(|status| *status != "-").eq(["200"]),
        "{log}"
    );
    let from_folder = f64::from(matches!(store, Store::Folder(_)));
    ensure!(node.metric("chatd_media_folder_reads_total")? == from_folder);
    ensure!(node.metric("chatd_media_redirects_total")? == 100.0);

    // Without a scheme chatctl uses QUIC, and TLS for the files.
    let mut shell = node.shell("--timeout 60", &blocks("sh")?)?;
    shell.env("CHATCTL_SERVER", node.address().to_string());
    shell.env("CHATCTL_CA_FILE", node.certificate());
    let printed = tokio::task::block_in_place(|| stdout(shell.current_dir(&folder)))?;
    ensure_contains!(printed, "menu.txt");
    ensure!(
        printed
            .lines()
            .last()
            .context("a line")?
            .starts_with("18 B"),
        "{printed}"
    );
    Ok(())
}
