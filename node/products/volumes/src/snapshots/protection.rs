//! What would be left of a volume after the loss of its disk, and its return from there.

use super::quote::not_covered;
use super::{Key, Row, Snapshots, VOLUME_SNAPSHOTS, dataset_of};
use crate::{Volumes, failed};
use consensus_base::time::Timestamp;
use node_alerts::NewAlert;
use node_api::access::Owner;
use node_api::datasets::{DatasetView, OneCopyCause};
use node_api::problem::{ApiError, Code};
use node_api::time::rfc3339;
use node_api::volume_snapshots::{VolumeActivity, VolumeCopies, VolumeMove, VolumeProtection};
use node_api::volumes::{VolumeState, VolumeView};
use node_tasks::places::volume_use;

/// How the last move of a volume stands.
#[derive(Debug, PartialEq, Eq)]
pub enum MoveProgress {
    /// It has not ended.
    Running,
    /// It has ended, and failed if there is a problem.
    Ended {
        /// Why it failed.
        problem: Option<String>,
    },
}

fn is_lost(state: VolumeState) -> bool {
    !matches!(state, VolumeState::Ready | VolumeState::Creating)
}

/// Whether a snapshot was made before `moment`. The text has a varying number of decimals, and so is compared by seconds.
fn is_older(snapshot: &DatasetView, moment: Timestamp) -> bool {
    let seconds = |text: &str| text.trim_end_matches('Z').split('.').next().map(str::to_owned);
    seconds(&snapshot.created_at) < seconds(&rfc3339(moment))
}

impl Volumes {
    /// Whether a volume's region was last known not to have it.
    pub fn is_lost(&self, project: &str, name: &str) -> Result<bool, ApiError> {
        Ok(self.find(project, name)?.is_some_and(|owned| !owned.is_deleting && is_lost(owned.status.state)))
    }

    /// How a move that has been begun stands.
    pub fn move_progress(&self, project: &str, name: &str) -> Result<MoveProgress, ApiError> {
        let key = (project.to_owned(), name.to_owned());
        Ok(match VOLUME_SNAPSHOTS.get(&self.parts.records, &key).map_err(failed)? {
            Some(row) if row.activity() == VolumeActivity::Move => MoveProgress::Running,
            row => MoveProgress::Ended { problem: row.and_then(|row| row.problem) },
        })
    }
}

impl Snapshots {
    /// The snapshots that can be read, oldest first, without those of an earlier volume of the same name.
    pub(super) fn own_snapshots(&self, key: &Key) -> Result<Vec<DatasetView>, ApiError> {
        let created_at = self.owned(key)?.created_at;
        let mut snapshots = self.ports.versions(&key.0, &dataset_of(&key.1))?;

        snapshots.retain(|it| it.task.is_some() && !it.stored_in.is_empty() && !is_older(it, created_at));
        Ok(snapshots)
    }

    pub(super) fn protection(&self, key: &Key, row: &Row) -> Result<VolumeProtection, ApiError> {
        let owned = self.owned(key)?;
        let region = self.volumes.parts.members.region(owned.member);
        let snapshots = self.own_snapshots(key)?;

        // The node's store shares a disk only with the volumes of the node's own machine.
        let is_apart = owned.status.host.is_some() || owned.status.is_read_by_task;
        let abroad = snapshots.iter().rfind(|it| {
            let lacks_key = it.one_copy.as_ref().is_some_and(|obstacle| obstacle.cause == OneCopyCause::NoKey);
            it.stored_in.iter().any(|other| *other != region && !(lacks_key && it.encrypted_in.contains(other)))
        });
        let is_saved = row.automatic.is_saved(&volume_use(self.records(), row.volume)?);
        let saved_version = row.automatic.saved.as_ref().filter(|_| is_saved).map(|saved| saved.version);

        let (copies, snapshot) = match (abroad, snapshots.last()) {
            _ if saved_version == Some(None) => (VolumeCopies::Empty, None),
            (Some(snapshot), _) => (VolumeCopies::OtherRegion, Some(snapshot)),
            (None, Some(snapshot)) if is_apart => (VolumeCopies::OtherMachine, Some(snapshot)),
            (None, newest) => (VolumeCopies::OneCopy, newest),
        };

        let obstacle = snapshots.last().and_then(|newest| newest.one_copy.as_ref());
        let is_unconfirmed = obstacle.is_some_and(|obstacle| obstacle.cause == OneCopyCause::Unconfirmed);
        let unconfirmed = is_unconfirmed.then(|| not_covered(&key.1, "a copy in another region"));
        let keyless = obstacle.filter(|it| it.cause == OneCopyCause::NoKey).map(|it| it.detail.clone());

        let is_automatic = row.is_automatic();
        let quote = row.automatic.quote.as_ref().filter(|_| is_automatic);
        Ok(VolumeProtection {
            copies,
            snapshot_at: snapshot.map(|snapshot| snapshot.created_at.clone()),
            current: saved_version == Some(snapshot.map(|snapshot| snapshot.version)),
            automatic: is_automatic,
            quoted: quote.is_some(),
            costs: quote.map(|quote| quote.day_costs_at(owned.status.size_bytes)).unwrap_or_default(),
            problem: row.automatic.problem.clone().or(unconfirmed).or(keyless).filter(|_| is_automatic),
        })
    }

    /// Adds to a project's volume where its snapshots are. One that is being deleted has none.
    pub(crate) fn with_protection(&self, mut view: VolumeView) -> VolumeView {
        let key = (view.project.clone(), view.name.clone());
        view.protection = self.row(&key).and_then(|row| self.protection(&key, &row)).ok();
        view
    }

    /// Begins to fill a new volume in the same pool from the newest snapshot, if the volume is still lost. Returns a
    /// sentence on that, or `None` if the volume is there. [`Volumes::move_progress`] follows it.
    pub async fn recover(&self, owner: &Owner<'_>, name: &str) -> Result<Option<String>, ApiError> {
        let key = (owner.project.to_owned(), name.to_owned());
        let _turn = self.turn(&key).await;
        let row = Row { is_evacuating: false, ..self.row(&key)? };
        if row.activity() == VolumeActivity::Move {
            return Ok(Some(format!("volume {name} was lost, and is being restored from a snapshot")));
        }
        if !is_lost(self.volumes.get(owner.project, name).await?.state) {
            return Ok(None);
        }

        let Some(snapshot) = self.own_snapshots(&key)?.pop() else {
            let error = ApiError::new(Code::Conflict, format!("volume {name} is lost, and has no snapshot"));
            return Err(error.hint("Ask its region's operator whether its files can return."));
        };
        let DatasetView { version, created_at, .. } = snapshot;
        let pool = Some(self.owned(&key)?.status.pool);
        let request = VolumeMove { pool, snapshot: Some(version), ..VolumeMove::default() };

        self.begin_move(&key, row, owner.user, request).await.map_err(|error| {
            let detail = format!("volume {name} is lost, and cannot be restored in its pool: {}", error.detail);
            let hint = format!("Choose a place with `causeway volume move {name} --snapshot {version} --in REGION`.");
            ApiError::new(Code::Conflict, detail).hint(hint)
        })?;

        let summary = format!(
            "volume {name} was lost, and is being restored from snapshot {version} of {created_at}; later changes are gone"
        );
        let alert = NewAlert {
            kind: "volume_restored",
            subject: format!("volume {name}"),
            summary: summary.clone(),
            next_step: "Repeat the work that was done since then.".to_owned(),
            ..NewAlert::default()
        };
        self.notify(owner.project, alert);
        Ok(Some(summary))
    }
}
