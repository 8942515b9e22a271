//! Request and response types of the chatd admin API.
//!
//! The server, `chatctl` and the operator share these types, and the OpenAPI document is generated
//! from them. Deserialization works across versions: an unknown field is ignored, a field that an
//! older node does not send takes its default, and an unknown enum value becomes `Unknown`.
//!
//! Node, replica and cluster IDs are 16 hexadecimal digits. Shard 0 is the system shard.

mod api_keys;
mod apps;
mod backups;
mod bootstrap;
mod cluster;
mod diagnosis;
mod drain;
mod error;
mod finalize;
mod node;
mod placement;
mod ranking;
mod refusals;
mod registry;
mod retention;
mod segments;
mod settings;
mod split;
mod status;

pub use api_keys::{API_SCOPES, ApiKey, ApiKeyRequest, ApiKeys, MODERATION_SCOPE, MOVE_SCOPES};
pub use apps::{App, AppLimits, Apps};
pub use backups::{
    Backup, BackupJob, BackupJobKind, BackupJobState, BackupListing, BackupReport, BackupRequest,
    BackupStatus, BackupVerification, Backups, ClusterRole, DestinationState, KEY_NEEDED,
    PromoteRequest, RemovedDisks,
};
pub use bootstrap::{
    BootstrapMember, BootstrapParameters, BootstrapRequest, BootstrapResponse, DiscoveredNode,
};
pub use cluster::{ClusterNode, Health, Overview, RaftGroup, Replica, ReplicaState};
pub use diagnosis::{Cause, Diagnosis, Finding};
pub use drain::{CanStop, DrainRequest, DrainStatus};
pub use error::{ERROR_CODE_HEADER, ErrorCode};
pub use finalize::{FinalizeRequest, FinalizeStatus};
pub use node::{ClockJump, DownShard, LastPanic, NodeDetails, ShardReport, SnapshotTransfer};
pub use placement::{
    AddNodeRequest, DecommissionRequest, Move, MoveStep, Moves, Placement, PlacementChange,
    PlacementNode, PlacementRequest, PreviewRequest, RebalanceRequest, ShardPlacement,
};
pub use ranking::{AppRanking, Ranking, RankingDeletion, RankingMode, RankingRequest};
pub use refusals::{CertificateReport, CertificateState, RefusalReport, Refusals};
pub use registry::{PlannedReplica, RegisteredNode, Registry};
pub use retention::{
    Retention, RetentionChange, RetentionOutcome, RetentionPause, RetentionRequest, RetentionStatus,
};
pub use segments::{ReplicaSegments, SegmentDigest, SegmentList, ShardSegments};
pub use settings::ClusterSettings;
pub use split::{
    MAX_SPLIT_SHARDS, SPLIT_PATH, SplitChange, SplitRequest, SplitSpace, SplitStage, SplitStatus,
    advised_shards,
};
pub use status::{Phase, Status};
