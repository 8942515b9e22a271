//! Signs a device out. A file names the devices that the server has yet to revoke, because their database is gone.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    fs::{self, File},
    io::{self, Write as _},
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use chat_client::{Client, Code, client::internal};
use chat_proto::frame::{Body, KeyPackagesPut};
use chat_wire::ids::{DeviceId, UserId};
use serde::{Deserialize, Serialize};

use crate::{
    error::{ChatError, Result},
    link::Link,
    options::ChatOptions,
    recovery::{self, Archive},
    shared::{Mode, Retries, Shared, Status},
    store::{
        Db,
        directory::{Directory, or_missing},
        jobs::Job,
    },
};

/// How long `sign_out` waits for the server.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long a connected device goes on sending before it leaves.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long it waits for an update of the recovery archive.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(15);
/// That update is repeated for the messages that arrive meanwhile. A busy group must not prevent a sign-out.
const MAX_ARCHIVE_UPDATES: u32 = 3;

/// The code BAD_TOKEN has other causes too.
const REVOKED: &str = "this device was revoked";

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Departed {
    user: u64,
    device: u64,
    /// Its token fixes its number, which a revocation would refuse for good.
    is_bound: bool,
    /// The addresses of its cluster.
    servers: BTreeSet<String>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct SignOuts {
    /// The database of the last device may still exist.
    is_erasing: bool,
    devices: Vec<Departed>,
}

fn path(directory: &Directory) -> PathBuf {
    directory.0.join("signed-out")
}

impl SignOuts {
    fn read(directory: &Directory) -> Result<Self> {
        match fs::read(path(directory)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            // A damaged file must not keep the user from signing in.
            read => Ok(serde_json::from_slice(&read?).unwrap_or_default()),
        }
    }

    fn change(directory: &Directory, change: impl FnOnce(&mut Self)) -> Result<()> {
        static WRITING: std::sync::Mutex<()> = std::sync::Mutex::new(());
        let _turn = crate::runtime::lock(&WRITING);
        let (mut all, path) = (Self::read(directory)?, path(directory));
        change(&mut all);
        if all.devices.is_empty() && !all.is_erasing {
            return Ok(or_missing(fs::remove_file(path))?);
        }
        let draft = path.with_extension("new");
        let mut file = File::create(&draft)?;
        file.write_all(&serde_json::to_vec(&all).map_err(io::Error::other)?)?;
        file.sync_all()?;
        fs::rename(draft, path)?;
        Ok(File::open(&directory.0)?.sync_all()?)
    }

    /// The devices of this user at this server.
    fn due(directory: &Directory, user: u64, options: &ChatOptions) -> Result<Vec<Departed>> {
        let mut devices = Self::read(directory)?.devices;
        devices.retain(|it| it.user == user && options.is_one_of(&it.servers));
        Ok(devices)
    }

    pub(crate) fn has_due(directory: &Directory, user: u64, options: &ChatOptions) -> Result<bool> {
        Ok(!Self::due(directory, user, options)?.is_empty())
    }

    fn finish(directory: &Directory, done: &Departed) -> Result<()> {
        Self::change(directory, |all| all.devices.retain(|it| it != done))
    }

    /// Erases the directory if a sign-out was interrupted before it had done that.
    pub(crate) fn continue_erasing(directory: &Directory, lock: &File) -> Result<()> {
        if !Self::read(directory)?.is_erasing {
            return Ok(());
        }
        directory.erase(lock)?;
        Self::change(directory, |it| it.is_erasing = false)
    }

    /// Takes over the number of a device that has signed out. The new keys replace the old ones by themselves.
    pub(crate) fn take_over(db: &Db<'_>, device: u64, options: &ChatOptions) -> Result<()> {
        let directory = &db.store.directory;
        for earlier in Self::due(directory, db.me, options)?
            .iter()
            .filter(|it| it.device == device)
        {
            db.add_job(&Job::Unsubscribe)?;
            Self::finish(directory, earlier)?;
        }
        Ok(())
    }
}

/// Whether another process has begun to sign this device out while its client was suspended.
pub(crate) fn is_signed_out_elsewhere(shared: &Shared) -> Result<bool> {
    let directory = &shared.store.directory;
    Ok(!shared.is_signing_out.load(Ordering::Relaxed)
        && (SignOuts::read(directory)?.is_erasing || !directory.database().try_exists()?))
}

/// Closes such a client, and erases what the other process has left.
pub(crate) fn follow_other_process(shared: &Shared, lock: &File) -> Result<()> {
    if !is_signed_out_elsewhere(shared)? {
        return Ok(());
    }
    shared.mode.send_replace(Mode::Close);
    shared.store.close();
    SignOuts::continue_erasing(&shared.store.directory, lock)?;
    Err(ChatError::Closed)
}

/// Makes the server stop notifying the session's device, and its groups stop encrypting for it.
async fn leave(client: &Client, is_bound: bool) -> Result<()> {
    if !is_bound {
        return Ok(client.sign_out().await?);
    }
    client.push_unsubscribe().await?;
    if client.supports("e2ee") {
        // A new key without packages takes the device out of its groups. The server takes one only with a package.
        let put = KeyPackagesPut {
            signature_key: rand::random::<[u8; 32]>().to_vec().into(),
            ..Default::default()
        };
        internal::ask(
            client,
            Body::KeyPackagesPut(KeyPackagesPut {
                last_resort: vec![0].into(),
                ..put.clone()
            }),
        )
        .await?;
        internal::ask(
            client,
            Body::KeyPackagesPut(KeyPackagesPut {
                replace: true,
                ..put
            }),
        )
        .await?;
    }
    Ok(())
}

/// Connects as each device that has signed out, and lets it leave. The directory must have no client.
pub(crate) async fn complete(
    directory: &Directory,
    user: &str,
    options: &ChatOptions,
) -> Result<()> {
    let me = options.user_id(user);
    for departed in SignOuts::due(directory, me, options)? {
        // A token with another number cannot connect as this device, which the next sign-in revokes.
        if options.device.is_some_and(|it| it != departed.device) {
            continue;
        }
        leave_as(&departed, user, options).await?;
        SignOuts::finish(directory, &departed)?;
    }
    Ok(())
}

/// Lets a device that has signed out leave in a session of its own.
async fn leave_as(departed: &Departed, user: &str, options: &ChatOptions) -> Result<()> {
    let (config, client_options, wrong_token) = options.for_client(user, departed.device)?;
    let me = UserId(departed.user);
    let (client, _, welcomed) = internal::start(config, client_options, me).await?;
    tokio::select! {
        error = wrong_token => Err(error),
        welcomed = welcomed => match welcomed {
            // The answer to an earlier attempt was lost.
            Err(error) if error.to_string().contains(REVOKED) => Ok(()),
            welcomed => {
                welcomed?;
                leave(&client, departed.is_bound).await
            }
        },
    }
}

/// Whether the server has revoked the device or has erased its user. A revoked token can be replaced.
fn is_device_revoked(error: &ChatError) -> bool {
    let text = error.to_string();
    error.has_code(Code::BadToken) && (text.contains(REVOKED) || text.contains("was erased"))
}

/// Updates the recovery archive before a sign-out, and fails if that would lose messages. A revoked device cannot
/// update it, and must keep nothing.
async fn archive(shared: &Shared, link: &Result<Arc<Link>>) -> Result<()> {
    // A database that cannot be read has no messages to lose.
    let holds = |test: fn(&Db<'_>) -> Result<bool>| shared.store.read(test).unwrap_or(false);
    if !holds(recovery::may_become_incomplete) {
        return Ok(());
    }
    let updated = async {
        let link = link.clone()?;
        let sent = shared.store.wait(|db| {
            Ok((db.queued_count()? == 0 && !recovery::awaits_own_messages(db)?).then_some(()))
        });
        drop(tokio::time::timeout(FLUSH_TIMEOUT, sent).await);
        let archived = async {
            for _ in (0..MAX_ARCHIVE_UPDATES).take_while(|_| holds(recovery::is_incomplete)) {
                Archive::read(shared, &link).await?.back_up().await?;
            }
            match holds(recovery::awaits_own_messages) {
                true => Err(ChatError::offline("a sent message has not arrived yet")),
                false => Ok(()),
            }
        };
        tokio::time::timeout(ARCHIVE_TIMEOUT, Box::pin(archived))
            .await
            .unwrap_or_else(|_| Err(ChatError::offline("the update has not finished in time")))
    };
    match updated.await {
        Err(error) if !is_device_revoked(&error) && holds(recovery::is_incomplete) => {
            Err(ChatError::Encryption {
                reason: format!(
                    "the device stays signed in, because the recovery archive cannot be updated ({error}): try again, or call `discard_and_sign_out` to lose the encrypted messages that it lacks"
                ),
            })
        }
        _ => Ok(()),
    }
}

/// Sends the rest of the outbox for a few seconds, if the device is connected.
async fn flush_briefly(shared: &Shared, link: &Result<Arc<Link>>) {
    if link.is_ok() {
        drop(tokio::time::timeout(FLUSH_TIMEOUT, flush(shared)).await);
    }
}

/// With `discards`, it does not update the recovery archive.
pub(crate) async fn sign_out(shared: &Shared, discards: bool) -> Result<()> {
    let mut flushed = None;
    if !discards && shared.store.read(recovery::has_key).unwrap_or(false) {
        let link = shared.online_soon().await;
        // The first update usually reveals a failure before the uploads are cancelled. The second takes what was sent.
        Box::pin(archive(shared, &link)).await?;
        flush_briefly(shared, &link).await;
        Box::pin(archive(shared, &link)).await?;
        flushed = Some(link);
    }
    let (directory, options) = (&shared.store.directory, &shared.options);
    let mut servers = shared.store.read(|db| db.servers()).unwrap_or_default();
    if servers.is_empty() {
        servers.insert(options.server());
    }
    let departed = Departed {
        user: shared.store.me,
        device: shared.device,
        is_bound: options.device.is_some(),
        servers,
    };
    // The server has nothing of a device that has never had a session.
    let is_known = !matches!(shared.store.read(|db| db.cursor()), Ok(None));
    let record = |is_erasing, is_due| {
        SignOuts::change(directory, |all| {
            all.is_erasing = is_erasing;
            all.devices.retain(|it| *it != departed);
            all.devices
                .extend((is_due && is_known).then(|| departed.clone()));
        })
    };
    shared.is_signing_out.store(true, Ordering::Relaxed);
    // A full disk must not keep the messages on the device.
    drop(record(true, true));
    let left = async {
        let link = if let Some(link) = flushed {
            link?
        } else {
            let link = shared.online_soon().await;
            flush_briefly(shared, &link).await;
            link?
        };
        link.stop_encrypting();
        // These would be lost with the session.
        drop(revoke_earlier(shared, &link.client).await);
        leave(&link.client, departed.is_bound).await
    };
    let left = tokio::time::timeout(TIMEOUT, left)
        .await
        .unwrap_or_else(|_| Err(ChatError::offline("the server has not answered")));
    shared.mode.send_replace(Mode::Close);
    shared.until(|it| it.status == Status::Closed).await;
    let lock = directory.lock().await?;
    shared.store.close();
    directory.erase(&lock)?;
    record(false, left.is_err())?;
    or_missing(fs::remove_file(directory.0.join("lock")))?;
    left
}

/// Cancels the uploads, and waits for the rest of the outbox, the deletions of files and the own messages that the archive needs.
async fn flush(shared: &Shared) -> Result<()> {
    shared.store.write(|db| {
        let mut unsent = db.unsent()?;
        unsent.retain(|it| !it.uploads.is_empty() || it.code.is_some());
        unsent
            .iter()
            .try_for_each(|it| db.dismiss(it, !it.is_too_old()))
    })?;
    let is_done = |db: &Db<'_>| {
        let is_sent = db.queued_count()? == 0 && db.jobs()?.is_empty();
        Ok((is_sent && !recovery::awaits_own_messages(db)?).then_some(()))
    };
    shared.store.wait(is_done).await
}

/// A revocation by another device also refuses the revoked one's tokens, which this device may share. So each device
/// revokes itself, unless a token that fixes a number is involved, which two devices cannot share.
async fn revoke_earlier(shared: &Shared, client: &Client) -> Result<()> {
    let (directory, options) = (&shared.store.directory, shared.current_options());
    for departed in SignOuts::due(directory, shared.store.me, &shared.options)?
        .iter()
        .filter(|it| it.device != shared.device)
    {
        let revoked = if departed.is_bound || options.device.is_some() {
            let revoked = client.revoke_device(DeviceId(departed.device)).await;
            revoked.map_err(ChatError::from)
        } else {
            Box::pin(leave_as(departed, &shared.name, &options)).await
        };
        match revoked {
            // A refused token says nothing about the earlier device.
            Err(error) if error.has_code(Code::TokenExpired) || error.has_code(Code::BadToken) => {
                return Err(error);
            }
            Err(error) if !error.is_final() => return Err(error),
            _ => SignOuts::finish(directory, departed)?,
        }
    }
    Ok(())
}

/// Revokes the devices that have signed out of this directory without a connection.
pub(crate) async fn run(shared: &Shared) -> Result<Infallible> {
    let mut retries = Retries::default();
    while shared.has_sign_outs.load(Ordering::Relaxed) {
        let revoked = revoke_earlier(shared, &shared.online().await.client).await;
        if retries.check(revoked).await?.is_some() {
            shared.has_sign_outs.store(false, Ordering::Relaxed);
            shared.store.notify();
        }
    }
    std::future::pending().await
}
