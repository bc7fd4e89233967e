//! Converts the rows that return from the escrow, by running the steps on a scratch database that holds only them.

use crate::check::check;
use crate::error::MigrateError;
use crate::folder::Folders;
use crate::steps::{self, STEPS, Step, convert_each};
use consensus_store::{Format, RecordBatch, Records, StoreError, Table as TableId};
use cpi::ids::ContentDigest;
use node_storage::layout::ESCROWED;
use node_storage::{Table, tables};
use std::collections::BTreeMap;
use std::path::Path;

/// Values by table id and key. An id of no escrowed table names other content, which is passed through.
pub type DepositRows = BTreeMap<(u8, Vec<u8>), Vec<u8>>;

/// The digest of each escrowed row of a restored backup, until a deposit is merged. A row with another digest counts as
/// changed since the restore, and the merge leaves it.
pub const BASELINE: Table<(u8, Vec<u8>), ContentDigest> = Table::plain(tables::ESCROW).under(b"baseline/");

/// Returns `rows`, which have `format`, in the current format. The scratch database is next to the folder `records`, and
/// the data folder must be locked. Blocking.
pub fn convert_deposit(records: &Path, format: &Format, rows: DepositRows) -> Result<DepositRows, MigrateError> {
    convert_with(STEPS, records, format, rows)
}

pub(crate) fn convert_with(
    steps: &[Step],
    records: &Path,
    format: &Format,
    rows: DepositRows,
) -> Result<DepositRows, MigrateError> {
    if format.is_later() {
        return Err(MigrateError::LaterDeposit(format.clone()));
    }
    if format.number == Format::CURRENT.number {
        return Ok(rows);
    }

    let folders = Folders::of(records);
    folders.clear_up()?;
    folders.create_work()?;

    let converted = convert_in(&folders.new, steps, format.number, rows);
    folders.clear_up()?;
    converted
}

fn convert_in(
    folder: &Path,
    steps: &[Step],
    from_format: u32,
    mut rows: DepositRows,
) -> Result<DepositRows, MigrateError> {
    let is_escrowed = |id: u8| ESCROWED.contains(&TableId(id));
    let scratch = Records::open(folder)?;

    for ((id, key), value) in rows.iter().filter(|((id, _), _)| is_escrowed(*id)) {
        let mut batch = RecordBatch::default();
        batch.put(TableId(*id), key, value);
        scratch.write_unsynced(batch)?;
    }

    steps::run(steps, from_format, &scratch)?;
    check(&scratch, |table, key| Ok(rows.get(&(table.0, key.to_vec())).cloned()))?;

    rows.retain(|(id, _), _| !is_escrowed(*id));
    for table in ESCROWED {
        for row in scratch.range(*table, &[], None, false) {
            let (key, value) = row?;
            rows.insert((table.0, key), value);
        }
    }
    Ok(rows)
}

/// Makes the [`BASELINE`] follow the conversion, for a node that is upgraded while it still waits for its escrow.
/// Otherwise each converted row would count as changed, and the deposit's newer one would be ignored.
pub(crate) fn convert_baseline(original: &Records, converted: &Records) -> Result<(), StoreError> {
    let digest_in = |records: &Records, (id, key): &(u8, Vec<u8>)| -> Result<Option<ContentDigest>, StoreError> {
        Ok(records.get(TableId(*id), key)?.map(|row| ContentDigest::of(&row)))
    };

    convert_each(converted, BASELINE, |batch, name, digest| {
        if digest_in(original, &name)? == Some(digest) {
            BASELINE.set(batch, &name, digest_in(converted, &name)?.as_ref());
        }
        Ok(())
    })
}
