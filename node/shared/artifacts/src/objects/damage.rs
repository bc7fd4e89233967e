//! `artifacts/damage`: the chunks and artifacts that were found missing or damaged, until they are repaired.

use super::index::Fault;
use super::{ObjectId, if_found};
use crate::store::ArtifactStore;
use crate::upkeep::Proceed;
use adapter_contract::sync::lock;
use adapter_contract::vault::replace_file;
use cpi::ids::ContentDigest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;

const FILE: &str = "damage";
/// With more lost chunks than this, a new loss is stored by the next round of the upkeep and not by its finder.
const STORED_AT_ONCE_MAX: usize = 4096;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct DamageFile {
    /// Objects, by their ids in hexadecimal.
    missing: Vec<String>,
    damaged: Vec<String>,
    /// Whole files and layouts.
    artifacts: BTreeSet<ContentDigest>,
}

/// What the file has.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct SavedDamage {
    /// Of the index's faults.
    revision: u64,
    artifacts: BTreeSet<ContentDigest>,
}

impl ArtifactStore {
    /// Call this once the layouts hold their objects.
    pub(crate) fn load_damage(&self) -> io::Result<()> {
        let Some(bytes) = if_found(std::fs::read(self.root().join(FILE)))? else { return Ok(()) };
        let file: DamageFile = serde_json::from_slice(&bytes).unwrap_or_else(|error| {
            tracing::warn!(%error, "the list of damaged files is unreadable; run `causeway result verify`");
            DamageFile::default()
        });

        for (ids, fault) in [(file.missing, Fault::Missing), (file.damaged, Fault::Damaged)] {
            ids.iter().filter_map(|id| ObjectId::parse(id)).for_each(|id| self.objects().index.set_fault(id, fault));
        }

        lock(&self.inner.saved_damage).artifacts = file.artifacts.clone();
        let stored: Vec<_> = file.artifacts.into_iter().filter(|digest| self.find(digest).is_some()).collect();
        self.altered().extend(stored);
        Ok(())
    }

    /// Writes the file if anything was lost or repaired. Blocking.
    pub(crate) fn save_damage(&self) -> io::Result<()> {
        let index = &self.objects().index;
        let mut saved = lock(&self.inner.saved_damage);
        let current = SavedDamage { revision: index.faults_revision(), artifacts: self.altered().clone() };
        if *saved == current {
            return Ok(());
        }

        let mut file = DamageFile { artifacts: current.artifacts.clone(), ..DamageFile::default() };
        for (id, fault) in index.faults() {
            match fault {
                Fault::Missing => file.missing.push(id.hex()),
                Fault::Damaged => file.damaged.push(id.hex()),
            }
        }

        replace_file(&self.root().join(FILE), &serde_json::to_vec(&file)?)?;
        *saved = current;
        Ok(())
    }

    /// Stores a loss that was just found, before anyone learns of it. Blocking.
    pub(crate) fn note_damage(&self) {
        if self.objects().index.fault_count() <= STORED_AT_ONCE_MAX
            && let Err(error) = self.save_damage()
        {
            tracing::warn!(%error, "failed to record damaged files; will retry");
        }
    }

    /// Reads again what is recorded as damaged. The record may be from another disk, or a key may have returned.
    pub(crate) fn recheck_damage(&self, proceed: Proceed<'_>) -> io::Result<()> {
        let altered = self.altered().clone();
        for digest in altered {
            if self.catalog().get(&digest).is_some() || !self.layout_path(&digest).exists() {
                self.verify_paced(&digest, &mut |_| proceed())?;
            }
        }

        let damaged: BTreeSet<ObjectId> =
            self.objects().index.faults().into_iter().filter(|it| it.1 == Fault::Damaged).map(|it| it.0).collect();
        if damaged.is_empty() {
            return Ok(());
        }

        for digest in self.catalog().digests().into_iter().filter(|digest| !self.has(digest)) {
            let Ok(Some(view)) = self.view(&digest) else { continue };
            for (chunk, id) in view.layout.table.rows.iter().filter(|(_, id)| damaged.contains(id)) {
                proceed()?;
                // A successful read clears the fault.
                let _ = self.objects().read(*id, chunk);
            }
        }
        Ok(())
    }
}
