//! The service traits that routes call, one per resource. Feature crates implement them; tests use fakes.
//!
//! Reads of the local replica are synchronous, because they touch only memory and the local database. Methods that need
//! a peer, a commit or a disk sync are async.

use adapter_contract::contract::LogStream;
use async_trait::async_trait;
use bytes::Bytes;
use consensus_core::operation::OperationRecord;
use cpi::dictionary::Dictionary;
use cpi::ids::ContentDigest;
use cpi::ids::{PlanId, RegionName, StableKey, TaskId};
use cpi::task::TaskSpec;
use cpi::task::job::TaskDocument;
use futures::stream::BoxStream;
use node_api::adapters::{
    AdapterDetail, AdapterLog, AdapterTestView, AdapterView, RegisterPlugin, SwapPlugin, TestPlugin,
};
use node_api::identifiers::{
    FreshnessView, IdentifierView, RegistrationAck, RegistryStatusView, ReleaseView, ResolvedView, RevisionView,
    StatisticsRow,
};
use node_api::members::{InvitationView, InviteRequest, MemberView, PolicyRequest, PolicyView, RecoveryView};
use node_api::operations::{BeginOperation, OperationView};
use node_api::page::{Page, PageRequest};
use node_api::platforms::{ServerView, VolumeView};
use node_api::pools::{InventoryView, PoolSignal, PoolView};
use node_api::problem::ApiError;
use node_api::tasks::places::{DatumPlacesView, PlacesView};
use node_api::tasks::{EventView, ExplainView, LogPiece, PlanView, Submitted, TaskPage, TaskQuery, TaskView};
use node_storage::encrypted::content::Content;
use std::sync::Arc;
use tokio::sync::{broadcast, watch};

/// Selects the identifier to resolve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selector {
    /// By stable key.
    Key(StableKey),
    /// By identifier text, from which the stable key is derived.
    Text(String),
}

/// The criteria of an identifier search.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Search {
    /// Prefix of the text.
    pub prefix: Option<String>,
    /// Filter expression.
    pub filter: Option<String>,
    /// `active` (default), `retired`, `pending` or `all`.
    pub state: Option<String>,
}

/// The result of an identifier write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    /// The identifier after the write.
    pub view: IdentifierView,
    /// False if the write is stored locally but still waits for a quorum.
    pub committed: bool,
}

/// Reads and writes identifiers.
#[async_trait]
pub trait IdentifierPort: Send + Sync {
    /// How fresh this replica is.
    fn freshness(&self) -> FreshnessView;
    /// Waits until everything committed before the call is applied here.
    async fn catch_up(&self) -> Result<(), ApiError>;
    /// Returns the revision that was current at `at_ms` (default: now), with its description.
    fn resolve(&self, selector: &Selector, at_ms: Option<u64>) -> Result<ResolvedView, ApiError>;
    /// Like [`Self::resolve`], encoded as JSON.
    fn resolve_json(&self, selector: &Selector, at_ms: Option<u64>) -> Result<Vec<u8>, ApiError> {
        Ok(serde_json::to_vec(&self.resolve(selector, at_ms)?).expect("a view has only plain fields"))
    }
    /// Returns the revision that was current at `at_ms` (default: now).
    fn get(&self, key: StableKey, at_ms: Option<u64>) -> Result<IdentifierView, ApiError>;
    /// Returns the committed identifier for `key`, or else a pending registration.
    fn get_or_pending(&self, key: StableKey) -> Result<IdentifierView, ApiError>;
    /// Returns a page of matches, ordered by identifier text.
    fn search(&self, search: &Search, page: &PageRequest) -> Result<Page<IdentifierView>, ApiError>;
    /// All revisions, oldest first.
    fn history(&self, key: StableKey, page: &PageRequest) -> Result<Page<RevisionView>, ApiError>;
    /// Exact sums by dimensions.
    fn statistics(&self, group_by: &[String], filter: Option<&str>) -> Result<Vec<StatisticsRow>, ApiError>;
    /// Registers under this member.
    async fn register(&self, text: &str, key: Option<StableKey>) -> Result<Written, ApiError>;
    /// Like [`Self::register`], but returns only an acknowledgement.
    async fn register_briefly(&self, text: &str) -> Result<RegistrationAck, ApiError>;
    /// Registers several identifiers in one command. Each succeeds or fails independently.
    async fn register_many(&self, texts: &[String]) -> Result<Vec<Result<Written, ApiError>>, ApiError>;
    /// Writes a new revision in place of `expected_revision`.
    async fn revise(&self, key: StableKey, text: &str, expected_revision: u64) -> Result<Written, ApiError>;
    /// Retires `expected_revision`, optionally naming a `successor`.
    async fn retire(
        &self,
        key: StableKey,
        expected_revision: u64,
        successor: Option<StableKey>,
    ) -> Result<Written, ApiError>;
}

/// Reads and publishes dictionary releases.
#[async_trait]
pub trait DictionaryPort: Send + Sync {
    /// The release that is active on this node.
    fn current(&self) -> Arc<Dictionary>;
    /// All releases, newest first.
    fn releases(&self) -> Vec<ReleaseView>;
    /// The document of a release, if this node has it.
    fn document(&self, release: u32) -> Option<Vec<u8>>;
    /// Publishes a release document.
    async fn publish(&self, document: &[u8]) -> Result<ReleaseView, ApiError>;
}

/// Status and snapshots of the registry.
#[async_trait]
pub trait RegistryPort: Send + Sync {
    /// Leader, term, indexes.
    fn status(&self) -> RegistryStatusView;
    /// Takes a snapshot and returns its directory and last index.
    async fn snapshot(&self) -> Result<(String, u64), ApiError>;
    /// Subscribes to the applied index.
    fn watch_applied(&self) -> watch::Receiver<u64>;
}

/// Manages the federation's membership.
#[async_trait]
pub trait MemberPort: Send + Sync {
    /// All members by id.
    fn list(&self) -> Vec<MemberView>;
    /// Whether an active or suspended member has this region. Its cost does not grow with the federation.
    fn has_region(&self, region: &RegionName) -> bool;
    /// Creates an invitation.
    async fn invite(&self, request: &InviteRequest) -> Result<InvitationView, ApiError>;
    /// The federation's current policy.
    fn policy(&self) -> PolicyView;
    /// Votes for a new policy, which takes effect once it has enough votes.
    async fn set_policy(&self, request: &PolicyRequest) -> Result<PolicyView, ApiError>;
    /// Approves one specific join request, whichever member received it. The region is admitted once it has enough
    /// approvals.
    async fn approve(&self, region: &str, request: &str) -> Result<MemberView, ApiError>;
    /// Votes to suspend.
    async fn suspend(&self, id: &str, reason: Option<&str>) -> Result<MemberView, ApiError>;
    /// Votes to end a suspension.
    async fn resume(&self, id: &str) -> Result<MemberView, ApiError>;
    /// Votes to expel a member permanently.
    async fn expel(&self, id: &str, reason: Option<&str>) -> Result<MemberView, ApiError>;
    /// Votes to replace the full list of enterprise codes that a member may register under.
    async fn set_enterprises(&self, id: &str, enterprises: &[String]) -> Result<MemberView, ApiError>;
    /// Votes to recover the registry from the replica of member `id`.
    async fn recover(&self, id: &str) -> Result<RecoveryView, ApiError>;
}

/// Artifacts: content by digest.
#[async_trait]
pub trait ArtifactPort: Send + Sync {
    /// Stores a stream and returns its digest and length. Fails if `expected` is given and does not match.
    async fn put(
        &self,
        content: BoxStream<'static, std::io::Result<Bytes>>,
        expected: Option<ContentDigest>,
    ) -> Result<(ContentDigest, u64), ApiError>;
    /// The length of an artifact, if it is stored locally.
    fn size(&self, digest: &ContentDigest) -> Option<u64>;
    /// Opens an artifact, if it is stored locally.
    async fn open(&self, digest: &ContentDigest) -> Result<Option<Content>, ApiError>;
}

/// Lists and manages resource pools.
#[async_trait]
pub trait PoolPort: Send + Sync {
    /// Lists this region's pools and, unless `own_only`, other regions' pools as last reported.
    async fn list(&self, own_only: bool) -> Result<Vec<PoolView>, ApiError>;
    /// Returns one of this region's pools with its runs.
    async fn inventory(&self, pool: &str) -> Result<InventoryView, ApiError>;
    /// Stops the pool from accepting new work.
    async fn cordon(&self, pool: &str) -> Result<PoolView, ApiError>;
    /// Lets the pool accept new work again.
    async fn uncordon(&self, pool: &str) -> Result<PoolView, ApiError>;
    /// Stops the pool from accepting new work and lets its runs finish.
    async fn drain(&self, pool: &str) -> Result<PoolView, ApiError>;
    /// Updates the pool's carbon intensity or price.
    async fn signal(&self, pool: &str, signal: PoolSignal) -> Result<PoolView, ApiError>;
    /// Cordons or uncordons the whole region, and returns its pools.
    async fn cordon_region(&self, cordoned: bool) -> Result<Vec<PoolView>, ApiError>;
}

/// Lists and manages adapters and their plugins.
#[async_trait]
pub trait AdapterPort: Send + Sync {
    /// All adapters with their health.
    async fn list(&self) -> Vec<AdapterView>;
    /// Returns one adapter with the state of its plugin.
    async fn show(&self, name: &str) -> Result<AdapterDetail, ApiError>;
    /// Registers a plugin with its pools.
    async fn register(&self, request: RegisterPlugin) -> Result<AdapterDetail, ApiError>;
    /// Removes a registered plugin.
    async fn remove(&self, name: &str) -> Result<(), ApiError>;
    /// Replaces the plugin's running executable.
    async fn swap(&self, name: &str, request: SwapPlugin) -> Result<AdapterDetail, ApiError>;
    /// Restores the executable from before the last swap.
    async fn rollback(&self, name: &str) -> Result<AdapterDetail, ApiError>;
    /// Ends a quarantine.
    async fn reset(&self, name: &str) -> Result<AdapterDetail, ApiError>;
    /// The newest lines that a plugin wrote.
    async fn logs(&self, name: &str, lines_max: usize) -> Result<AdapterLog, ApiError>;
    /// The servers and volumes on an adapter's platform, each sorted by name.
    async fn platform(&self, name: &str) -> Result<(Vec<ServerView>, Vec<VolumeView>), ApiError>;
    /// Starts the conformance suite in one of an adapter's pools.
    async fn begin_test(&self, name: &str, request: TestPlugin) -> Result<AdapterTestView, ApiError>;
    /// Returns the adapter's latest conformance run.
    async fn test(&self, name: &str) -> Result<AdapterTestView, ApiError>;
}

/// Operations on machines.
#[async_trait]
pub trait OperationPort: Send + Sync {
    /// Starts an operation. A repeated idempotency key from the same principal returns the same operation.
    async fn begin(
        &self,
        principal: &str,
        idempotency_key: Option<String>,
        request: BeginOperation,
    ) -> Result<OperationView, ApiError>;
    /// Returns one operation.
    async fn get(&self, id: TaskId) -> Result<OperationView, ApiError>;
    /// A page, newest first.
    async fn list(&self, page: &PageRequest) -> Result<Page<OperationView>, ApiError>;
    /// Accepts a callback from an adapter's platform. Returns false if the token is not that adapter's.
    fn call_back(&self, adapter: &str, token: &[u8]) -> bool;
    /// Polls the platform for the operation's state immediately.
    async fn look(&self, id: TaskId) -> Result<OperationView, ApiError>;
    /// Subscribes to changes. Each is sent after it is persisted.
    fn subscribe(&self) -> broadcast::Receiver<Arc<OperationRecord>>;
}

fn without_options(document: TaskDocument) -> Result<TaskSpec, ApiError> {
    if document.job != cpi::task::job::JobOptions::default() {
        let why = "this task service does not support job options";
        return Err(cpi::reason::Reason::new(cpi::reason::ReasonCode::InvalidTask, why).into());
    }
    Ok(document.spec)
}

/// Tasks and plans.
#[async_trait]
pub trait TaskPort: Send + Sync {
    /// Accepts a task. A repeated idempotency key from the same principal returns the same task.
    async fn submit(
        &self,
        principal: &str,
        idempotency_key: Option<String>,
        spec: TaskSpec,
        plan: Option<PlanId>,
    ) -> Result<Submitted, ApiError>;
    /// Collects offers and refusals.
    async fn plan(&self, principal: &str, spec: TaskSpec) -> Result<PlanView, ApiError>;
    /// Like `submit`, for a document that may have job options.
    async fn submit_document(
        &self,
        principal: &str,
        idempotency_key: Option<String>,
        document: TaskDocument,
        plan: Option<PlanId>,
    ) -> Result<Submitted, ApiError> {
        self.submit(principal, idempotency_key, without_options(document)?, plan).await
    }
    /// Like `plan`, for a document that may have job options.
    async fn plan_document(&self, principal: &str, document: TaskDocument) -> Result<PlanView, ApiError> {
        self.plan(principal, without_options(document)?).await
    }
    /// Returns the task that a short id or a name stands for, among those that `viewer` has rights to. `project` narrows
    /// the search.
    async fn resolve(
        &self,
        text: &str,
        _viewer: &node_api::access::Rights,
        _project: Option<&str>,
    ) -> Result<TaskId, ApiError> {
        text.parse().map_err(|error: cpi::ids::ParseIdError| ApiError::parameter("id", error.to_string()))
    }
    /// Like [`Self::resolve`], for a task that `caller` will stop or whose results it will delete.
    async fn resolve_target(
        &self,
        text: &str,
        caller: &crate::caller::Caller,
        project: Option<&str>,
        _intent: node_api::tasks::table::Intent,
    ) -> Result<TaskId, ApiError> {
        self.resolve(text, caller.rights(), project).await
    }
    /// Returns one task.
    async fn get(&self, id: TaskId) -> Result<TaskView, ApiError>;
    /// Waits a few seconds for results that are being transferred to this node. Fails with `Busy` if they are still in
    /// transit.
    async fn await_results(&self, id: TaskId) -> Result<(), ApiError>;
    /// A page of tasks, newest first.
    async fn list(&self, query: TaskQuery) -> Result<TaskPage, ApiError>;
    /// Events of a task after `seq`, oldest first, at most `limit`.
    async fn events(&self, id: TaskId, after_seq: u32, limit: usize) -> Result<Vec<EventView>, ApiError>;
    /// Events of all tasks after `index`, oldest first, at most `limit`; `Gone` when they are no longer kept.
    async fn events_from(&self, index: u64, limit: usize) -> Result<Vec<EventView>, ApiError>;
    /// The index of the newest event of all tasks.
    fn last_index(&self) -> u64;
    /// Subscribes to new events of all tasks. A slow reader may miss some, which shows as a gap in the indexes.
    fn subscribe(&self) -> broadcast::Receiver<EventView>;
    /// Explains a task's placement.
    async fn explain(&self, id: TaskId) -> Result<ExplainView, ApiError>;
    /// Returns a signed list of every region that had the task.
    async fn places(&self, id: TaskId) -> Result<PlacesView, ApiError>;
    /// Like `places`, for tasks older than `before` that used the content `digest`. The page token is the next
    /// `before`.
    async fn datum_places(
        &self,
        digest: ContentDigest,
        before: Option<TaskId>,
        limit: usize,
    ) -> Result<DatumPlacesView, ApiError>;
    /// Cancels a task.
    async fn cancel(&self, principal: &str, id: TaskId) -> Result<TaskView, ApiError>;
    /// Reads part of a log of run number `run`, or of the current run.
    async fn logs(
        &self,
        id: TaskId,
        run: Option<u32>,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogPiece, ApiError>;
    /// Like `logs`, but offsets also count the bytes that were left out of an ended run's long log.
    async fn logs_as_written(
        &self,
        id: TaskId,
        run: Option<u32>,
        stream: LogStream,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogPiece, ApiError> {
        self.logs(id, run, stream, offset, bytes_max).await
    }
}
