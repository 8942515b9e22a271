//! The steps that upload and remove files. Only the rows of a file are simulated, and not its bytes.

use chat_proto::media::PATH;
use chatd_core::features::erasure::procedure::Cluster as _;
use chatd_core::rpc::service::{Call, Query, Reply, media::MediaQuery};
use chatd_core::runtime::file_sweep;
use chatd_core::schema::command::media::{MediaReservation, MediaStep};
use chatd_core::schema::rows::policy::Right;

use super::{super::reference::Secret, *};

/// The files of messages follow all others in their user's list.
const FIRST_ATTACHED_ID: u64 = 1_000;

impl Play<'_> {
    pub(super) async fn change_files(&mut self) -> Option<()> {
        let who = self.account(|_, _| true)?;
        let private = &mut self.model.accounts[who].private;
        let kept = self
            .files
            .iter()
            .find(|(_, name, _)| private.contains(name));
        if let Some((_, name, file)) = kept.filter(|_| self.chance.permille(400)) {
            private.remove(name);
            self.note(format!("u{who} deletes the file {name}"));
            let steps = [MediaStep::Delete(()), MediaStep::Forget(())];
            self.cluster.change_file(file, steps).await.unwrap();
        } else {
            let groups = self.model.newest_groups();
            let own = groups.filter(|it| self.model.is_finalized && it.members.contains_key(&who));
            let group = self.pick(Vec::from_iter(own.map(|it| it.id).chain([0])))?;
            self.upload(who, group).await;
        }
        Some(())
    }

    /// The file ends with `group`, unless that is 0.
    pub(super) async fn upload(&mut self, who: Who, group: u64) {
        let name = self.model.marker(Secret::Private(who));
        self.note(format!("u{who} uploads the file {name} for {group}"));
        let file = MediaFile {
            user: self.model.accounts[who].id,
            id: self.files.len() as u64 + 1,
            secret: self.cluster.id(),
            group,
            ..MediaFile::default()
        };
        let reservation = MediaReservation {
            size_bytes: 1,
            name: name.to_string(),
            quota_bytes: u64::MAX,
            conversation: group,
            ..MediaReservation::default()
        };
        let steps = [MediaStep::Create(reservation), MediaStep::Finish(())];
        let expected = self
            .model
            .with_right(who, Right::Upload, Expected::Accepted);
        let answer = self.cluster.change_file(&file, steps).await;
        if self.judge(answer.map_err(|it| it.code), expected).is_some() {
            self.model.accounts[who].private.insert(name);
        }
        self.files.push((who, name, file));
    }

    /// Names a new file in a message that has a file or is encrypted. The file has no name, so it holds no secret.
    pub(super) async fn attach(&self, who: Who, send: &mut Body) -> Option<MediaFile> {
        let Body::Send(send) = send else { return None };
        // A step may send several messages, and each needs its own file.
        let (step, messages) = (self.model.step, &self.model.messages);
        let earlier = (self.attached.iter()).filter(|it| messages[it.0].step == step);
        let file = MediaFile {
            user: self.model.accounts[who].id,
            id: FIRST_ATTACHED_ID * (1 + earlier.count() as u64) + step as u64,
            secret: self.cluster.id(),
            ..MediaFile::default()
        };
        let url = format!("{PATH}{}", file.address());
        match send.content.as_mut()?.kind.as_mut()? {
            frame::content::Kind::Media(media) => media.url = url,
            frame::content::Kind::Encrypted(_) => {
                let (files, replaces) = (vec![url], 0);
                send.declaration = Some(Box::new(frame::Declaration { files, replaces }));
            }
            _ => return None,
        }
        let steps = [
            MediaStep::Create(MediaReservation::default()),
            MediaStep::Finish(()),
        ];
        // The app's policy may forbid uploads.
        self.cluster.change_file(&file, steps).await.ok()?;
        Some(file)
    }

    /// Checks that a file exists while somebody can read its message, and has ended once nobody can.
    pub(in super::super) async fn check_attached_files(&self) {
        let check = async || {
            self.sweep().await;
            for (at, text, file) in &self.attached {
                let (model, message) = (&self.model, &self.model.messages[*at]);
                let (user, id) = (file.user, file.id);
                let read = Call::Read(Query::Media(MediaQuery::File { user, id }));
                let row = self.cluster.media(user, read).await.unwrap().pop();
                let is_named = message.latest.as_ref().is_some_and(|it| it.text == *text);
                let is_shown = is_named && model.active().any(|it| message.is_shown(it));
                assert!(
                    !is_shown || !model.is_active(message.author) || row.is_some(),
                    "model: m{at} has lost its file"
                );
                // The files of imported messages expire a day after the import, and no limit here lasts that long.
                let has_moved = (self.arrival.as_ref()).is_some_and(|it| message.step <= it.step);
                let may_stay = has_moved && message.may_be_missing && !message.is_deleted;
                // The erasure of a recipient ends its references only when it is finished.
                let must_end = !is_named && !may_stay && self.erasure.is_none();
                if must_end && row.is_some_and(|it| it.references > 0) {
                    return Err(format!("model: the file of m{at} outlives it"));
                }
            }
            Ok(())
        };
        if !self.attached.is_empty() {
            self.cluster.until(200, check).await;
        }
    }

    /// Withdraws and removes the files that nothing names, as the daemon does, and returns them.
    pub(in super::super) async fn sweep(&self) -> Vec<MediaFile> {
        let cluster = self.cluster;
        // A fault can keep the outboxes from draining, and the caller repeats the sweep.
        drop(file_sweep::sweep(cluster, &cluster.shards(), true).await);
        self.remove_due_files().await
    }

    /// Ends the removals that have begun, and returns their files.
    pub(in super::super) async fn remove_due_files(&self) -> Vec<MediaFile> {
        let (cluster, mut removed) = (self.cluster, Vec::new());
        for shard in cluster.shards() {
            let due = Call::Read(Query::Media(MediaQuery::Due));
            let Ok(Reply::Media(rows)) = cluster.service(shard, due).await else {
                panic!("model: shard {shard} lists no files");
            };
            for file in rows.files {
                cluster
                    .change_file(&file, [MediaStep::Forget(())])
                    .await
                    .unwrap();
                removed.push(file);
            }
        }
        removed
    }

    /// Sweeps until the files that were declared for a deleted group are gone. No other such file may end.
    pub(super) async fn sweep_files(&mut self, group: u64) {
        let (model, cluster) = (&self.model, self.cluster);
        let of_group = || self.files.iter().filter(|it| it.2.group == group);
        let sweep = async || {
            for file in self
                .sweep()
                .await
                .iter()
                .filter(|it| it.id < FIRST_ATTACHED_ID)
            {
                let is_due = of_group().any(|it| it.2.secret == file.secret);
                assert!(is_due, "model: the file {} ends too early", file.name);
            }
            for (_, name, file) in of_group().filter(|it| model.is_active(it.0)) {
                let (user, id) = (file.user, file.id);
                let read = Call::Read(Query::Media(MediaQuery::File { user, id }));
                if !cluster.media(user, read).await.unwrap().is_empty() {
                    return Err(format!("model: the file {name} outlives its group"));
                }
            }
            Ok(())
        };
        cluster.until(200, sweep).await;
        for (who, name, _) in of_group() {
            self.model.accounts[*who].private.remove(name);
        }
    }
}
