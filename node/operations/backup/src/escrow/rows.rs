//! Reads the escrowed tables and files, and merges a deposit into them.
//!
//! The merge is three-way, with the backup as the baseline: a holder may return long after the node has started, and what
//! has changed here since then stays.

use super::EscrowError;
use adapter_contract::vault::replace_file;
use consensus_store::{Format, RecordBatch, Records, StoreError, Table as TableId};
use cpi::ids::ContentDigest;
use node_migrate::{BASELINE, DepositRows};
use node_storage::layout::{ESCROWED, ESCROWED_FILES};
use node_storage::tables::{ESCROWED_TASKS, Escrow, escrow_of};
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// A table's id, [`FILES`] or [`FORMAT`].
pub(super) type Section = u8;
/// The section whose keys are paths below the data folder. No table has this id.
pub(super) const FILES: Section = 0;
/// The section whose only row names the format of the others. No table has this id.
pub(super) const FORMAT: Section = u8::MAX;

/// Values by section and key.
pub(super) type Rows = DepositRows;

/// The sections of a deposit.
pub(super) fn sections() -> impl Iterator<Item = Section> {
    merged_sections().chain([FORMAT])
}

fn merged_sections() -> impl Iterator<Item = Section> {
    ESCROWED.iter().map(|table| table.0).chain([FILES])
}

/// The format of a deposit's rows.
pub(super) fn format_of(deposit: &Rows) -> Result<Format, EscrowError> {
    let Some(name) = deposit.get(&(FORMAT, Vec::new())) else { return Ok(Format::UNMARKED) };
    Format::parse(&String::from_utf8_lossy(name)).ok_or(EscrowError::Damaged)
}

/// Blocking.
pub(super) fn read(records: &Records, data_dir: &Path, section: Section) -> Result<Rows, StoreError> {
    let mut rows = Rows::new();
    if section == FORMAT {
        rows.insert((FORMAT, Vec::new()), records.format().to_string().into_bytes());
        return Ok(rows);
    }
    if section == FILES {
        for path in ESCROWED_FILES.iter().flat_map(|pattern| expand(data_dir, pattern)) {
            // A file that is missing from a deposit keeps the content that the backup has.
            if let Ok(content) = std::fs::read(data_dir.join(&path)) {
                rows.insert((FILES, path.as_os_str().as_bytes().to_vec()), content);
            }
        }
        return Ok(rows);
    }

    let prefixes: &[&[u8]] = match escrow_of(TableId(section)) {
        Escrow::Only(prefixes, _) => prefixes,
        Escrow::Whole | Escrow::Omitted(_) => &[b""],
    };
    for prefix in prefixes {
        for row in records.range(TableId(section), prefix, None, false) {
            let (key, value) = row?;
            if !key.starts_with(prefix) {
                break;
            }
            rows.insert((section, key), value);
        }
    }
    Ok(rows)
}

fn expand(data_dir: &Path, pattern: &str) -> Vec<PathBuf> {
    let mut paths = vec![PathBuf::new()];
    for name in pattern.split('/') {
        for folder in std::mem::take(&mut paths) {
            if name == "*" {
                let entries = std::fs::read_dir(data_dir.join(&folder)).into_iter().flatten().flatten();
                paths.extend(entries.map(|entry| folder.join(entry.file_name())));
            } else {
                paths.push(folder.join(name));
            }
        }
    }
    paths
}

/// Call it on a backup that has just been unpacked. Blocking.
pub(crate) fn note_baseline(records: &Records, data_dir: &Path) -> Result<(), StoreError> {
    let mut batch = RecordBatch::default();
    forget_baseline(records, &mut batch)?;

    for section in merged_sections() {
        for (name, value) in read(records, data_dir, section)? {
            BASELINE.put(&mut batch, &name, &ContentDigest::of(&value));
        }
    }
    records.commit_blocking(batch)
}

pub(super) fn forget_baseline(records: &Records, batch: &mut RecordBatch) -> Result<(), StoreError> {
    BASELINE.rows(records).delete(batch)
}

/// Makes a merged `deposit` the baseline for a newer one.
pub(super) fn advance_baseline(
    records: &Records,
    deposited_sections: &[Section],
    deposit: &Rows,
    batch: &mut RecordBatch,
) -> Result<(), StoreError> {
    for name in BASELINE.rows(records).keys() {
        let name = name?;
        if name.0 != FILES && deposited_sections.contains(&name.0) && !deposit.contains_key(&name) {
            BASELINE.delete(batch, &name);
        }
    }

    for (name, value) in deposit {
        BASELINE.put(batch, name, &ContentDigest::of(value));
    }
    Ok(())
}

/// Writes the files of `deposit`, and adds its rows to `batch`. No feature may be running. Blocking.
pub(super) fn merge(
    records: &Records,
    data_dir: &Path,
    deposited_sections: &[Section],
    deposit: &Rows,
    batch: &mut RecordBatch,
) -> Result<(), EscrowError> {
    for section in merged_sections().filter(|section| deposited_sections.contains(section)) {
        let local = read(records, data_dir, section)?;
        let names: BTreeSet<_> = deposit.keys().filter(|name| name.0 == section).chain(local.keys()).collect();

        for name in names.into_iter().filter(|name| local.get(*name) != deposit.get(*name)) {
            // Rows of this table are only copies, which are merged with their tasks afterwards.
            let is_copy = section == ESCROWED_TASKS.0;
            if !is_copy && local.get(name).map(|value| ContentDigest::of(value)) != BASELINE.get(records, name)? {
                continue;
            }
            match (section, deposit.get(name)) {
                (FILES, Some(content)) => write_file(&data_dir.join(OsStr::from_bytes(&name.1)), content)?,
                (FILES, None) => {}
                (_, Some(value)) => batch.put(TableId(section), &name.1, value),
                (_, None) => batch.delete(TableId(section), &name.1),
            }
        }
    }
    Ok(())
}

fn write_file(path: &Path, content: &[u8]) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    }
    replace_file(path, content)
}

node_storage::stored_tables!(binary: BASELINE);
