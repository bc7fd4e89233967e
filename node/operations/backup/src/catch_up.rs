//! Catches up from the other members after a restore: the escrow, their copies of tasks, then signed billing documents.
//!
//! Until a member's part has arrived, its messages are dropped. To the protocols that is a partition, which they
//! tolerate, whereas a response from outdated records would stop healthy runs and dispute correct receipts.
//!
//! Objects and tasks are merged before placement starts. If a member that was offline then turns out to have the only copy of
//! something, the node restarts in place to merge it. What neither the escrow nor a custodian confirms is held
//! (`node_tasks::holds`).

use crate::escrow::{self, Confirmed, Search};
use crate::report::{LostArray, LostElements, ObjectsState, REPORT, RestoreReport, RestoreSource, RestoreState};
use consensus_base::time::Timestamp;
use consensus_raft::RegistryHandle;
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::MemberId;
use ed25519_dalek::SigningKey;
use futures::future::join_all;
use node_billing::{Accounts, Bookings, Recovered};
use node_mesh::{MeshHandle, StreamClass};
use node_storage::restore;
use node_storage::restore::Restore;
use node_tasks::holds::{self, ProjectHold};
use node_tasks::negotiation::TaskReadModel;
use node_tasks::records::TaskRecords;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How long the start waits for members that are offline, and at most for those that are sending.
const START_WAIT: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(45));
/// How long the start waits for any member with the escrow to connect.
const ESCROW_WAIT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// A member that is connected and keeps failing for this long is given up.
const FAILING_MAX: Duration = Duration::from_secs(300);
/// Tasks that ended up to this long before the backup are fetched too, because clocks differ.
const OVERLAP_MS: u64 = 3_600_000;
const LISTED_MAX: usize = 1_000;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// What a restore without the escrow needs from features that have not started yet. All methods block.
pub trait HeldFeatures: Send + 'static {
    /// The names of the projects in `records`.
    fn projects(&self, records: &Records) -> Result<Vec<String>, Failure>;

    fn hold_elastic_pools(&self, records: &Records) -> Result<(), StoreError>;
}

#[derive(Default)]
struct MergedEscrow {
    /// `None` if there is no deposit, if it was withdrawn, or if a silent holder may have a newer one.
    confirmed: Option<Confirmed>,
    /// Whether it has changed the records.
    is_news: bool,
}

/// Catches up after a restore, and keeps the report. It does nothing on a node that is not behind.
#[derive(Clone)]
pub struct CatchUp {
    tasks: TaskRecords,
    mesh: MeshHandle,
    key: Arc<SigningKey>,
    /// `None` if the node was never restored.
    report: Option<watch::Sender<RestoreReport>>,
}

impl CatchUp {
    /// Fetches and merges the tasks of the members that respond. It first merges the escrow, so call it before
    /// placement starts and before any feature has read its rows.
    pub async fn start(
        data_dir: PathBuf,
        records: Records,
        mesh: MeshHandle,
        key: SigningKey,
        features: impl HeldFeatures,
    ) -> Result<Self, Failure> {
        let report = REPORT.get(&records, &())?.map(watch::Sender::new);
        let this = Self { tasks: TaskRecords::new(records), mesh, key: Arc::new(key), report };
        let Some(report) = this.report.clone().filter(|report| !report.borrow().finished) else { return Ok(this) };
        this.mesh.mute(move |member, class| {
            let last = if class == StreamClass::Billing { RestoreState::Billing } else { RestoreState::Fetched };
            report.borrow().state_of(member) <= last
        });

        let began = Instant::now();
        let is_first_start = this.report().is_some_and(|report| report.skipped_versions == 0);
        let awaited_escrow = this.awaits_escrow();
        let MergedEscrow { confirmed, is_news } = this.merge_escrow(data_dir).await?;

        // A later start without news must not bring back the holds that were released.
        if is_first_start || is_news || (awaited_escrow && !this.awaits_escrow()) {
            let held = this.clone();
            tokio::task::spawn_blocking(move || held.place_holds(confirmed.as_ref(), &features)).await??;
        }

        let shared = &this;
        let fetch = |member| async move {
            while let Err(error) = shared.fetch_tasks(member, false).await {
                shared.note_failure(member, &error);
                if began.elapsed() >= START_WAIT.0 {
                    break;
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        };
        let fetches: Vec<_> = this.members(RestoreState::Waiting).into_iter().map(fetch).collect();
        let _ = tokio::time::timeout(START_WAIT.1, join_all(fetches)).await;
        let (tasks, me) = (this.tasks.clone(), this.mesh.me());
        let merged = tokio::task::spawn_blocking(move || tasks.merge_copies(me)).await??;
        this.update(|report| {
            report.tasks += merged.tasks;
            report.leases += merged.leases;
            for source in report.members.iter_mut().filter(|source| source.state == RestoreState::Fetched) {
                source.state = RestoreState::Billing;
            }
        });
        this.save().await?;
        Ok(this)
    }

    /// Holds the tasks that are not `confirmed`. Without a current escrow, it holds all projects and elastic pools too. Blocking.
    fn place_holds(&self, confirmed: Option<&Confirmed>, features: &impl HeldFeatures) -> Result<(), Failure> {
        let records = self.tasks.records();
        let Some(last) = restore::last(records)? else { return Ok(()) };
        let hold = ProjectHold { home: self.mesh.me(), since_ms: last.restored_at_ms };

        if confirmed.is_none() {
            tracing::warn!("no current escrow has returned; holding all projects, see `causeway restore --status`");
            holds::hold_projects(records, &features.projects(records)?, hold)?;
            features.hold_elastic_pools(records)?;
        }
        let is_current = |task| confirmed.is_some_and(|confirmed| confirmed.has(task));
        Ok(holds::hold_tasks(&self.tasks, hold.home, hold.since_ms, &is_current)?)
    }

    fn awaits_escrow(&self) -> bool {
        self.report().is_some_and(|report| report.objects == ObjectsState::Waiting)
    }

    /// Returns the members that have not responded.
    async fn ask_for_escrow(&self, search: &mut Search) -> Result<Vec<MemberId>, Failure> {
        let members = self.mesh.peers().iter().map(|peer| peer.member).collect();
        Ok(search.ask(self.tasks.records(), &self.mesh, members).await?)
    }

    fn give_up_escrow(&self) -> Result<(), StoreError> {
        if self.awaits_escrow() {
            escrow::begin_history(self.tasks.records())?;
            self.update(|report| report.objects = ObjectsState::AsBackedUp);
        }
        Ok(())
    }

    /// Also returns the members that have not responded.
    async fn search_at_start(&self) -> Result<(Search, Vec<MemberId>), Failure> {
        let began = Instant::now();
        let mut search = Search::default();
        let mut wait = ESCROW_WAIT;
        loop {
            let silent = self.ask_for_escrow(&mut search).await?;
            if search.newest.is_some() && !escrow::has_holder_among(self.tasks.records(), &silent)? {
                wait = START_WAIT.0;
            } else if silent.iter().any(|member| self.mesh.is_connected(*member)) {
                // It may be restarting in this node's new epoch.
                wait = START_WAIT.1;
            }

            if silent.is_empty() || began.elapsed() >= wait {
                return Ok((search, silent));
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Merges the escrow if a member returns it. Version numbers are skipped in any case, because some may have been issued
    /// while no holder could be reached.
    async fn merge_escrow(&self, data_dir: PathBuf) -> Result<MergedEscrow, Failure> {
        let mut outcome = MergedEscrow::default();
        if self.awaits_escrow() {
            let (search, silent) = self.search_at_start().await?;
            let is_withdrawn = search.is_withdrawn();
            if let Some(deposit) = search.newest {
                let tasks = self.tasks.clone();
                let me = self.mesh.me();
                outcome.is_news = deposit.is_news();

                let merge = move || -> Result<(Option<Confirmed>, u64), Failure> {
                    let records = tasks.records();
                    let rows = deposit.merge(records, &data_dir)?;
                    let merged = tasks.merge_escrowed(me)?.tasks;
                    if escrow::has_holder_among(records, &silent)? {
                        return Ok((None, merged));
                    }

                    if let Some(last) = restore::last(records)? {
                        holds::lift(records, last.restored_at_ms)?;
                    }
                    deposit.conclude(records)?;
                    Ok((Some(rows), merged))
                };

                let (rows, merged) = tokio::task::spawn_blocking(merge).await??;
                self.update(|report| {
                    report.objects = if rows.is_some() { ObjectsState::Recovered } else { ObjectsState::Waiting };
                    report.tasks += merged;
                });
                outcome.confirmed = rows.filter(|_| !is_withdrawn);
            }
        } else {
            self.give_up_escrow()?;
        }

        let records = self.tasks.records();
        let has_skipped = self.report().is_some_and(|report| report.skipped_versions > 0);
        if let Some(restore) = restore::last(records)?.filter(|_| !has_skipped) {
            let mut batch = RecordBatch::default();
            let count = restore.skip_versions(records, &mut batch)?;
            records.commit(batch).await?;
            self.update(|report| report.skipped_versions = count);
        }
        Ok(outcome)
    }

    /// Fetches the rest, and returns when no member is awaited or after it has cancelled `restart`. `accounts` is `None`
    /// if billing is turned off.
    pub async fn finish(
        self,
        tasks: Arc<TaskReadModel>,
        accounts: Option<Accounts>,
        bookings: Bookings,
        registry: RegistryHandle,
        restart: CancellationToken,
    ) -> Result<(), Failure> {
        if self.report().is_none_or(|report| report.finished) {
            return Ok(());
        }
        let since = self.since();
        let gaps = tokio::task::spawn_blocking(move || tasks.replay_recovered(since)).await??;
        self.update(|report| {
            report.tasks_without_owner = gaps.unverified.iter().take(LISTED_MAX).map(ToString::to_string).collect();
            let lost = gaps.arrays.iter().take(LISTED_MAX).map(|(id, (name, indices))| LostArray {
                id: id.to_string(),
                name: name.clone(),
                recovered: indices.iter().copied().collect(),
            });
            report.lost_arrays = lost.collect();

            let lost = gaps.elements.iter().take(LISTED_MAX).map(|(id, (name, indices))| LostElements {
                id: id.to_string(),
                name: name.clone(),
                indices: indices.clone(),
            });
            report.lost_elements = lost.collect();
        });
        let (mut failing, mut knows_members) = (BTreeMap::new(), false);
        let mut search = Search::default();
        loop {
            let members = self.members(RestoreState::Billing);
            if self.awaits_escrow() {
                let silent = self.ask_for_escrow(&mut search).await?;
                let awaits_holder = escrow::has_holder_among(self.tasks.records(), &silent)?;
                if search.newest.as_ref().is_some_and(|deposit| deposit.is_news() || !awaits_holder) {
                    tracing::warn!("a member returned this region's objects; restarting to merge them");
                    restart.cancel();
                    return Ok(());
                }
                if knows_members && (silent.is_empty() || members.is_empty()) {
                    self.give_up_escrow()?;
                }
            }

            let steps: Vec<_> =
                members.iter().map(|member| self.step(*member, accounts.as_ref(), &bookings, &registry)).collect();
            for (member, result) in members.iter().copied().zip(join_all(steps).await) {
                if let Err(error) = &result {
                    self.note_failure(member, error);
                }
                if result.is_ok() || !self.mesh.is_connected(member) {
                    failing.remove(&member);
                } else if failing.entry(member).or_insert_with(Instant::now).elapsed() > FAILING_MAX {
                    self.update_source(member, |source| source.state = RestoreState::Failed);
                }
            }
            self.update(|report| report.finished = knows_members && members.is_empty());
            let report = self.save().await?;
            if report.finished {
                tracing::info!(
                    tasks = report.tasks,
                    leases = report.leases,
                    "caught up; see `causeway restore --status`"
                );
                return Ok(());
            }
            if report.members.iter().any(|source| source.state == RestoreState::Fetched) {
                tracing::warn!("a member returned tasks that the backup lacks; restarting to merge them");
                restart.cancel();
                return Ok(());
            }
            // Only a current replica lists the members that joined after the backup.
            knows_members = registry.freshness().age_ms.is_some();
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn step(
        &self,
        member: MemberId,
        accounts: Option<&Accounts>,
        bookings: &Bookings,
        registry: &RegistryHandle,
    ) -> Result<(), Failure> {
        if self.report().is_some_and(|report| report.state_of(member) == RestoreState::Waiting) {
            return self.fetch_tasks(member, true).await;
        }
        if registry.freshness().age_ms.is_none() {
            // An outdated replica may lack the partner's keys.
            return Ok(());
        }
        bookings.recover(member).await?;
        let (registry, me, mut counts) = (registry.clone(), self.mesh.me(), Recovered::default());
        // A partner may have rotated its keys since. This node's retired keys are older than any usable backup.
        let owns = move |member: MemberId, key: &[u8; 32]| {
            let reader = registry.reader();
            reader.owner_of_key(key) == Some(member) && (member != me || !reader.is_retired_key(key))
        };
        let result = match accounts {
            Some(accounts) => accounts.recover(&self.mesh, member, owns, &mut counts).await,
            None => Ok(()),
        };
        self.update_source(member, |source| {
            source.receipts += counts.receipts;
            source.receipts_without_task += counts.without_task;
            source.statements += counts.statements;
            source.payments += counts.payments;
            if result.is_ok() {
                (source.state, source.error) = (RestoreState::Recovered, None);
                source.invalid += counts.invalid;
            }
        });
        result
    }

    async fn fetch_tasks(&self, member: MemberId, is_running: bool) -> Result<(), Failure> {
        let (staged, invalid) =
            self.tasks.fetch_copies(&self.mesh, &self.key, member, self.since(), is_running).await?;
        let state = if staged > 0 { RestoreState::Fetched } else { RestoreState::Billing };
        self.update_source(member, |source| (source.state, source.error, source.invalid) = (state, None, invalid));
        Ok(())
    }

    fn note_failure(&self, member: MemberId, error: &Failure) {
        self.update_source(member, |source| source.error = Some(error.to_string()));
    }

    /// Follows the roster, and returns the members whose state is `last` or an earlier one.
    fn members(&self, last: RestoreState) -> Vec<MemberId> {
        let peers = self.mesh.peers();
        self.update(|report| {
            // An expelled member is no longer awaited. One that the replica does not list yet returns later.
            report
                .members
                .retain(|it| it.state > RestoreState::Billing || peers.iter().any(|peer| peer.member.0 == it.member));
            for peer in peers {
                if report.members.iter().all(|source| source.member != peer.member.0) {
                    report.members.push(RestoreSource {
                        member: peer.member.0,
                        region: peer.region.to_string(),
                        ..RestoreSource::default()
                    });
                }
            }
        });
        self.report().unwrap_or_default().up_to(last).collect()
    }

    pub(crate) fn report(&self) -> Option<RestoreReport> {
        self.report.as_ref().map(|report| report.borrow().clone())
    }

    fn since(&self) -> Timestamp {
        Timestamp(
            self.report().unwrap_or_default().backup_at.as_millisecond().unsigned_abs().saturating_sub(OVERLAP_MS),
        )
    }

    fn update(&self, change: impl FnOnce(&mut RestoreReport)) {
        if let Some(report) = &self.report {
            report.send_modify(change);
        }
    }

    fn update_source(&self, member: MemberId, change: impl FnMut(&mut RestoreSource)) {
        self.update(|report| report.members.iter_mut().filter(|source| source.member == member.0).for_each(change));
    }

    async fn save(&self) -> Result<RestoreReport, StoreError> {
        let (report, records, mut batch) =
            (self.report().unwrap_or_default(), self.tasks.records(), RecordBatch::default());
        if REPORT.get(records, &())?.as_ref() != Some(&report) {
            REPORT.put(&mut batch, &(), &report);
            if let Some(last) = restore::last(records)? {
                Restore { is_caught_up: report.finished, ..last }.put(&mut batch);
            }
            TaskRecords::put_awaited(&mut batch, &report.up_to(RestoreState::Fetched).collect());
        }
        records.commit(batch).await.map(|()| report)
    }
}
