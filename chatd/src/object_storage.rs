//! What a cluster keeps in buckets or folders beside its log: backups and uploaded files, and the leases that say
//! which cluster owns them.

pub(crate) mod backup;
pub(crate) mod backup_format;
pub(crate) mod backup_jobs;
pub(crate) mod destination;
pub(crate) mod folder_marker;
pub(crate) mod media;
pub(crate) mod media_place;
pub(crate) mod ownership;
pub(crate) mod repository;
