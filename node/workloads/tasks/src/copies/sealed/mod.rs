//! The second copy of the inputs that no custodian has: those of arrays, of tasks that wait for others, and of tasks
//! without other custodians, as in a federation of two.
//!
//! Such work returns from the escrow after a restore, and only its origin needs its inputs then. So the copy is
//! encrypted (`node_artifacts::SealKey`), and its key is in escrow with the task. One of the escrow's holders is its
//! *keeper*. The origin makes the copy, checks it every hour, and has it deleted at the task's end. If
//! that request is lost, the keeper's retention deletes it, as a task that its origin does not know.

mod keeper;
mod rows;

pub(crate) use rows::pause_tasks;

use super::{Outcome, RepairError, Repairer, Subject};
use crate::places::{Policy, escrow_holders};
use crate::service::deferred::driver::stored_document;
use crate::service::inputs::named_inputs;
use crate::service::{TaskError, TaskService, new_id, time_of_id};
use adapter_contract::sync::lock;
use async_trait::async_trait;
use consensus_core::admission::TaskKind;
use cpi::ids::{ContentDigest, MemberId, RegionName, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::{Durability, TaskDocument};
use keeper::{DROP, HAS, KEEP, Keeper};
use node_api::access::Owner;
use node_api::time::now_ms;
use node_artifacts::{ArtifactFetcher, ArtifactStore, FetchError, PinOwner, SealKey, SealedPart, UnsealError};
use node_mesh::CallError;
use node_telemetry::spawn::spawn_blocking;
use rows::{SEALED, SealedCopy};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const SCAN_INTERVAL: Duration = Duration::from_secs(60);
/// By this age most tasks have ended, or a provider is fetching their inputs. A task that waits for others with large
/// inputs gets its copy at once.
const AGE_MS_MIN: u64 = 30_000;
const CHECK_EVERY_MS: u64 = 3_600_000;
/// A keeper whose store is full loses each copy to the next, so a task gets only this many after a start of the node.
const COPIES_MAX: u32 = 4;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The region's settings for copies of tasks' files.
#[derive(Debug, Clone)]
pub struct CopySettings {
    /// Of tasks that state none.
    pub durability: Durability,
    /// The only regions that may get copies. Empty for all.
    pub custodian_regions: Vec<RegionName>,
}

/// An open task or array of this origin.
struct OpenWork {
    id: TaskId,
    project: String,
    spec: TaskDocument,
    /// Whether it is a user's, and neither a custodian nor a provider has its inputs.
    is_unprotected: bool,
}

#[derive(Default)]
struct History {
    checked_ms: u64,
    copies: u32,
}

pub(super) struct SealedInputs {
    service: Arc<TaskService>,
    fetcher: ArtifactFetcher,
    settings: CopySettings,
    histories: Mutex<BTreeMap<TaskId, History>>,
    /// Held while inputs are encrypted, which takes a core.
    sealing: tokio::sync::Mutex<()>,
}

fn failed_call(error: CallError) -> RepairError {
    Reason::new(ReasonCode::PeerUnreachable, error.to_string()).into()
}

impl SealedInputs {
    pub fn serve(service: &Arc<TaskService>, fetcher: ArtifactFetcher, settings: CopySettings) -> Arc<Self> {
        Keeper { service: Arc::clone(service), fetcher: fetcher.clone() }.serve();

        let service = Arc::clone(service);
        Arc::new(Self { service, fetcher, settings, histories: Mutex::default(), sealing: Default::default() })
    }

    fn open_work(&self, id: TaskId) -> Result<Option<OpenWork>, RepairError> {
        let service = &self.service;
        let me = service.parts.mesh.me();

        // In this order, because a waiting task may become an ordinary one at any moment.
        let deferred =
            service.deferred().read(id, |it| (it.row.principal.clone(), it.row.document.clone(), it.row.ended));
        let (principal, document, is_unprotected) = match (deferred, service.read_model().task(id)?) {
            (Some((principal, document, None)), _) => {
                let admission = service.deferred_admission(id)?;
                (principal, document, admission.is_none_or(|it| it.kind == TaskKind::Batch))
            }
            (None, Some(task)) if task.custody.origin == me && task.custody.end.is_none() => {
                let is_alone = task.custody.seats().eq([me]);
                let is_at_home = task.custody.binding.as_ref().is_none_or(|binding| binding.provider == me);
                let is_unprotected = is_alone && is_at_home && task.record.admission.kind == TaskKind::Batch;
                (task.record.principal.clone(), task.record.document.clone(), is_unprotected)
            }
            _ => return Ok(None),
        };

        let project = Owner::parse(&principal).project.to_owned();
        Ok(Some(OpenWork { id, project, spec: stored_document(&document)?, is_unprotected }))
    }

    /// The members that may keep the copy.
    fn keepers(&self, work: &OpenWork) -> Result<Vec<MemberId>, RepairError> {
        let service = &self.service;
        let members = &service.parts.members;
        if work.spec.job.copies == Some(1)
            || work.spec.durability.unwrap_or(self.settings.durability) == Durability::Local
        {
            return Ok(Vec::new());
        }

        let restrictions = service.result_restrictions(work.id)?;
        let residency =
            service.residency_under(&work.spec, &restrictions).map_err(|it| TaskError::Invalid(vec![it]))?;
        let policy = Policy::of(service.store_of_records(), members, &work.project)?;
        let listed = &self.settings.custodian_regions;

        let mut keepers = escrow_holders(service.store_of_records(), members, service.parts.mesh.me())?;
        keepers.retain(|member| {
            let is_listed = listed.is_empty() || listed.iter().any(|name| name.as_str() == members.region(*member));
            let is_allowed = policy.allows_custodian(*member) && !policy.is_on_hold(*member);
            is_listed && is_allowed && service.is_admitted(&residency, *member)
        });
        Ok(keepers)
    }

    /// The artifacts of the inputs, in a fixed order. `None` if one is not whole here.
    async fn inputs_at_home(&self, work: &OpenWork) -> Result<Option<Vec<ContentDigest>>, RepairError> {
        let service = Arc::clone(&self.service);
        let spec = work.spec.clone();
        let find = move || {
            let parts = service.folder_parts(&spec).ok()?;
            let digests: BTreeSet<_> = named_inputs(&spec).iter().chain(&parts).map(|input| input.digest).collect();
            digests.iter().all(|digest| service.parts.store.has(digest)).then(|| Vec::from_iter(digests))
        };
        Ok(spawn_blocking(find).await?)
    }

    async fn store(&self, id: TaskId, copy: &SealedCopy) -> Result<(), RepairError> {
        Ok(SEALED.store(self.service.store_of_records(), &id, copy).await?)
    }

    /// Without its key the copy is of no use to anybody, so the keeper need not confirm the deletion.
    async fn discard(&self, id: TaskId, copy: SealedCopy) -> Result<(), RepairError> {
        SEALED.remove(self.service.store_of_records(), &id).await?;
        self.unpause(id).await?;

        if let Err(error) = self.service.parts.mesh.call(DROP, copy.keeper, &copy.pin).await {
            tracing::debug!(task_id = %id, member = %copy.keeper, %error, "failed to delete a copy of inputs");
        }
        Ok(())
    }

    async fn unpause(&self, id: TaskId) -> Result<(), RepairError> {
        if crate::holds::of_task(self.service.store_of_records(), id)?.is_none() {
            let unpaused = self.service.parts.negotiation.update(move |machine, now| machine.unpause_task(now, id));
            unpaused.await.map_err(TaskError::from)?;
        }
        Ok(())
    }

    /// Sends the parts that the keeper lacks, for as long as the task needs the copy.
    async fn send(&self, id: TaskId, mut copy: SealedCopy, digests: Vec<ContentDigest>) -> Result<(), RepairError> {
        let cancel = CancellationToken::new();
        let _cancel_on_drop = cancel.clone().drop_guard();
        let store = self.fetcher.store().clone();
        let key = copy.key.clone();

        let sealing = self.sealing.lock().await;
        let sealed = spawn_blocking(move || store.seal(key, &digests, &|| cancel.is_cancelled())).await??;
        drop(sealing);
        self.fetcher.store().offer(copy.pin, &[copy.keeper], &sealed);

        for part in sealed.parts() {
            if self.open_work(id)?.is_none_or(|work| !work.is_unprotected) {
                return self.discard(id, copy).await;
            }
            while !self.service.parts.mesh.call(KEEP, copy.keeper, &(copy.pin, part)).await.map_err(failed_call)? {}
        }

        copy.parts = sealed.parts();
        self.store(id, &copy).await
    }

    /// Returns `Err(None)` if the keeper does not have the part.
    async fn fetch_part(&self, id: TaskId, copy: &SealedCopy, part: SealedPart) -> Result<(), Option<RepairError>> {
        // An error would lose the chunks that have returned, so a lost link is waited for here.
        while let Err(error) = self.fetcher.fetch(copy.keeper, copy.pin, part.digest, part.size_bytes).await {
            let is_member = self.service.parts.members.load().get(&copy.keeper).is_some_and(|it| it.active);
            match error {
                FetchError::Store(error) => return Err(Some(io::Error::other(error).into())),
                FetchError::Unreachable { .. } if is_member && self.open_work(id)?.is_some() => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                _ => return Err(None),
            }
        }
        Ok(())
    }

    /// Fetches and opens the copy. Returns false if the keeper does not have all of it.
    async fn bring_home(&self, id: TaskId, copy: &SealedCopy) -> Result<bool, RepairError> {
        let pin = move |store: &ArtifactStore, digests| store.pin(PinOwner::Task(id), digests, []);
        let fetch = |part| self.fetch_part(id, copy, part);

        match self.fetcher.store().unseal(copy.key.clone(), &copy.parts, pin, fetch).await {
            Ok(()) => Ok(true),
            Err(UnsealError::Fetch(error)) => error.map_or(Ok(false), Err),
            Err(UnsealError::Open(error)) => Err(error.into()),
        }
    }

    /// Makes sure that this region has the inputs, and lets a restored task go on. Returns false if they are lost.
    async fn ensure_at_home(&self, work: &OpenWork, copy: &mut SealedCopy) -> Result<bool, RepairError> {
        let was_missing = self.inputs_at_home(work).await?.is_none();
        if was_missing && (!copy.is_complete() || !self.bring_home(work.id, copy).await?) {
            return Ok(false);
        }

        if was_missing || copy.is_awaited(self.service.store_of_records())? {
            // A backup may have had the files for another task.
            let digests = self.inputs_at_home(work).await?.unwrap_or_default();
            let store = self.fetcher.store().clone();
            let id = work.id;
            spawn_blocking(move || store.pin(PinOwner::Task(id), digests, [])).await??;
            self.fetcher.store().count_task(id, &work.project);

            copy.at_home_ms = now_ms();
            self.store(id, copy).await?;
            self.unpause(id).await?;
        }
        Ok(true)
    }

    /// Checks the copy of an open task, and returns it unless it had to be discarded.
    async fn check(&self, work: &OpenWork, mut copy: SealedCopy) -> Result<Option<SealedCopy>, RepairError> {
        let mesh = &self.service.parts.mesh;
        let is_usable = self.ensure_at_home(work, &mut copy).await?
            && self.keepers(work)?.contains(&copy.keeper)
            && mesh.call(HAS, copy.keeper, &(copy.pin, copy.parts.clone())).await.map_err(failed_call)?;

        if is_usable {
            return Ok(Some(copy));
        }
        self.discard(work.id, copy).await?;
        Ok(None)
    }

    /// A new copy, if a region may keep it.
    fn begin(&self, work: &OpenWork, inputs: ContentDigest) -> Result<Option<SealedCopy>, RepairError> {
        let mesh = &self.service.parts.mesh;
        let mut keepers = self.keepers(work)?;
        let has_keepers = !keepers.is_empty();
        keepers.retain(|member| mesh.is_connected(*member));
        if has_keepers && keepers.is_empty() {
            return Err(
                Reason::new(ReasonCode::PeerUnreachable, "no region that may keep the copy is connected").into()
            );
        }

        let mut histories = lock(&self.histories);
        let history = histories.entry(work.id).or_default();
        if keepers.is_empty() || history.copies >= COPIES_MAX {
            return Ok(None);
        }

        // After a loss it is the next keeper's turn.
        let keeper = keepers[history.copies as usize % keepers.len()];
        history.copies += 1;
        Ok(Some(SealedCopy {
            keeper,
            pin: TaskId(new_id(mesh.me())),
            key: SealKey::random(),
            inputs,
            parts: Vec::new(),
            at_home_ms: now_ms(),
        }))
    }

    async fn protect(&self, id: TaskId) -> Result<(), RepairError> {
        let stored = SEALED.get(self.service.store_of_records(), &id)?;
        let Some(work) = self.open_work(id)? else {
            lock(&self.histories).remove(&id);
            return match stored {
                Some(copy) => self.discard(id, copy).await,
                None => Ok(()),
            };
        };

        let copy = match stored {
            Some(copy) => self.check(&work, copy).await?,
            None => None,
        };
        let is_wanted = copy.as_ref().map_or(work.is_unprotected, |copy| !copy.is_complete());
        if is_wanted && let Some(digests) = self.inputs_at_home(&work).await?.filter(|digests| !digests.is_empty()) {
            self.complete(&work, copy, digests).await?;
        }

        lock(&self.histories).entry(id).or_default().checked_ms = now_ms();
        Ok(())
    }

    /// Goes on with `begun`, or makes a new copy.
    async fn complete(
        &self,
        work: &OpenWork,
        mut begun: Option<SealedCopy>,
        digests: Vec<ContentDigest>,
    ) -> Result<(), RepairError> {
        // The outputs of other tasks become inputs of a waiting task when it is released.
        let inputs = ContentDigest::of(&digests.iter().flat_map(|digest| digest.0).collect::<Vec<u8>>());
        if let Some(outdated) = begun.take_if(|copy| copy.inputs != inputs) {
            self.discard(work.id, outdated).await?;
        }

        let copy = if begun.is_some() { begun } else { self.begin(work, inputs)? };
        let Some(copy) = copy else { return Ok(()) };
        self.store(work.id, &copy).await?;
        self.send(work.id, copy, digests).await
    }
}

#[async_trait]
impl Repairer for SealedInputs {
    fn owns(&self, subject: Subject) -> bool {
        matches!(subject, Subject::SealedInputs(_))
    }

    fn interval(&self) -> Duration {
        SCAN_INTERVAL
    }

    fn subjects(&self) -> Result<Vec<Subject>, RepairError> {
        let service = &self.service;
        let now_ms = now_ms();

        let mut open = BTreeSet::new();
        service.deferred().each_open(|task| {
            open.insert(task.row.id);
        });
        open.extend(service.read_model().ids_before(|state| !state.is_ended(), None, usize::MAX));
        let copied: BTreeSet<TaskId> = SEALED.rows(service.store_of_records()).keys().collect::<Result<_, _>>()?;

        let mut histories = lock(&self.histories);
        histories.retain(|id, _| open.contains(id));
        let mut due: Vec<TaskId> = open.union(&copied).copied().collect();
        due.retain(|id| histories.get(id).is_none_or(|it| now_ms.abs_diff(it.checked_ms) >= CHECK_EVERY_MS));
        drop(histories);

        let has_partners = service.parts.members.load().len() > 1;
        let may_need_copy = |id: TaskId| {
            has_partners
                && now_ms.abs_diff(time_of_id(id).0) >= AGE_MS_MIN
                && !service.parts.store.artifacts_of(id).is_empty()
        };
        due.retain(|id| copied.contains(id) || may_need_copy(*id));
        Ok(due.into_iter().map(Subject::SealedInputs).collect())
    }

    async fn repair(&self, subject: Subject) -> Result<Outcome, RepairError> {
        if let Subject::SealedInputs(id) = subject {
            self.protect(id).await?;
        }
        Ok(Outcome::default())
    }
}
