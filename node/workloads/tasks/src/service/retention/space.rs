//! Protects the store when space is short. Caches and fetched results go first. If that is not enough, the project or
//! origin that stores the most gets no new work, but a list of what to delete. Everybody else goes on.

use crate::copies::RepairError;
use crate::service::TaskService;
use consensus_core::negotiation::{Input, TaskState};
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::units::ByteSize;
use node_alerts::{Alerts, Fault};
use node_api::access::{Owner, Rights};
use node_api::storage::FULL_STORE_ADVICE;
use node_artifacts::PinOwner;
use node_telemetry::background::Ticks;
use node_telemetry::spawn::spawn_blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const STORAGE_SHORT: &str = "storage_short";
const INTERVAL: Duration = Duration::from_secs(1);
const CLOSE_AFTER: Duration = Duration::from_secs(60);
/// A large store rests this many times as long as its count took.
const REST_FACTOR: u32 = 10;
/// The tasks that a refusal names.
const NAMED_MAX: usize = 3;

/// Whose files take space.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Storer {
    Project(String),
    Origin(MemberId),
}

struct Shortage {
    /// `None` if most of the space is taken by something that refusing work does not limit.
    refused: Option<Storer>,
    detail: String,
}

#[derive(Default)]
struct Usage {
    bytes: BTreeMap<Storer, u64>,
    /// The tasks of other origins, with their bytes.
    guests: BTreeMap<MemberId, BTreeMap<TaskId, u64>>,
    /// Such as the copies of other regions' datasets.
    other_bytes: u64,
}

/// Reviews the space until `stop` is cancelled.
pub(crate) async fn watch(service: Arc<TaskService>, alerts: Alerts, stop: CancellationToken) {
    let mut ticks = Ticks::new(INTERVAL, &stop);
    let mut reported = None;
    let mut faults = Vec::new();
    let mut next_review = Instant::now();

    while ticks.next().await {
        alerts.observe(STORAGE_SHORT, (Duration::ZERO, CLOSE_AFTER), INTERVAL, faults.clone());
        let began = Instant::now();
        if began < next_review {
            continue;
        }

        let reviewer = Arc::clone(&service);
        let found = spawn_blocking(move || reviewer.review_space()).await.unwrap_or_else(|error| Err(error.into()));
        next_review = began + began.elapsed() * REST_FACTOR;
        let Ok(shortage) = found.inspect_err(|error| tracing::warn!(%error, "failed to count the store's use")) else {
            continue;
        };
        faults = shortage.iter().map(fault_of).collect();

        let origin = match shortage {
            Some(Shortage { refused: Some(Storer::Origin(member)), detail }) => Some((member, detail)),
            _ => None,
        };
        if origin != reported && service.parts.negotiation.feed(Input::StoresMost(origin.clone())).await.is_ok() {
            reported = origin;
        }
    }
}

fn fault_of(shortage: &Shortage) -> Fault {
    let fault = |subject: &str| Fault::new(subject, shortage.detail.clone(), FULL_STORE_ADVICE, Vec::new());
    match &shortage.refused {
        Some(Storer::Project(project)) => fault(&format!("project {project}")).owned_by(project, None),
        Some(Storer::Origin(_)) | None => fault("artifacts"),
    }
}

impl TaskService {
    /// Lifts a project's refusal at once if a deletion has ended its cause. Blocking.
    pub(crate) fn note_freed_space(&self) {
        if let Err(error) = self.review_space() {
            tracing::warn!(%error, "failed to count the store's use");
        }
    }

    /// Makes room, and sets or lifts the refusal of a project. Blocking.
    fn review_space(&self) -> Result<Option<Shortage>, RepairError> {
        let shortage = self.shortage()?;
        let refused = match &shortage {
            Some(Shortage { refused: Some(Storer::Project(project)), detail }) => {
                Some((project.as_str(), Reason::new(ReasonCode::DiskFull, detail.clone())))
            }
            _ => None,
        };
        self.parts.store.project_bytes().set_refused(refused);
        Ok(shortage)
    }

    fn shortage(&self) -> Result<Option<Shortage>, RepairError> {
        let store = &self.parts.store;
        let left = store.restore_reserve();
        let mut waiting = store.waiting_bytes();
        waiting
            .retain(|(task, bytes)| task.is_none_or(|id| self.is_finishing(id)) && store.check_room(*bytes).is_err());
        if left.is_none() && waiting.is_empty() {
            return Ok(None);
        }

        // A project answers for its results that wait, so one that would fit no disk stops nobody else.
        let mut usage = self.usage_of_store()?;
        let mut waiters = Vec::new();
        for (task, bytes) in waiting {
            let principal = task.and_then(|id| self.read_model().principal(id));
            let storer = principal.map(|principal| Storer::Project(Owner::parse(&principal).project.to_owned()));
            if let Some(storer) = storer {
                let total = usage.bytes.entry(storer).or_default();
                *total = total.saturating_add(bytes);
            }
            waiters.push(bytes);
        }

        let region = self.parts.members.region(self.parts.mesh.me());
        let cause = match left {
            Some(left) => format!("{region} has only {} left for results", rounded(left.0)),
            None => format!("results wait for space in {region}"),
        };
        let largest = usage.bytes.iter().max_by_key(|(_, bytes)| **bytes).filter(|(_, bytes)| {
            **bytes > usage.other_bytes && (left.is_some() || waiters.iter().any(|waiting| waiting <= *bytes))
        });
        let Some((storer, _)) = largest else { return Ok(Some(Shortage { refused: None, detail: cause })) };

        let (name, tasks) = match storer {
            Storer::Project(project) => (format!("project {project}"), self.largest_of_project(project)),
            Storer::Origin(member) => (self.parts.members.region(*member), largest_of(usage.guests.get(member))),
        };
        let tasks = if tasks.is_empty() { String::new() } else { format!("; the largest are {}", tasks.join(", ")) };
        let detail = format!(
            "{cause}, and takes no new work of {name}, which stores the most. Download results, or delete them with \
             `causeway result delete TASK`{tasks}"
        );
        Ok(Some(Shortage { refused: Some(storer.clone()), detail }))
    }

    fn is_finishing(&self, id: TaskId) -> bool {
        !self.read_model().is_kept(id) && matches!(self.read_model().state(id), Ok(Some(TaskState::Finishing)))
    }

    fn largest_of_project(&self, project: &str) -> Vec<String> {
        let tasks = self.largest(&Rights::all(), Some(project), NAMED_MAX);
        tasks.iter().map(|task| format!("{} ({}, {})", task.name, task.short_id, rounded(task.stored_bytes))).collect()
    }

    /// Reads all pins. Blocking.
    fn usage_of_store(&self) -> Result<Usage, RepairError> {
        let store = &self.parts.store;
        let me = self.parts.mesh.me();
        let records = self.read_model().records();

        let mut usage = Usage::default();
        let mut sizes = BTreeMap::<ContentDigest, u64>::new();
        let mut counted = BTreeSet::new();
        for files in store.needed_files() {
            let id = files.owner.task();
            let origin = match files.owner {
                PinOwner::Run(run) => records.origin_of_run(run)?,
                PinOwner::Task(_) if self.read_model().is_kept(id) => records.custody(id)?.map(|it| it.origin),
                PinOwner::Task(_) => files.origin,
            };

            for digest in files.digests {
                let size_bytes = *sizes.entry(digest).or_insert_with(|| store.counted_size(&digest).unwrap_or(0));
                if let Some(origin) = origin.filter(|origin| *origin != me && counted.insert((*origin, digest))) {
                    *usage.bytes.entry(Storer::Origin(origin)).or_default() += size_bytes;
                    *usage.guests.entry(origin).or_default().entry(id).or_default() += size_bytes;
                }
            }
        }

        let projects = store.project_bytes().all();
        usage.bytes.extend(projects.into_iter().map(|(project, bytes)| (Storer::Project(project), bytes)));
        usage.other_bytes = sizes.values().sum::<u64>().saturating_sub(usage.bytes.values().sum());
        Ok(usage)
    }
}

/// Rounds down to a unit in which the size has at least two digits.
fn rounded(bytes: u64) -> ByteSize {
    let unit = 1 << ((bytes / 10).max(1).ilog2() / 10 * 10);
    ByteSize(bytes / unit * unit)
}

fn largest_of(tasks: Option<&BTreeMap<TaskId, u64>>) -> Vec<String> {
    let by_size: BTreeSet<(u64, TaskId)> = tasks.into_iter().flatten().map(|(id, bytes)| (*bytes, *id)).collect();
    by_size.iter().rev().take(NAMED_MAX).map(|(bytes, id)| format!("{id} ({})", rounded(*bytes))).collect()
}
