//! Infers the record of a task that has none: it was recovered from its lease, a simulation submitted it, or it is
//! being converted from the records of a release before 0.5.0.
//!
//! This is the only code that infers a kind from a document. It requires every mark that the node gives to tasks of
//! that kind, because a user's task may have some of them by chance.

use super::split_owner;
use super::{Admission, RunKind, RunProfile, TaskKind, TaskNeeds, TaskOwner};
use crate::negotiation::recovery::UNVERIFIED_OWNER;
use crate::negotiation::volumes::host_key;
use crate::negotiation::{Need, RunTime, read_document};
use crate::privacy::Privacy;
use cpi::task::job::{ARRAY_ID_VARIABLE, ARRAY_INDEX_VARIABLE, EnvironmentStage, JobFeatures};
use cpi::task::{Durability, TaskDocument};

/// Begins the idempotency key of every replica.
const REPLICA_KEY_PREFIX: &str = "service:";
/// `SERVICE:VERSION`, unless the service's document sets it.
const VERSION_VARIABLE: &str = "SERVICE_VERSION";
const OWN_NETWORK_VARIABLE: &str = "SERVICE_OWN_NETWORK";

/// What is known of a task without a record.
pub struct Evidence<'a> {
    pub principal: &'a str,
    pub idempotency_key: Option<&'a str>,
    pub document: &'a [u8],
    pub need: &'a Need,
    pub is_pinned: bool,
    /// The profile of the lease from which the task was recovered.
    pub profile: Option<&'a RunProfile>,
}

impl RunProfile {
    /// The profile that a document implies, for a lease that was granted without one.
    pub fn inferred(document: &[u8]) -> Self {
        let of = |task| Self { kind: RunKind::implied_by(&task), needs: TaskNeeds::of(&task), ..Self::default() };
        read_document(document).map(of).unwrap_or_default()
    }
}

impl RunKind {
    /// The kind of a run whose lease has no profile.
    pub fn implied_by(task: &TaskDocument) -> Self {
        let mut kind = Self::from(&kind_of(task));

        // Earlier releases group replicas by this variable, whoever has set it.
        if let (Self::Replica { group, .. }, Some(version)) = (&mut kind, task.env.get(VERSION_VARIABLE)) {
            *group = host_key(version);
        }
        kind
    }
}

impl TaskOwner {
    pub(crate) fn of_principal(principal: &str) -> Self {
        let (user, project) = split_owner(principal);
        Self { project: project.to_owned(), user: user.to_owned() }
    }
}

impl TaskNeeds {
    /// Those of a document that comes without a record. `None` stands for one that cannot be parsed.
    pub(crate) fn implied_by(task: Option<&TaskDocument>, need: &Need) -> Self {
        let mut needs = task.map(Self::of).unwrap_or_default();

        // A simulation may pass a need whose chips the document lacks.
        let decides_stop = |task: &TaskDocument| {
            task.job.grace_period.is_some() || task.job.checkpoint.is_some() || !task.job.uploads.is_empty()
        };
        if !task.is_some_and(decides_stop) {
            needs.stop_ms = RunTime::by_default(need).stop_ms;
        }
        needs
    }
}

impl Evidence<'_> {
    /// The inferred record. It has no restrictions and no quote.
    pub fn admission(&self) -> Admission {
        let task = read_document(self.document).ok();
        let needs = TaskNeeds::implied_by(task.as_ref(), self.need);

        let kind = match task.as_ref().map(kind_of).unwrap_or_default() {
            TaskKind::Replica { .. } if !self.may_be_replica() => TaskKind::Batch,
            TaskKind::Batch if self.is_probe(&needs) => TaskKind::Probe,
            kind => kind,
        };

        // A task that was recovered from its lease keeps the pseudonym that its provider knows.
        let guest = self.profile.and_then(|profile| profile.guest);
        let job = self.profile.and_then(|profile| profile.job);
        let is_private = self.profile.is_some_and(|profile| profile.is_outline);
        let privacy = if is_private { Privacy::Private } else { Privacy::Readable };

        let owner = TaskOwner::of_principal(self.principal);
        Admission { kind, job, owner, guest, needs, privacy, ..Admission::default() }
    }

    /// A task that was recovered from its lease has lost its key, but may have the lease's profile.
    fn may_be_replica(&self) -> bool {
        if let Some(profile) = self.profile {
            return profile.kind.replica_group().is_some();
        }

        let has_key = self.idempotency_key.is_some_and(|key| key.starts_with(REPLICA_KEY_PREFIX));
        has_key || self.principal == UNVERIFIED_OWNER
    }

    /// Only a probe has a pin that its document does not explain.
    fn is_probe(&self, needs: &TaskNeeds) -> bool {
        let has_files =
            needs.features.contains(JobFeatures::LASTING_VOLUMES) || needs.features.contains(JobFeatures::DATASETS);
        self.is_pinned && needs.pin.is_none() && needs.booking.is_none() && !has_files
    }
}

fn kind_of(task: &TaskDocument) -> TaskKind {
    let resolved = task.job.environment.as_ref().and_then(|environment| environment.resolved.as_ref());
    if resolved.is_some_and(|resolved| resolved.stage == EnvironmentStage::Building) {
        return TaskKind::Build;
    }

    as_workspace(task)
        .or_else(|| as_element(task))
        .or_else(|| as_replica(task))
        .or_else(|| as_volume_copy(task))
        .unwrap_or_default()
}

/// A workspace's name is reserved for the tasks that have its home.
fn as_workspace(task: &TaskDocument) -> Option<TaskKind> {
    let mut homes = task.job.lasting_volumes.iter().filter(|volume| volume.home);
    let has_own_home = homes.any(|volume| volume.name.strip_suffix("-home") == Some(task.name.as_str()));

    has_own_home.then(|| TaskKind::Workspace { name: task.name.clone() })
}

/// Users cannot set these variables.
fn as_element(task: &TaskDocument) -> Option<TaskKind> {
    let array = task.env.get(ARRAY_ID_VARIABLE)?.parse().ok()?;
    let index = task.env.get(ARRAY_INDEX_VARIABLE)?.parse().ok()?;

    Some(TaskKind::Element { array, index })
}

/// The replicas of release 0.3.0 have no variable with their number, so that is not required.
fn as_replica(task: &TaskDocument) -> Option<TaskKind> {
    let label = task.env.get(VERSION_VARIABLE)?;
    let (service, number) = task.name.rsplit_once('-')?;

    let has_marks = number.parse::<u32>().is_ok()
        && task.env.contains_key("PORT")
        && task.placement.spread.is_some()
        && task.durability == Some(Durability::Local);
    let version = label.rsplit_once(':').and_then(|(_, version)| version.parse().ok());

    has_marks.then(|| TaskKind::Replica {
        service: service.to_owned(),
        version: version.unwrap_or(0),
        has_own_network: task.env.contains_key(OWN_NETWORK_VARIABLE),
    })
}

/// These tasks are named after their only volume, and write or read one dataset.
fn as_volume_copy(task: &TaskDocument) -> Option<TaskKind> {
    let [volume] = task.job.lasting_volumes.as_slice() else { return None };
    let action = task.name.strip_suffix(volume.name.as_str()).filter(|_| volume.path == "volume")?;

    match action {
        "snapshot-" if task.job.dataset_outputs.len() == 1 => Some(TaskKind::Snapshot),
        "restore-" if task.job.datasets.len() == 1 => Some(TaskKind::Restore),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::dictionary::Dictionary;
    use serde_json::{Value, json};

    fn infer(document: &Value, idempotency_key: Option<&str>) -> Admission {
        let document = document.to_string().into_bytes();
        let need = Need::of(&read_document(&document).unwrap().spec, &Dictionary::first());
        Evidence {
            principal: "ada/vision",
            idempotency_key,
            document: &document,
            need: &need,
            is_pinned: false,
            profile: None,
        }
        .admission()
    }

    fn kind(document: &Value, key: Option<&str>) -> TaskKind {
        infer(document, key).kind
    }

    fn replica() -> Value {
        json!({
            "name": "qwen-7",
            "command": ["serve"],
            "env": { "PORT": "29000", "SERVICE_REPLICA": "7", "SERVICE_VERSION": "qwen:3" },
            "placement": { "spread": "SERVICE_VERSION" },
            "durability": "local",
        })
    }

    #[test]
    fn an_older_replica_needs_all_its_marks() {
        let key = Some("service:1:7");
        let expected = TaskKind::Replica { service: "qwen".to_owned(), version: 3, has_own_network: false };
        assert_eq!(kind(&replica(), key), expected);
        assert_eq!(kind(&replica(), None), TaskKind::Batch);

        for field in ["env", "placement", "durability"] {
            let mut document = replica();
            document.as_object_mut().unwrap().remove(field);
            assert_eq!(kind(&document, key), TaskKind::Batch, "without {field}");
        }
    }

    #[test]
    fn a_task_and_its_lease_imply_the_same_group() {
        let admission = infer(&replica(), Some("service:1:7"));
        assert_eq!(RunProfile::inferred(replica().to_string().as_bytes()).kind, RunProfile::from(&admission).kind);
    }

    #[test]
    fn an_inferred_record_has_the_owner_and_no_ceiling() {
        let admission = infer(&json!({ "name": "t", "command": ["x"], "env": { "SERVICE_VERSION": "1.4" } }), None);

        assert_eq!(admission.kind, TaskKind::Batch);
        assert_eq!(admission.owner, TaskOwner { project: "vision".to_owned(), user: "ada".to_owned() });
        assert_eq!(admission.quote, None);
    }
}
