//! Migrations of real databases: crashes, damaged rows, later formats and deposits.

use crate::deposit::convert_with;
use crate::folder::{Migrator, Stage, exchange};
use crate::steps::Step;
use crate::{
    BASELINE, Configured, DepositRows, MigrateError, Migrated, Migration, convert_each, last_migration, migrate,
};
use consensus_base::time::Timestamp;
use consensus_store::{Format, RecordBatch, Records, StoreError};
use cpi::ids::ContentDigest;
use node_storage::layout::KEPT_DEFAULTS;
use node_storage::{DeclaredTables, Table, tables};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

const OLD_SIZES: Table<u8, u32> = Table::bincode::<1>(tables::VOLUMES);
const OLD_NAMES: Table<u8, String> = Table::bincode::<1>(tables::VOLUME_QUOTAS);
const VOLUMES: Table<u8, (u32, String)> = Table::versioned::<2>(tables::VOLUMES);

node_storage::inventory::submit! {
    DeclaredTables { tables: &[&VOLUMES] }
}

const NOW: Timestamp = Timestamp(1_000);
const ROWS: u8 = 50;

const JOIN: Step = Step { name: "join", format: 6, run: join_names };
/// A second run would show in the rows.
const DOUBLE: Step = Step { name: "double", format: 6, run: double_sizes };
const ALREADY_APPLIED: Step = Step { name: "already applied", format: 5, run: double_sizes };
const STEPS: &[Step] = &[JOIN, ALREADY_APPLIED, DOUBLE];

fn join_names(records: &Records) -> Result<(), StoreError> {
    convert_each(records, OLD_SIZES, |batch, id, size| {
        OLD_NAMES.delete(batch, &id);
        let name = OLD_NAMES.get(records, &id)?.unwrap_or_default();
        VOLUMES.put(batch, &id, &(size, name));
        Ok(())
    })
}

fn double_sizes(records: &Records) -> Result<(), StoreError> {
    convert_each(records, VOLUMES, |batch, id, (size, name)| {
        VOLUMES.put(batch, &id, &(2 * size, name));
        Ok(())
    })
}

fn no_exchange(_: &Path, _: &Path) -> io::Result<()> {
    Err(io::ErrorKind::InvalidInput.into())
}

fn run(steps: &[Step], records: &Path) -> Result<Option<Migrated>, MigrateError> {
    Migrator { steps, configured: Configured::default(), exchange, reached: &|_| {} }.run(records, NOW)
}

/// A data folder, and its unmarked records after `change`.
fn old_folder(change: impl FnOnce(&mut RecordBatch)) -> (tempfile::TempDir, PathBuf) {
    let mut batch = RecordBatch::default();
    for id in 0..ROWS {
        OLD_SIZES.put(&mut batch, &id, &id.into());
        OLD_NAMES.put(&mut batch, &id, &format!("volume-{id}"));
    }
    batch.put(tables::ALERTS, b"undeclared", b"stays");
    change(&mut batch);

    let folder = tempfile::tempdir().unwrap();
    let records = folder.path().join("records");
    Records::open_in(&records, &Format::UNMARKED).unwrap().write_blocking(batch).unwrap();
    (folder, records)
}

/// The format's number, and all rows.
fn content(path: &Path) -> (u32, DepositRows) {
    let format = Format::of(path).unwrap().unwrap();
    let records = Records::open_in(path, &format).unwrap();

    let mut rows = DepositRows::new();
    for (_, table) in tables::ALL {
        let stored = records.scan(*table, &[], None, usize::MAX).unwrap();
        rows.extend(stored.into_iter().map(|(key, value)| ((table.0, key), value)));
    }
    (format.number, rows)
}

fn names_in(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).unwrap();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Copies what a kill would leave. An open database may delete an obsolete file meanwhile.
fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for name in names_in(from) {
        if from.join(&name).is_dir() {
            copy_folder(&from.join(&name), &to.join(&name));
        } else if let Err(error) = fs::copy(from.join(&name), to.join(&name)) {
            assert_eq!(error.kind(), io::ErrorKind::NotFound);
        }
    }
}

/// Migrates `folder`, and returns a copy of it from each stage.
fn crash_images(folder: &Path, exchange: fn(&Path, &Path) -> io::Result<()>) -> Vec<(Stage, tempfile::TempDir)> {
    let images = RefCell::new(Vec::new());
    let reached = |stage: Stage| {
        let image = tempfile::tempdir().unwrap();
        copy_folder(folder, image.path());
        images.borrow_mut().push((stage, image));
    };

    Migrator { steps: STEPS, configured: Configured::default(), exchange, reached: &reached }
        .run(&folder.join("records"), NOW)
        .unwrap();
    images.into_inner()
}

#[test]
fn the_steps_run_in_order_and_only_once() {
    let (folder, path) = old_folder(|_| {});
    assert!(matches!(Records::open(&path), Err(StoreError::OtherFormat { .. })));

    let migrated = run(STEPS, &path).unwrap();
    assert_eq!(migrated, Some(Migrated { from_format: 5, rows: u64::from(ROWS) + 1, damaged_rows: 0 }));
    assert_eq!(run(STEPS, &path).unwrap(), None);
    assert_eq!(names_in(folder.path()), [KEPT_DEFAULTS, "records"]);

    let records = Records::open(&path).unwrap();
    assert_eq!(VOLUMES.get(&records, &7).unwrap(), Some((14, "volume-7".to_owned())));
    assert_eq!(OLD_NAMES.rows(&records).count(), 0);
    assert_eq!(records.get(tables::ALERTS, b"undeclared").unwrap().unwrap(), b"stays");
    assert_eq!(last_migration(&records).unwrap(), Some(Migration { from_format: 5, at: NOW }));
}

#[test]
fn new_records_have_no_migration() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("records");
    assert_eq!(migrate(&path, NOW, Configured::default()).unwrap(), None);
    assert!(!path.exists());

    // A first start crashed before it had marked them.
    drop(Records::open_in(&path, &Format::UNMARKED).unwrap());
    migrate(&path, NOW, Configured::default()).unwrap();
    assert_eq!(last_migration(&Records::open(&path).unwrap()).unwrap(), None);
    assert_eq!(names_in(folder.path()), ["records"]);
}

#[test]
fn only_a_region_with_an_unencrypted_schedule_may_continue_one() {
    for has_unencrypted_schedule in [false, true] {
        let (folder, path) = old_folder(|_| {});
        let configured = Configured { has_unencrypted_schedule };
        Migrator { steps: STEPS, configured, exchange, reached: &|_| {} }.run(&path, NOW).unwrap();

        let kept = fs::read_to_string(folder.path().join(KEPT_DEFAULTS)).unwrap();
        assert_eq!(kept.contains("\nbackup.allow_unencrypted = true\n"), has_unencrypted_schedule);
    }
}

#[test]
fn kept_defaults_that_the_operator_has_deleted_do_not_return() {
    let (folder, path) = old_folder(|_| {});
    run(STEPS, &path).unwrap();
    fs::remove_file(folder.path().join(KEPT_DEFAULTS)).unwrap();

    run(STEPS, &path).unwrap();
    assert_eq!(names_in(folder.path()), ["records"]);
}

#[test]
fn a_crash_at_any_stage_leaves_the_old_records_or_the_new_and_the_next_start_finishes() {
    for swap in [exchange, no_exchange] {
        let (folder, path) = old_folder(|_| {});
        let old = content(&path);
        let images = crash_images(folder.path(), swap);
        let new = content(&path);
        assert!(images.len() >= 5 && old != new);

        for (stage, image) in images {
            let path = image.path().join("records");
            match stage {
                Stage::MovedAside => assert!(!path.exists()),
                Stage::Swapped => assert_eq!(content(&path), new),
                _ => assert_eq!(content(&path), old, "{stage:?}"),
            }

            assert_eq!(run(STEPS, &path).unwrap().is_none(), stage == Stage::Swapped);
            assert_eq!(content(&path), new, "{stage:?}");
            assert_eq!(names_in(image.path()), [KEPT_DEFAULTS, "records"]);
        }
    }
}

#[test]
fn records_that_were_moved_aside_outlast_a_start_of_an_earlier_release() {
    let (folder, path) = old_folder(|_| {});
    let images = crash_images(folder.path(), no_exchange);
    let (_, image) = images.iter().find(|(stage, _)| *stage == Stage::MovedAside).unwrap();

    let crashed = image.path().join("records");
    drop(Records::open_in(&crashed, &Format::UNMARKED).unwrap());
    assert!(matches!(run(STEPS, &crashed), Err(MigrateError::TwoFolders { .. })));

    fs::remove_dir_all(&crashed).unwrap();
    run(STEPS, &crashed).unwrap();
    assert_eq!(content(&crashed), content(&path));
}

#[test]
fn a_link_to_the_records_stays_a_link() {
    let (disk, target) = old_folder(|_| {});
    let folder = tempfile::tempdir().unwrap();
    let link = folder.path().join("records");
    std::os::unix::fs::symlink(&target, &link).unwrap();

    run(STEPS, &link).unwrap();
    assert!(link.is_symlink());
    assert_eq!(content(&target).0, 6);
    assert_eq!(names_in(disk.path()), ["records"]);
}

#[test]
fn a_later_format_is_refused_by_name_and_no_file_changes() {
    let (folder, path) = old_folder(|_| {});
    Format::parse("format-7-needs-causeway-0.9").unwrap().mark(&path).unwrap();
    fs::create_dir(folder.path().join("records.migration")).unwrap();
    let files = || {
        BTreeMap::from_iter(
            names_in(&path).into_iter().map(|name| (path.join(&name), fs::read(path.join(name)).unwrap())),
        )
    };
    let before = files();

    let error = run(STEPS, &path).unwrap_err().to_string();
    assert!(error.contains("has format 7, which needs Causeway 0.9"), "{error}");
    assert!(files() == before && folder.path().join("records.migration").exists());
}

#[test]
fn a_damaged_row_and_the_row_that_joins_it_keep_their_bytes() {
    let (_folder, path) = old_folder(|batch| {
        batch.put(tables::VOLUMES, &[1], b"\x63damaged");
        batch.put(tables::VOLUME_QUOTAS, &[2], b"\x63damaged");
    });
    let (_, before) = content(&path);

    assert_eq!(run(STEPS, &path).unwrap().unwrap().damaged_rows, 2);
    let (_, after) = content(&path);
    for table in [tables::VOLUMES, tables::VOLUME_QUOTAS] {
        for name in [(table.0, vec![1]), (table.0, vec![2])] {
            assert_eq!(after[&name], before[&name]);
        }
    }
    assert_eq!(VOLUMES.get(&Records::open(&path).unwrap(), &3).unwrap(), Some((6, "volume-3".to_owned())));
}

#[test]
fn a_full_disk_or_a_wrong_step_leaves_the_old_records() {
    let fills_disk = Step { name: "full", format: 6, run: |_| Err(StoreError::DiskFull { path: "data".into() }) };
    let writes_garbage = Step {
        name: "garbage",
        format: 6,
        run: |records| {
            let mut batch = RecordBatch::default();
            batch.put(tables::VOLUMES, b"x", b"\x02garbage");
            records.write_unsynced(batch)
        },
    };

    for (step, message) in [(fills_disk, "is too full"), (writes_garbage, "row `x` in table VOLUMES")] {
        let (folder, path) = old_folder(|_| {});
        let before = content(&path);

        let error = run(&[JOIN, step], &path).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
        assert_eq!(content(&path), before);
        assert_eq!(names_in(folder.path()), ["records"]);
    }
}

#[test]
fn a_deposit_is_converted_like_the_records_and_only_once() {
    let (folder, path) = old_folder(|batch| batch.put(tables::VOLUMES, &[1], b"\x63damaged"));
    let deposit_of = |path: &Path| {
        let (_, mut rows) = content(path);
        rows.retain(|(table, _), _| [tables::VOLUMES.0, tables::VOLUME_QUOTAS.0].contains(table));
        rows.insert((0, b"a/file".to_vec()), b"content".to_vec());
        rows
    };
    let old = deposit_of(&path);
    run(STEPS, &path).unwrap();
    let new = deposit_of(&path);

    assert_eq!(convert_with(STEPS, &path, &Format::UNMARKED, old).unwrap(), new);
    assert_eq!(convert_with(STEPS, &path, &Format::CURRENT, new.clone()).unwrap(), new);
    assert_eq!(names_in(folder.path()), [KEPT_DEFAULTS, "records"]);

    let later = Format::parse("format-7-needs-causeway-0.9").unwrap();
    let error = convert_with(STEPS, &path, &later, new).unwrap_err().to_string();
    assert!(error.contains("has format 7, which needs Causeway 0.9"), "{error}");
}

#[test]
fn a_row_that_is_unchanged_since_a_restore_still_matches_the_baseline() {
    let name = |id: u8| (tables::VOLUMES.0, vec![id]);
    let backed_up = ContentDigest::of(&OLD_SIZES.encode(&1));
    let (_folder, path) = old_folder(|batch| {
        BASELINE.put(batch, &name(1), &backed_up);
        BASELINE.put(batch, &name(2), &backed_up);
    });
    run(STEPS, &path).unwrap();

    let records = Records::open(&path).unwrap();
    let converted = ContentDigest::of(&records.get(tables::VOLUMES, &[1]).unwrap().unwrap());
    assert_eq!(BASELINE.get(&records, &name(1)).unwrap(), Some(converted));
    assert_eq!(BASELINE.get(&records, &name(2)).unwrap(), Some(backed_up));
}
