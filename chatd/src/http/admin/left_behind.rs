//! Reports the data outside the nodes that keeps erasures from `complete` until a person acts.

use chat_admin::BackupReport;
use chatd_core::base::level::Feature;
use chatd_core::schema::command::backup::Backups;
use chatd_core::schema::command::places::{MediaPlace, Places};

use super::state::Admin;
use crate::object_storage::destination::Destination;

const FORGET: &str = "and then run `chatctl backup forget-earlier`.";

/// Sets `data_left_behind`, `media_problem`, `removed_disks` and `has_media_files`.
pub(super) fn fill(admin: &Admin, jobs: &Backups, report: &mut BackupReport) {
    report.media_problem = admin.media.get().and_then(|it| it.misplacement());
    let sentences = &mut report.data_left_behind;
    sentences.extend(report.media_problem.clone());
    // The earlier locations of a copy are those of its source.
    if !(jobs.provenance.as_ref()).is_some_and(|it| it.role().acts_as_copy()) {
        sentences.extend(backups(jobs, admin.backups.get().map(Destination::digest)));
        sentences.extend(jobs.places.iter().flat_map(earlier_media));
    }
    if !jobs.removed_disks.is_empty() {
        let names = jobs.removed_disks.join(", ");
        sentences.push(format!(
            "The disks of removed nodes still hold data ({names}): delete them and, unless the Kubernetes operator \
             manages them, run `chatctl backup forget-earlier`."
        ));
    }
    let has_places = admin.parts.level.get().has(Feature::Places);
    report.removed_disks = has_places.then(|| jobs.removed_disks.clone());
    let places = jobs.places.as_ref().filter(|it| it.media.is_some());
    report.has_media_files = places.map(|it| it.has_files);
}

/// The sentence about the backups that are not in the destination with this digest.
fn backups(jobs: &Backups, destination: Option<u64>) -> Option<String> {
    let has_backups = jobs.oldest_backup_ms != 0;
    // Shard 0 learns of a new destination only with the next job.
    let has_moved = |new| has_backups && ![0, new].contains(&jobs.destination);
    match destination {
        None if has_backups || jobs.elsewhere_ms != 0 => Some(format!(
            "Backups remain although `backup.url` is not set: set it again, or delete them {FORGET}"
        )),
        Some(new) if jobs.elsewhere_ms != 0 || has_moved(new) => Some(format!(
            "An earlier backup destination still holds backups: once this cluster has a verified backup and no other \
             cluster needs them, delete them, {FORGET}"
        )),
        _ => None,
    }
}

fn earlier_media(places: &Places) -> Vec<String> {
    if places.needs_search && places.media_left_ms != 0 {
        let wait = "The media files have moved: keep the earlier storage until the nodes have found every file in the \
                    new one.";
        return vec![wait.into()];
    }
    let sentence = |place: &MediaPlace| match place.digest {
        0 => format!(
            "`media.url` lacks a file, which is lost or in a storage from before feature level 7: if there is such a \
             storage, copy its folder `files` to `media.url` and delete it, {FORGET}"
        ),
        _ => format!(
            "An earlier media storage still holds files ({}): unless it is the present storage under another name, or \
             another cluster needs the files, delete them, {FORGET}",
            place.url
        ),
    };
    places.earlier_media.iter().map(sentence).collect()
}
