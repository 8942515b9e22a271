//! The fields of a `ChatCluster` that use object storage: media files, backups, and the restore of a backup.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::access::{OBJECT_NAME, SecretKey};

const HTTP_URL: &str = r"^https?://[^\s@?#]+$";

/// A location in S3, Azure Blob Storage or Google Cloud Storage.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    {
        "rule": "!(self.url.startsWith('az://') || self.url.startsWith('gs://')) || !(has(self.region) || has(self.credentialsSecretRef) || has(self.caSecretRef) || has(self.kmsKeyId))",
        "message": "region, credentialsSecretRef, caSecretRef and kmsKeyId apply only to s3://. The key for az:// or gs:// goes into keySecretRef."
    },
    {
        "rule": "!self.url.startsWith('s3://') || !has(self.keySecretRef)",
        "message": "keySecretRef applies only to az:// and gs://. The keys for s3:// go into credentialsSecretRef."
    },
    {
        "rule": "self.url.startsWith('az://') == has(self.storageAccount)",
        "message": "storageAccount and a url with az:// belong together. Set both or neither."
    }
]))]
pub struct Bucket {
    /// The bucket and an optional prefix, as `s3://bucket/prefix`, `az://container/prefix` or `gs://bucket/prefix`. The bucket must exist.
    #[schemars(length(max = 1024), extend("x-kubernetes-validations" = [{
        "rule": "self.matches('^(s3|az|gs)://[A-Za-z0-9][-A-Za-z0-9._]*(/.*)?$')",
        "message": "Write the url of a bucket as s3://bucket/prefix, az://container/prefix or gs://bucket/prefix, and put the address of the server in endpoint."
    }]))]
    pub url: String,
    /// The URL of the server. The default is the public service of Amazon, Azure or Google.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = HTTP_URL))]
    pub endpoint: Option<String>,
    /// The region of an S3 bucket. The default is `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The Secret with the S3 keys. The nodes use changed keys without a restart. When it is unset, they use the IAM role of `podTemplate.spec.serviceAccountName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_secret_ref: Option<BucketCredentials>,
    /// A Secret with the CA certificates (PEM) that verify an S3 endpoint, in place of the public ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_secret_ref: Option<SecretKey>,
    /// The ID or ARN of the KMS key with which S3 encrypts new objects (SSE-KMS). When it is unset, the bucket's default applies. A restore ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1))]
    pub kms_key_id: Option<String>,
    /// The Azure storage account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-z0-9]{3,24}$"))]
    pub storage_account: Option<String>,
    /// A Secret with the key of the Azure storage account, or the JSON key of a Google service account. When it is unset, the nodes use the workload identity of `podTemplate.spec.serviceAccountName`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_secret_ref: Option<SecretKey>,
}

/// The S3 keys in a Secret in the namespace of the cluster.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BucketCredentials {
    /// The name of the Secret.
    #[schemars(regex(pattern = OBJECT_NAME), length(max = 253))]
    pub name: String,
    /// The entry with the access key.
    #[serde(default = "access_key_entry")]
    pub access_key_id_key: String,
    /// The entry with the secret key.
    #[serde(default = "secret_key_entry")]
    pub secret_access_key_key: String,
}

fn access_key_entry() -> String {
    "AWS_ACCESS_KEY_ID".into()
}

fn secret_key_entry() -> String {
    "AWS_SECRET_ACCESS_KEY".into()
}

/// The storage and the limits of uploaded files.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Media {
    /// Where the files are stored.
    pub bucket: Bucket,
    /// The URL at which clients reach the S3 server, if it differs from `bucket.endpoint`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = HTTP_URL))]
    pub public_endpoint: Option<String>,
    /// The URL at which clients reach this cluster. It becomes a permanent part of the file addresses in messages. The default is the address that the uploader connected to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = HTTP_URL))]
    pub public_url: Option<String>,
    /// The URL of a CDN or caching proxy, to which downloads are redirected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = HTTP_URL))]
    pub cdn_url: Option<String>,
    /// The size of the largest file, such as `100Mi`. The default is that of the setting `media.file_bytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), extend("x-kubernetes-validations" = [{
        "rule": "isQuantity(self) && !quantity(self).isLessThan(quantity('1Ki'))",
        "message": "media.maxFileSize must be a quantity of at least 1Ki, such as 100Mi."
    }]))]
    pub max_file_size: Option<String>,
    /// The size of all files of one user together, such as `5Gi`. The default is that of the setting `media.quota_bytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), extend("x-kubernetes-validations" = [{
        "rule": "isQuantity(self) && !quantity(self).isLessThan(quantity('1Ki'))",
        "message": "media.userQuota must be a quantity of at least 1Ki, such as 5Gi."
    }]))]
    pub user_quota: Option<String>,
}

/// Online backups.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// Where the backups are stored. A change starts a rolling restart.
    pub destination: Bucket,
    /// A Secret with the keys that encrypt backups, one on each line. The first encrypts, and all decrypt. A change of this field starts a rolling restart, and a change in the Secret needs none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption_keys_secret_ref: Option<SecretKey>,
    /// When the operator starts backups, as a cron expression of five fields in UTC. When it is unset, the nodes take one every five minutes, from chatd 0.1.7 on. Setting or removing it starts a rolling restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub schedule: Option<String>,
    /// Any change of this text starts one backup, as a ChatBackup does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[ -~]{1,64}$"))]
    pub requested_at: Option<String>,
    /// Which backups are deleted. The newest one always stays. Without a limit, only the five-minute backups thin out. Without `schedule`, a change starts a rolling restart.
    #[serde(default)]
    pub retention: BackupRetention,
    /// How long after its scheduled time a backup may still be running or missing before the condition `BackupHealthy` becomes False.
    #[serde(default = "six_hours")]
    #[schemars(length(max = 32), extend("x-kubernetes-validations" = [{
        "rule": "self.matches('^([0-9]{1,5}(m|h|d))+$')",
        "message": "backup.overdueAfter must be a duration with the units m (minutes), h or d, such as 6h."
    }]))]
    pub overdue_after: String,
    /// How often the nodes read the newest backup and check every checksum, such as `7d`, or `Never`. The default is one day. It needs chatd 0.1.6, and a change starts a rolling restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), extend("x-kubernetes-validations" = [{
        "rule": "self.matches('^(Never|([1-9][0-9]{0,4}(m|h|d))+)$')",
        "message": "backup.verifyInterval must be Never, or a duration with the units m (minutes), h or d, such as 7d."
    }]))]
    pub verify_interval: Option<String>,
}

fn six_hours() -> String {
    "6h".into()
}

/// The limits beyond which backups are deleted.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct BackupRetention {
    /// The number of backups to keep. With `hourly` or `daily`, a change starts a rolling restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub count: Option<i32>,
    /// For how many hours the newest backup of each hour stays in addition to `count`. A change starts a rolling restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub hourly: Option<i32>,
    /// For how many days the newest backup of each day stays in addition to `count`. A change starts a rolling restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub daily: Option<i32>,
    /// The age at which a backup is deleted even if another field keeps it, such as `30d` or `12h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), extend("x-kubernetes-validations" = [{
        "rule": "self.matches('^([1-9][0-9]{0,4}(h|d))+$')",
        "message": "backup.retention.age must be a number of hours or days, such as 12h or 30d."
    }]))]
    pub age: Option<String>,
}

/// The backup from which a new cluster starts.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Bootstrap {
    /// The `backup.destination` of the cluster that made the backup. An unset endpoint, region, CA or Secret is taken from this cluster's `backup.destination`.
    pub source: Bucket,
    /// A Secret with the keys that decrypt the backup. The default is `backup.encryptionKeysSecretRef`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption_keys_secret_ref: Option<SecretKey>,
    /// The ID of the backup, `latest`, or a time such as `2027-01-08T14:05:00Z` for the newest backup that began by then.
    #[serde(default = "latest")]
    #[schemars(
        regex(
            pattern = r"^([A-Za-z0-9-]+|[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}([.][0-9]+)?(Z|[-+][0-9]{2}:[0-9]{2}))$"
        ),
        length(max = 64)
    )]
    pub backup: String,
    /// Starts an empty cluster if `source` holds no backup, so that one spec serves the first install and a disaster. An unreachable source never counts as empty, and the mode `Copy` always needs a backup.
    #[serde(default)]
    pub optional: bool,
    /// A `Copy` changes none of its source's backups and media files, and sends nothing to its webhooks and devices. A `Replacement` takes them over once the source has stopped. `Auto` is a copy too, but may start empty or adopt existing volumes. A later change to `Replacement` promotes a copy, which cannot be undone.
    #[serde(default)]
    pub mode: RestoreMode,
    /// What the restore may leave out if it is damaged. Set it after a restore has failed and named the damage. It needs an ID in `backup`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accept_loss: Option<AcceptedLoss>,
    /// With `false`, the restore undoes the revocations, bans and deletions since the backup. It needs chatd 0.1.7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeat_removals: Option<bool>,
}

impl Bootstrap {
    /// No ID has a colon.
    pub(crate) fn names_time(&self) -> bool {
        self.backup.contains(':')
    }
}

/// The value of `bootstrap.backup` that names the newest backup.
pub(crate) const LATEST: &str = "latest";

fn latest() -> String {
    LATEST.into()
}

/// How a restored cluster relates to the one that made the backup.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub enum RestoreMode {
    /// A restored cluster is a copy until it is promoted.
    #[default]
    Auto,
    /// The cluster changes nothing of its source.
    Copy,
    /// The cluster takes over from its source.
    Replacement,
}

/// The damaged parts of a backup that a restore leaves out.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct AcceptedLoss {
    /// The numbers of the shards that start empty if they are damaged.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(inner(range(min = 1, max = 4095)))]
    pub shards: Vec<i32>,
    /// Goes on without damaged records of erasures. Users who were erased after the backup can return, and must be erased again.
    pub erasures: bool,
}

/// The origin of a restored cluster.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct RestoreStatus {
    /// The ID of the backup that was restored.
    pub backup: String,
    /// `Owner`, `Copy`, `Successor` or `Unconfirmed`. The condition `Copy` explains it.
    pub role: String,
}

/// The backups of the cluster, including those that `chatctl` has started.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// The newest complete backup. It is absent if the destination lacks it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_success: Option<CompletedBackup>,
    /// The newest failure. It is absent once a later backup has succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<FailedBackup>,
    /// The newest verification.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_verification: Option<VerifiedBackup>,
    /// The ID of the backup that is being created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub running: Option<String>,
    /// The last value of `spec.backup.requestedAt` whose backup has ended, with success or not, or that `BackupHealthy` has refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requested_at: Option<String>,
    /// The number of the job after which the operator has last listed the backups for the ChatBackups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listed_after_job: Option<i64>,
    /// The next time of `spec.backup.schedule`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_scheduled_at: Option<Time>,
}

/// A complete backup.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CompletedBackup {
    /// The ID, for `spec.bootstrap.backup`.
    pub id: String,
    /// The backup holds everything that was acknowledged before this time.
    pub started_at: Time,
    /// The size, including what the backup shares with earlier ones.
    pub size_bytes: i64,
}

/// A backup that has failed.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct FailedBackup {
    /// When the backup started.
    pub started_at: Time,
    /// Why it failed.
    pub message: String,
}

/// The result of reading a whole backup.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct VerifiedBackup {
    /// The ID of the backup.
    pub id: String,
    /// When the verification ended.
    pub ended_at: Time,
    /// What is damaged or unreadable. It is absent if the backup is intact.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
