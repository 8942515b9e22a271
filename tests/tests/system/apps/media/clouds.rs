//! Tests media and backups on Azure, on Google Cloud Storage, and on S3 with Object Lock and SSE-KMS.

use std::{
    collections::BTreeSet,
    fs,
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use chat_objects::{
    ErrorKind, Objects, StoreOptions,
    object_store::{client::HttpRequestBody, path::Path},
};
use chat_tests::{
    node::{Node, Options, workspace},
    programs::{Running, stdout},
    s3::S3Server,
    scratch,
    skip::skipped,
};
use hyper::Request;
use serde_json::{Value, json};

use super::{
    cases,
    fixture::{Cloud, PART_BYTES, Store, connect, create, http, pattern, signed_url},
    gateway::{self, Rules, SoftDeleted},
};
use crate::apps::backend::{one_node, text};

const AZURE_KEY: &str = "bWFkZS11cC1rZXk=";

async fn media_and_backups_work(cloud: &Cloud, is_relayed: bool) -> Result<()> {
    let store = Store::Cloud(cloud.clone().into());
    Box::pin(cases::an_upload_resumes_after_a_node_is_killed(&store)).await?;

    let token = tempfile::NamedTempFile::new()?;
    fs::write(&token, "the-admin-token-of-this-test")?;
    let admin = format!("admin.token_file={}", token.path().display());
    let start = |prefix, section| {
        let settings = [
            cloud.settings("media", prefix),
            cloud.settings(section, "backups"),
        ]
        .concat();
        let options = Options::default().set(&["cluster.shards=2", "backup.media=true", &admin]);
        Node::start_with(options.set(&settings.iter().map(String::as_str).collect::<Vec<_>>()))
    };
    let run = |node: &Node, script: &str| {
        stdout(
            node.shell("", script)?
                .env("CHATCTL_ADMIN_TOKEN_FILE", token.path())
                .current_dir(node.folder()),
        )
    };
    let (old, content) = (start("old", "backup")?, pattern(PART_BYTES + 7));
    fs::write(old.folder().join("film.mp4"), &content)?;
    run(
        &old,
        "chatctl --as ann media upload film.mp4; chatctl backup create; chatctl backup create --keep-last 1; chatctl backup verify",
    )?;

    let new = start("new", "restore")?;
    let ann = connect(&[&new], "ann").await?;
    let file = ann.media_list(0).await?.files.pop().context("no file")?;
    let address = file.url.rsplit('/').next().context("an address")?;
    let url = format!("http://{}/v1/media/{address}", new.address());
    run(&new, &format!("chatctl --as bob media download {url} copy"))?;
    ensure!(fs::read(new.folder().join("copy"))? == content);
    let served = http("GET", &signed_url(&url)?, "", b"")?;
    ensure_contains!(served.header("content-disposition"), "film.mp4");
    let part = create(&ann, &new, 1, 4).await?.parts.remove(0).url;
    ensure!(part.contains("/v1/media/") == is_relayed, "{part}");
    Ok(())
}

fn an_erasure_waits_for_soft_delete(google: &Cloud, deleted: &SoftDeleted) -> Result<()> {
    let folder = scratch::folder()?;
    let settings = [
        google.settings("media", "uploads"),
        google.settings("backup", "copies"),
    ]
    .concat();
    let settings = settings
        .iter()
        .map(String::as_str)
        .chain(["erase.deadline_s=4"]);
    let (node, api) = one_node(folder.path(), &settings.collect::<Vec<_>>());
    let file = folder.path().join("file.txt");
    fs::write(&file, "text")?;
    *deleted.lock().unwrap() = Some(BTreeSet::from([gateway::YOUNG_MARKERS.to_owned()]));
    api.chatctl(
        &node,
        &["--as", "ann", "media", "upload", &file.to_string_lossy()],
    );
    let back_up = || {
        let job = api.chatctl(&node, &["-o", "json", "backup", "create"]);
        text(&serde_json::from_str::<Value>(&job).unwrap()["backup"]).to_owned()
    };
    let older = back_up();
    api.chatctl(&node, &["user", "erase", "ann", "--yes", "--wait"]);
    let newer = back_up();
    api.chatctl(&node, &["backup", "delete", &older]);
    let receipt = || api.get("/erasures")["items"][0].to_string();
    let expire = |prefix: &str| {
        deleted
            .lock()
            .unwrap()
            .as_mut()
            .unwrap()
            .retain(|it| !it.contains(prefix))
    };
    ensure_contains!(receipt(), r#""purged""#, "period for the deleted backups");
    expire(gateway::YOUNG_MARKERS);
    api.chatctl(&node, &["backup", "delete", &back_up()]);
    ensure_contains!(receipt(), "period for the deleted backups");
    expire("/copies/");
    ensure_contains!(
        receipt(),
        r#""purged""#,
        "period for the deleted media files"
    );
    expire("/uploads/");
    // A backup that began after the purge delays nothing.
    api.chatctl(&node, &["backup", "delete", &newer]);
    ensure_contains!(receipt(), "complete");
    *deleted.lock().unwrap() = None;
    ensure_contains!(receipt(), "complete");
    Ok(())
}

async fn check_fails(cloud: &Cloud, kind: ErrorKind) -> Result<()> {
    let error = cloud
        .objects("")?
        .check()
        .await
        .err()
        .context("the check passes")?;
    ensure!(error.kind == kind, "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn azure_stores_media_and_backups() -> Result<()> {
    let program = workspace().join("target/tools/azurite/node_modules/.bin/azurite-blob");
    if !program.exists() {
        skipped(
            "azure_stores_media_and_backups",
            "Azurite is not installed: `.ci/run --long` installs it with npm",
        );
        return Ok(());
    }
    let folder = scratch::folder()?;
    let mut command = Command::new(program);
    command
        .args(["--blobHost", "127.0.0.1", "--blobPort", "0"])
        .args(["--disableTelemetry", "--inMemoryPersistence", "--silent"])
        .env("AZURITE_ACCOUNTS", format!("account:{AZURE_KEY}"))
        .current_dir(&folder);
    let mut server = Running(command.stdout(Stdio::piped()).spawn()?);
    let mut lines = BufReader::new(server.0.stdout.take().context("the output")?)
        .lines()
        .map_while(Result::ok);
    let endpoint = lines.find_map(|line| {
        Some(format!(
            "{}/account/",
            &line[line.find("http://127.0.0.1:")?..]
        ))
    });
    let key_file = folder.path().join("key");
    fs::write(&key_file, format!("\u{feff}{AZURE_KEY}\r\n\r\n"))?;
    let options = StoreOptions {
        azure_account: Some("account".into()),
        azure_endpoint: Some(endpoint.context("Azurite does not start")?),
        azure_key_file: Some(key_file.clone()),
        ..StoreOptions::default()
    };
    let cloud = Cloud {
        url: "az://chat",
        options,
    };
    check_fails(&cloud, ErrorKind::NoSuchBucket).await?;
    let (objects, put) = (
        cloud.objects("")?,
        Request::put("/").body(HttpRequestBody::empty())?,
    );
    objects
        .send(put, &Path::default(), &[("restype", "container")])
        .await?;
    media_and_backups_work(&cloud, true).await?;

    // The blocks of a deleted upload go at once, and its URL adds no more.
    let node = Store::Cloud(cloud.clone().into()).node("blocks", &[])?;
    let ann = connect(&[&node], "ann").await?;
    let part = create(&ann, &node, 1, 4).await?.parts.remove(0).url;
    let key = Path::from(format!(
        "blocks/files/{}",
        part.rsplit('/').nth(2).context("an address")?
    ));
    let query = [("comp", "blocklist"), ("blocklisttype", "all")];
    let blocks = || objects.send(Request::new(HttpRequestBody::empty()), &key, &query);
    ensure!(http("PUT", &part, "", b"1234")?.status == 200);
    blocks().await?;
    ann.media_delete(1).await?;
    ensure!(http("PUT", &part, "", b"1234")?.status == 404);
    ensure!(
        blocks()
            .await
            .is_err_and(|it| it.kind == ErrorKind::NotFound)
    );

    ensure!(objects.old_versions("").await?.is_empty());

    fs::write(key_file, "d3Jvbmc=")?;
    check_fails(&cloud, ErrorKind::Credentials).await
}

/// Deletes the versions below a prefix that are not current, as a lifecycle rule does.
async fn expire_versions(objects: &Objects, prefix: &str) -> Result<()> {
    let empty = HttpRequestBody::empty;
    let query = [("versions", ""), ("prefix", prefix)];
    let list = objects
        .send(Request::new(empty()), &Path::default(), &query)
        .await?;
    for version in String::from_utf8(list)?.split("<Version>").skip(1) {
        let field = |name| {
            version
                .split(&format!("<{name}>"))
                .nth(1)?
                .split('<')
                .next()
        };
        if field("IsLatest") == Some("false") {
            let (key, id) = field("Key").zip(field("VersionId")).context("a version")?;
            let delete = Request::delete("/").body(empty())?;
            objects
                .send(delete, &key.into(), &[("versionId", id)])
                .await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_waits_for_the_old_versions_in_a_bucket() -> Result<()> {
    let Some(server) = S3Server::start() else {
        return Ok(());
    };
    let cloud = Cloud {
        url: "s3://chat",
        options: StoreOptions {
            endpoint: Some(server.endpoint()),
            access_key_file: Some(server.access_key_file()),
            secret_key_file: Some(server.secret_key_file()),
            ..StoreOptions::default()
        },
    };
    let objects = cloud.objects("")?;
    let enable = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    let put = Request::put("/").body(enable.to_owned().into())?;
    objects
        .send(put, &Path::default(), &[("versioning", "")])
        .await?;

    let folder = scratch::folder()?;
    let settings = [
        cloud.settings("media", "media"),
        cloud.settings("backup", "backups"),
    ]
    .concat();
    let settings = settings
        .iter()
        .map(String::as_str)
        .chain(["erase.deadline_s=4"]);
    let (node, api) = one_node(folder.path(), &settings.collect::<Vec<_>>());
    let file = folder.path().join("file.txt");
    fs::write(&file, "text")?;
    api.chatctl(
        &node,
        &["--as", "ann", "media", "upload", &file.to_string_lossy()],
    );
    let job = api.chatctl(&node, &["-o", "json", "backup", "create"]);
    let job: Value = serde_json::from_str(&job)?;
    api.chatctl(&node, &["user", "erase", "ann", "--yes", "--wait"]);
    api.chatctl(&node, &["backup", "delete", text(&job["backup"])]);

    let receipt = || api.get("/erasures")["items"][0].to_string();
    ensure_contains!(receipt(), r#""purged""#, "for the deleted backups");
    expire_versions(&objects, "backups/").await?;
    ensure_contains!(
        receipt(),
        r#""purged""#,
        "versions of the deleted media files"
    );
    expire_versions(&objects, "media/").await?;
    ensure_contains!(receipt(), r#""complete""#);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn google_and_a_locked_bucket_with_kms_store_media_and_backups() -> Result<()> {
    let Some(server) = S3Server::start() else {
        return Ok(());
    };
    let options = StoreOptions {
        endpoint: Some(gateway::start(server.endpoint(), Rules::LockAndKms).await?),
        access_key_file: Some(server.access_key_file()),
        secret_key_file: Some(server.secret_key_file()),
        kms_key_id: Some(gateway::KMS_KEY.into()),
        ..StoreOptions::default()
    };
    let locked = Cloud {
        url: "s3://chat/locked",
        options,
    };
    media_and_backups_work(&locked, true)
        .await
        .context("Object Lock")?;

    let key_file = tempfile::NamedTempFile::new()?;
    let new_key = || {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256)?;
        let json = json!({"client_email": "chat@example.com", "private_key_id": "1", "private_key": key.serialize_pem()});
        fs::write(&key_file, format!("\u{feff}{json:#}\r\n"))?;
        anyhow::Ok(key.public_key_raw().to_vec())
    };
    let deleted = SoftDeleted::default();
    let rules = Rules::Google(new_key()?, deleted.clone());
    let options = StoreOptions {
        gcs_endpoint: Some(gateway::start(server.endpoint(), rules).await?),
        gcs_key_file: Some(key_file.path().into()),
        ..StoreOptions::default()
    };
    let google = Cloud {
        url: "gs://chat/google",
        options,
    };
    media_and_backups_work(&google, false)
        .await
        .context("Google")?;
    an_erasure_waits_for_soft_delete(&google, &deleted)?;
    new_key()?;
    check_fails(&google, ErrorKind::Credentials).await
}
