//! The steps that upload and remove files. Only the rows of a file are simulated, and not its bytes.

use chatd_core::features::erasure::procedure::Cluster as _;
use chatd_core::rpc::service::{Call, Query, Reply, media::MediaQuery};
use chatd_core::schema::command::media::{ENDED_MS, MediaReservation, MediaStep};
use chatd_core::schema::rows::policy::Right;

use super::{super::reference::Secret, *};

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
            let own = groups.filter(|it| self.is_finalized && it.members.contains_key(&who));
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

    /// Removes the files that have ended, as the daemon does. They must be exactly those of this deleted group.
    pub(super) async fn sweep_files(&mut self, group: u64) {
        let (model, cluster) = (&self.model, self.cluster);
        let of_group = || self.files.iter().filter(|it| it.2.group == group);
        let sweep = async || {
            for shard in cluster.shards() {
                let ended = Call::Read(Query::Media(MediaQuery::UsedUntil(ENDED_MS)));
                let Ok(Reply::Media(rows)) = cluster.service(shard, ended).await else {
                    panic!("model: shard {shard} lists no files");
                };
                for file in rows.files {
                    let is_due = of_group().any(|it| it.2.secret == file.secret);
                    assert!(is_due, "model: the file {} ends too early", file.name);
                    let steps = [MediaStep::WithdrawUnused(ENDED_MS), MediaStep::Forget(())];
                    cluster.change_file(&file, steps).await.unwrap();
                }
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
