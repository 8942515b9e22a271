//! Opens object storage, in a folder or on S3, for media files and backups.
