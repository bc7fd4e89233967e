//! Deletes automatic snapshots: the oldest of a volume, and all those of a deleted one.
//!
//! If its owner deletes a volume that works, they go with it. If the volume was lost or unreachable, or another removal
//! has ended it, they may have the only copy of its files, and stay for 30 days.

use super::automatic::{Automatic, KEPT, is_readable};
use super::{Key, Row, Snapshots, VOLUME_SNAPSHOTS, dataset_of};
use crate::failed;
use cpi::ids::TaskId;
use node_alerts::NewAlert;
use node_api::datasets::DatasetView;
use node_api::problem::ApiError;
use node_api::time::now_ms;
use node_storage::gate::{self, Action};
use serde::{Deserialize, Serialize};

pub(super) const KEPT_AFTER_LOSS_MS: u64 = 30 * 86_400_000;
/// A snapshot that was given up can still reach the catalogue for this long, if its region was away.
const LISTED_WITHIN_MS: u64 = 7 * 86_400_000;

/// An automatic snapshot that was begun.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Taken {
    /// Its order, or the task that writes it.
    writer: TaskId,
    began_ms: u64,
    /// Set once it no longer takes part in the rotation.
    expires_ms: Option<u64>,
}

impl Taken {
    pub fn new(writer: TaskId) -> Self {
        Self { writer, began_ms: now_ms(), expires_ms: None }
    }

    pub fn has_written(&self, snapshot: &DatasetView) -> bool {
        snapshot.task == Some(self.writer.to_string())
    }
}

impl Automatic {
    /// Has all present snapshots deleted after `delay_ms`, unless they have a date already.
    pub fn expire_after(&mut self, delay_ms: u64) {
        for taken in &mut self.taken {
            taken.expires_ms.get_or_insert(now_ms() + delay_ms);
        }
    }
}

/// The versions beyond the newest `keep`. If none of those has a second copy, an older one that has replaces the oldest.
fn excess(snapshots: &[&DatasetView], keep: usize) -> Vec<u32> {
    let mut ranked: Vec<&DatasetView> = snapshots.iter().rev().copied().collect();
    ranked.sort_by_key(|snapshot| snapshot.stored_in.is_empty());

    let copied = ranked.iter().position(|snapshot| snapshot.stored_in.len() > 1);
    if let Some(copied) = copied.filter(|at| keep > 1 && *at >= keep) {
        ranked.swap(keep - 1, copied);
    }
    ranked.iter().skip(keep).map(|snapshot| snapshot.version).collect()
}

impl Snapshots {
    /// Deletes the automatic snapshots that are due. One that a task reads stays for now. The caller stores the row.
    pub(super) async fn prune(&self, (project, name): &Key, row: &mut Row) -> Result<(), ApiError> {
        if row.automatic.taken.is_empty() || !gate::allows(Action::ExpireData) {
            return Ok(());
        }

        let versions = self.ports.versions(project, &dataset_of(name))?;
        let is_rotating = |it: &&DatasetView| {
            row.automatic.taken.iter().any(|taken| taken.expires_ms.is_none() && taken.has_written(it))
        };
        let rotating: Vec<&DatasetView> = versions.iter().filter(is_rotating).collect();
        let excess = excess(&rotating, row.settings.keep.unwrap_or(KEPT) as usize);

        for taken in std::mem::take(&mut row.automatic.taken) {
            let is_expired = taken.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms());
            let is_gone = match versions.iter().find(|version| taken.has_written(version)) {
                Some(version) if is_expired || excess.contains(&version.version) => {
                    self.ports.delete_version(project, &version.reference).await.is_ok()
                }
                Some(_) => false,
                None => row.operation.is_none() && now_ms() > taken.began_ms + LISTED_WITHIN_MS,
            };
            if !is_gone {
                row.automatic.taken.push(taken);
            }
        }
        Ok(())
    }

    /// Ends what the row of a deleted volume has in progress, and has its automatic snapshots deleted after `delay_ms`.
    /// The row stays until they are gone. The caller holds the turn.
    pub(super) async fn retire(&self, key: &Key, mut row: Row, delay_ms: u64) -> Result<(), ApiError> {
        self.preempt(key, &mut row).await?;
        self.abandon(key, &mut row).await?;

        if delay_ms > 0 {
            self.announce_expiry(key, &row)?;
        }
        row.automatic.expire_after(delay_ms);
        self.prune(key, &mut row).await?;

        let mut rest = Row::new(self.id_of(key)?.unwrap_or(row.volume));
        rest.automatic.taken = row.automatic.taken;
        let rest = (!rest.automatic.taken.is_empty()).then_some(&rest);
        Ok(VOLUME_SNAPSHOTS.write(self.records(), key, rest).await.map_err(failed)?)
    }

    /// Whether [`Self::retire`] would do anything for the row of a deleted volume. `is_audit` allows slower checks.
    pub(super) fn needs_retiring(row: &Row, is_audit: bool) -> bool {
        let taken = &row.automatic.taken;
        let is_new = row.operation.is_some() || taken.is_empty() || taken.iter().any(|it| it.expires_ms.is_none());
        is_new || (is_audit && taken.iter().any(|it| it.expires_ms <= Some(now_ms())))
    }

    fn announce_expiry(&self, (project, name): &Key, row: &Row) -> Result<(), ApiError> {
        let versions = self.ports.versions(project, &dataset_of(name))?;
        let is_kept = |it: &&DatasetView| {
            row.automatic.taken.iter().any(|taken| taken.expires_ms.is_none() && taken.has_written(it))
        };
        let Some(DatasetView { reference, .. }) = versions.iter().rfind(is_kept) else { return Ok(()) };

        let alert = NewAlert {
            kind: "dependency_removed",
            subject: format!("snapshots of volume {name}"),
            summary: format!("volume {name} is deleted; its automatic snapshots stay, and are charged, for 30 days"),
            next_step: format!(
                "Get its files with `causeway volume restore NEW {reference}`, or end the charge with `causeway data delete`."
            ),
            ..NewAlert::default()
        };
        self.notify(project, alert);
        Ok(())
    }

    /// Deletes a volume for its owner, with its automatic snapshots.
    pub async fn delete_volume(&self, project: &str, name: &str) -> Result<(), ApiError> {
        let key = (project.to_owned(), name.to_owned());
        let _turn = self.turn(&key).await;
        let is_ready = self.volumes.find(project, name)?.is_some_and(|owned| is_readable(&owned));
        let row = self.row(&key);

        self.volumes.delete(project, name).await?;
        match row {
            Ok(row) => self.retire(&key, row, if is_ready { 0 } else { KEPT_AFTER_LOSS_MS }).await,
            Err(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rotation_keeps_the_newest_and_the_last_with_a_second_copy() {
        let deleted = |copies: &[usize]| {
            let snapshot = |(version, count): (u32, &usize)| DatasetView {
                version,
                stored_in: vec![String::new(); *count],
                ..DatasetView::default()
            };
            let all: Vec<DatasetView> = (1..).zip(copies).map(snapshot).collect();
            excess(&Vec::from_iter(&all), 2)
        };

        assert_eq!(deleted(&[2, 2, 1]), [1]);
        assert_eq!(deleted(&[1, 1, 1]), [1]);
        assert_eq!(deleted(&[2, 1, 1]), [2]);
        assert_eq!(deleted(&[1, 0, 1]), [2], "a lost one goes first");
        assert!(deleted(&[2, 1]).is_empty());
    }
}
