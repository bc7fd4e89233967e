//! Finds and fetches this region's newest deposit after a restore.

use super::pieces::Index;
use super::rows::{self, Rows};
use super::{BYTES_MAX, EscrowError, FETCH, FIND, Found, OWN, Own};
use consensus_store::{RecordBatch, Records, Table as TableId};
use cpi::ids::{MemberId, TaskId};
use futures::future::join_all;
use node_mesh::MeshHandle;
use node_storage::tables::{DEFERRED_TASKS, ESCROWED_TASKS};
use node_tasks::holds::Unreplicated;
use std::collections::BTreeSet;
use std::path::Path;

/// A verified deposit.
pub(crate) struct Retrieved {
    own: Own,
    index: Index,
    rows: Rows,
}

/// A search among the members, over several attempts.
#[derive(Default)]
pub(crate) struct Search {
    responded: BTreeSet<MemberId>,
    pub newest: Option<Retrieved>,
    /// The highest sequence of a withdrawal that a member has returned.
    withdrawn_at: Option<u64>,
}

/// The tasks and arrays whose rows a merged deposit has shown to be current.
pub(crate) struct Confirmed {
    /// Whether the backup is at least as new as the deposit.
    is_backup_newer: bool,
    /// A deposit of 0.5.0 has no arrays.
    has_arrays: bool,
    rows: BTreeSet<Unreplicated>,
}

impl Confirmed {
    pub fn has(&self, task: Unreplicated) -> bool {
        let is_covered = self.has_arrays || matches!(task, Unreplicated::Task(_));
        is_covered && (self.is_backup_newer || self.rows.contains(&task))
    }
}

impl Search {
    /// Asks those of `members` that have not responded yet. Returns those that still have not.
    pub async fn ask(
        &mut self,
        records: &Records,
        mesh: &MeshHandle,
        mut members: Vec<MemberId>,
    ) -> Result<Vec<MemberId>, EscrowError> {
        // A backup of an earlier release has no key.
        let Some(own) = OWN.get(records, &())? else { return Ok(Vec::new()) };
        members.retain(|member| !self.responded.contains(member));

        let calls: Vec<_> = members.iter().map(|member| mesh.call(FIND, *member, &())).collect();
        let responses = join_all(calls).await;
        for (member, response) in members.iter().zip(responses) {
            let result = match response {
                Ok(Some(found)) => self.consider(own, mesh, *member, found).await,
                Ok(None) => Ok(()),
                Err(error) => Err(error.into()),
            };
            match result {
                Ok(()) => self.responded.extend([*member]),
                Err(error) => tracing::debug!(%member, %error, "failed to fetch the escrow; will retry"),
            }
        }

        members.retain(|member| !self.responded.contains(member));
        Ok(members)
    }

    /// Whether the escrow was withdrawn after its newest deposit, so that later changes are unknown.
    pub fn is_withdrawn(&self) -> bool {
        self.withdrawn_at > self.newest.as_ref().map(|newest| newest.index.sequence)
    }

    async fn consider(
        &mut self,
        own: Own,
        mesh: &MeshHandle,
        member: MemberId,
        found: Found,
    ) -> Result<(), EscrowError> {
        let index = found.index;
        let best = self.newest.as_ref().map(|newest| newest.index.sequence);
        if !own.key.has_made(&index) || best >= Some(index.sequence) {
            return Ok(());
        }
        if index.sections.is_empty() {
            self.withdrawn_at = self.withdrawn_at.max(Some(index.sequence));
            return Ok(());
        }

        let mut pieces = Vec::new();
        let mut bytes = 0;
        while pieces.len() < index.pieces.len() {
            let page = mesh.call(FETCH, member, &index.pieces[pieces.len()..].to_vec()).await?;
            bytes += page.iter().map(|piece| piece.0.len()).sum::<usize>();
            if page.is_empty() || bytes > BYTES_MAX {
                return Err(EscrowError::Damaged);
            }
            pieces.extend(page);
        }

        let rows = own.key.decrypt(&index, &pieces).ok_or(EscrowError::Damaged)?;
        self.newest = Some(Retrieved { own, index, rows });
        Ok(())
    }
}

impl Retrieved {
    /// Whether it is newer than the backup, and than every deposit that was merged.
    pub fn is_news(&self) -> bool {
        self.index.sequence > self.own.merged.max(self.own.sequence)
    }

    /// Accepts the merged deposit as the last one. Blocking.
    pub fn conclude(&self, records: &Records) -> Result<(), EscrowError> {
        let sequence = self.index.sequence.max(self.own.merged).max(self.own.sequence);

        let mut batch = RecordBatch::default();
        OWN.put(&mut batch, &(), &Own { sequence, merged: 0, ..self.own });
        rows::forget_baseline(records, &mut batch)?;
        Ok(records.commit_blocking(batch)?)
    }

    /// Merges the deposit, unless the backup or a merged deposit is newer. No feature may be running. It can be repeated, and
    /// a newer deposit can follow until [`Self::conclude`]. Blocking.
    pub fn merge(&self, records: &Records, data_dir: &Path) -> Result<Confirmed, EscrowError> {
        let is_backup_newer = self.index.sequence <= self.own.sequence && self.own.merged == 0;
        let is_outdated = is_backup_newer || self.index.sequence < self.own.merged;
        let mut converted = Rows::new();

        let mut batch = RecordBatch::default();
        if !is_outdated {
            let format = rows::format_of(&self.rows)?;
            converted = node_migrate::convert_deposit(&data_dir.join("records"), &format, self.rows.clone())?;

            // The conversion may have moved rows to a table that the depositor did not have.
            let mut sections = self.index.sections.clone();
            sections.extend(BTreeSet::from_iter(converted.keys().map(|(section, _)| *section)));

            rows::merge(records, data_dir, &sections, &converted, &mut batch)?;
            rows::advance_baseline(records, &sections, &converted, &mut batch)?;
            OWN.put(&mut batch, &(), &Own { merged: self.index.sequence, ..self.own });
        }
        records.commit_blocking(batch)?;

        // A deposit has only a selection of the tasks, and a late merge leaves the rows that have changed here.
        let mut confirmed = BTreeSet::new();
        for ((section, key), value) in &converted {
            let table = TableId(*section);
            let task = match <[u8; 16]>::try_from(key.as_slice()).map(TaskId) {
                Ok(id) if table == ESCROWED_TASKS => Unreplicated::Task(id),
                Ok(id) if table == DEFERRED_TASKS => Unreplicated::Deferred(id),
                _ => continue,
            };
            if records.get(table, key)?.as_ref() == Some(value) {
                confirmed.insert(task);
            }
        }

        let has_arrays = self.index.sections.contains(&DEFERRED_TASKS.0);
        Ok(Confirmed { is_backup_newer, has_arrays, rows: confirmed })
    }
}
