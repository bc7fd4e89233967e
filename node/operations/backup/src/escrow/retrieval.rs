//! Finds and fetches this region's newest deposit after a restore.

use super::pieces::Index;
use super::rows::{self, Rows};
use super::{BYTES_MAX, EscrowError, FETCH, FIND, Found, OWN, Own};
use consensus_store::{RecordBatch, Records};
use cpi::ids::MemberId;
use futures::future::join_all;
use node_mesh::MeshHandle;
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

    async fn consider(
        &mut self,
        own: Own,
        mesh: &MeshHandle,
        member: MemberId,
        found: Found,
    ) -> Result<(), EscrowError> {
        let index = found.index;
        let best = self.newest.as_ref().map(|newest| newest.index.sequence);
        if !own.key.has_made(&index) || index.sections.is_empty() || best >= Some(index.sequence) {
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
    /// Merges the deposit, unless the backup is newer. No feature may be running. It can be repeated. Blocking.
    pub fn merge(&self, records: &Records, data_dir: &Path) -> Result<(), EscrowError> {
        let mut batch = RecordBatch::default();
        if self.index.sequence > self.own.sequence {
            let format = rows::format_of(&self.rows)?;
            let converted = node_migrate::convert_deposit(&data_dir.join("records"), &format, self.rows.clone())?;

            // The conversion may have moved rows to a table that the depositor did not have.
            let mut sections = self.index.sections.clone();
            sections.extend(BTreeSet::from_iter(converted.keys().map(|(section, _)| *section)));

            rows::merge(records, data_dir, &sections, &converted, &mut batch)?;
            OWN.put(&mut batch, &(), &Own { sequence: self.index.sequence, ..self.own });
        }

        rows::forget_baseline(records, &mut batch)?;
        Ok(records.commit_blocking(batch)?)
    }
}
