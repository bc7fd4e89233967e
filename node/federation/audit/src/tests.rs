//! Tests on logs that the real writer produced: seeded tampering, retention, crashes, search and export.

use crate::search::{self, Filter};
use crate::store::CheckpointStore;
use crate::{OfflineOptions, checkpoint, export, verify_offline};
use ed25519_dalek::SigningKey;
use jiff::{SignedDuration, Timestamp};
use node_api::audit::{AuditCheckpoint, AuditDamage, AuditEntry, AuditOutcome, AuditReport};
use node_config::AuditSection;
use node_http::audit::chain::Head;
use node_http::audit::reader::{LogFile, file_name};
use node_http::audit::{AuditLog, CHECKPOINT_FILE, FILE, RESTORE_MARKER};
use node_telemetry::metrics::Metrics;
use rand::{RngExt as _, SeedableRng as _};
use std::path::Path;
use std::time::{Duration, SystemTime};
use tokio_util::sync::CancellationToken;

const OLD_LINES: &str = "{\"time\":\"2026-12-18T09:30:01.25Z\",\"trace_id\":\"4b\",\"principal\":\"operator\",\"method\":\"POST\",\
    \"route\":\"/v1/region/drain\",\"path\":\"/v1/region/drain\",\"status\":200}\n{\"time\":\n\
    {\"time\":\"2026-12-18T09:30:02Z\",\"left_out\":3}\n";

fn sign(head: Head) -> AuditCheckpoint {
    checkpoint::sign(&SigningKey::from_bytes(&[7; 32]), "dalian", Timestamp::UNIX_EPOCH, head)
}

fn small_files(files_max: u32) -> AuditSection {
    AuditSection { file_bytes_max: 4096, files_max, ..AuditSection::default() }
}

/// Starts a writer, records `count` calls, and stops with a checkpoint as a node does.
async fn run_with(folder: &Path, config: AuditSection, count: usize) -> AuditCheckpoint {
    let (log, writer) = AuditLog::open_with(folder, config, &Metrics::new()).unwrap();
    for number in 0..count {
        log.push(AuditEntry {
            time: Timestamp::now(),
            principal: ["ann", "bob"][number % 2].to_owned(),
            outcome: Some(AuditOutcome::Ok),
            reason: Some(format!("=SUM(A{number}), \"算力\"\n")),
            ..AuditEntry::default()
        });
    }
    let stop = CancellationToken::new();
    stop.cancel();
    writer.run(stop).await;
    let signed = sign(log.head().borrow().0.clone());
    checkpoint::save(folder, &signed).unwrap();
    signed
}

async fn run(folder: &Path, count: usize) -> AuditCheckpoint {
    run_with(folder, AuditSection::default(), count).await
}

fn check(path: &Path, checkpoints: &[AuditCheckpoint]) -> AuditReport {
    verify_offline(path, &OfflineOptions { checkpoints: checkpoints.to_vec(), ..OfflineOptions::default() }).unwrap()
}

fn first_problem(path: &Path, checkpoints: &[AuditCheckpoint]) -> Option<(AuditDamage, u64)> {
    check(path, checkpoints).problems.first().map(|problem| (problem.kind, problem.seq))
}

fn read(folder: &Path) -> Vec<Vec<u8>> {
    std::fs::read(folder.join(FILE)).unwrap().split_inclusive(|byte| *byte == b'\n').map(<[u8]>::to_vec).collect()
}

fn write(folder: &Path, lines: &[Vec<u8>]) {
    std::fs::write(folder.join(FILE), lines.concat()).unwrap();
}

#[tokio::test]
async fn seeded_tampering_is_found_at_the_first_bad_record() {
    use AuditDamage::*;
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    run(folder, 20).await;
    let original = read(folder);
    assert_eq!(first_problem(folder, &[]), None);
    for seed in 0..700 {
        let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(seed);
        let (mut lines, at) = (original.clone(), random.random_range(0..19_usize));
        let (later, seq) = (random.random_range(at + 1..20), at as u64 + 1);
        let kinds: &[AuditDamage] = match seed % 7 {
            0 => {
                let byte = random.random_range(0..lines[at].len());
                lines[at][byte] ^= 1 << random.random_range(0..8_u8);
                &[Altered, Inserted, Removed]
            }
            1 => {
                lines.drain(at..later);
                &[Removed]
            }
            2 => {
                lines.swap(at, later);
                &[Reordered]
            }
            3 => {
                lines.truncate(at);
                &[Truncated]
            }
            4 => {
                lines.insert(at, OLD_LINES.split_inclusive('\n').next().unwrap().into());
                &[Inserted]
            }
            5 if at > 0 => {
                lines.insert(at, original[random.random_range(0..at)].clone());
                &[Inserted]
            }
            _ => {
                // An edit whose own hash was computed again.
                let mut entry: AuditEntry = serde_json::from_slice(&lines[at]).unwrap();
                entry.principal = "eve".to_owned();
                lines[at].clear();
                Head { seq: seq - 1, hash: entry.prev.clone().unwrap() }.append(&mut entry, &mut lines[at]);
                &[Altered]
            }
        };
        write(folder, &lines);
        let found = first_problem(folder, &[]);
        assert!(
            found.is_some_and(|(kind, first)| kinds.contains(&kind) && first == seq),
            "seed {seed}, {seq}: {found:?}"
        );
    }
}

#[tokio::test]
async fn a_cut_stays_visible_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    run(folder.path(), 10).await;
    write(folder.path(), &read(folder.path())[..6]);
    run(folder.path(), 10).await;
    assert_eq!(first_problem(folder.path(), &[]), Some((AuditDamage::Removed, 7)));
    assert!(verify_offline(folder.path(), &OfflineOptions { from: 11, ..OfflineOptions::default() }).unwrap().intact);
}

#[tokio::test]
async fn only_a_peer_reveals_a_chain_that_was_written_and_signed_again() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let mut held = vec![run(folder, 4).await, run(folder, 6).await];
    write(folder, &read(folder)[..5]);
    std::fs::remove_file(folder.join(CHECKPOINT_FILE)).unwrap();
    assert_eq!(first_problem(folder, &[]), Some((AuditDamage::Unsigned, 6)));
    assert_eq!(first_problem(folder, &held), Some((AuditDamage::Truncated, 6)));
    for count in [2, 20] {
        held.push(run(folder, count).await);
        assert_eq!(first_problem(folder, &[]), None);
        assert_eq!(first_problem(folder, &held), Some((AuditDamage::Rewritten, 5)));
    }
    held[0].seq += 1;
    assert!(verify_offline(folder, &OfflineOptions { checkpoints: held, ..OfflineOptions::default() }).is_err());
}

#[tokio::test]
async fn a_restore_is_named_as_the_cause_of_lost_records() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let at_backup = run(folder, 4).await;
    let held = [at_backup.clone(), run(folder, 6).await];
    write(folder, &read(folder)[..4]);
    checkpoint::save(folder, &at_backup).unwrap();
    std::fs::write(folder.join(RESTORE_MARKER), "2026-12-18T09:30:00Z").unwrap();
    for count in [1, 20] {
        run(folder, count).await;
        let report = check(folder, &held);
        let problems: Vec<_> = report.problems.iter().map(|one| (one.kind, one.seq, one.last_seq)).collect();
        assert_eq!(problems, [(AuditDamage::LostInRestore, 5, 10)]);
        assert_eq!(report.notes.iter().filter(|note| note.contains("backup of 2026-12-18")).count(), 1);
    }
    assert!(check(folder, &held[..1]).intact, "nothing is known to be lost");
}

#[tokio::test]
async fn a_line_torn_by_a_crash_is_no_damage() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let held = [run(folder, 3).await];
    write(folder, &[read(folder), vec![b"{\"seq\":4,\"ti".to_vec()]].concat());
    assert!(check(folder, &held).intact);
    run(folder, 2).await;
    let report = check(folder, &held);
    assert_eq!((report.intact, report.last_seq, report.uncovered), (true, 6, 3));
    assert!(read(folder)[3].starts_with(b"{\"seq\":4,\"event\":\"torn_line\""));
}

#[tokio::test]
async fn expiry_is_recorded_and_removal_is_not() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    std::fs::write(folder.join(FILE), OLD_LINES).unwrap();
    let held = [run_with(folder, small_files(4), 5).await, run_with(folder, small_files(4), 200).await];
    let report = check(folder, &held);
    assert!(report.intact && report.first_seq > 100 && report.notes[0].contains("expired"), "{report:?}");
    assert_eq!(LogFile::open_all(folder).unwrap().len(), 4);

    let oldest = std::fs::File::open(folder.join(file_name(3))).unwrap();
    oldest.set_modified(SystemTime::now() - Duration::from_secs(3 * 86_400)).unwrap();
    run_with(folder, AuditSection { retention_days: 2, ..small_files(4) }, 0).await;
    let later = check(folder, &held);
    assert!(later.intact && later.first_seq > report.first_seq, "{later:?}");

    std::fs::remove_file(folder.join(file_name(2))).unwrap();
    assert_eq!(first_problem(folder, &held), Some((AuditDamage::Removed, later.first_seq)));
}

#[tokio::test]
async fn lines_of_the_first_release_are_listed_and_protected() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    for number in [0, 1] {
        std::fs::write(folder.join(file_name(number)), OLD_LINES).unwrap();
    }
    run(folder, 2).await;
    assert!(check(folder, &[]).intact);
    let filter =
        Filter { principal: Some("operator".to_owned()), outcome: Some(AuditOutcome::Ok), ..Filter::default() };
    let (items, _) = search::page(&LogFile::open_all(folder).unwrap(), &filter, None, 10).unwrap();
    assert_eq!(
        items.iter().map(|item| (item.seq, item.path.as_str())).collect::<Vec<_>>(),
        [(None, "/v1/region/drain"); 2]
    );
    std::fs::write(folder.join(file_name(1)), OLD_LINES.replace("operator", "somebody")).unwrap();
    assert_eq!(first_problem(folder, &[]), Some((AuditDamage::Altered, 1)));
}

#[tokio::test]
async fn pages_miss_and_repeat_nothing_while_the_log_rotates() {
    let folder = tempfile::tempdir().unwrap();
    // Files that take several chunks to read backwards.
    let config = AuditSection { file_bytes_max: 600_000, ..AuditSection::default() };
    run_with(folder.path(), config.clone(), 3000).await;
    let filter = Filter { principal: Some("bob".to_owned()), ..Filter::default() };
    let (mut seen, mut position) = (Vec::new(), None);
    while seen.is_empty() || position.is_some() {
        let (items, next) = search::page(&LogFile::open_all(folder.path()).unwrap(), &filter, position, 400).unwrap();
        seen.extend(items.iter().filter_map(|item| item.seq));
        position = next;
        run_with(folder.path(), config.clone(), 700).await;
    }
    assert_eq!(seen, (1..=1500).rev().map(|half| half * 2).collect::<Vec<_>>());
    let files = LogFile::open_all(folder.path()).unwrap();
    for (seq, expected) in [(1, Some(1)), (4000, Some(4000)), (0, None), (9999, None)] {
        assert_eq!(search::find(&files, seq).unwrap().map(|entry| entry.seq.unwrap()), expected);
    }
}

#[tokio::test]
async fn an_export_verifies_unless_it_is_cut_and_its_text_stays_text() {
    let folder = tempfile::tempdir().unwrap();
    let head = run_with(folder.path(), small_files(50), 40).await;
    let (files, path) = (LogFile::open_all(folder.path()).unwrap(), folder.path().join("export"));
    let mut text = Vec::new();
    export::json_lines(&files, &Filter::default(), head, &mut text).unwrap();
    std::fs::write(&path, &text).unwrap();
    assert_eq!((check(&path, &[]).intact, check(&path, &[]).records), (true, 40));
    let other_key = OfflineOptions { key: Some("00".repeat(32)), ..OfflineOptions::default() };
    assert!(!verify_offline(&path, &other_key).unwrap().intact);
    let lines: Vec<&[u8]> = text.split_inclusive(|byte| *byte == b'\n').collect();
    std::fs::write(&path, lines[..30].concat()).unwrap();
    assert_eq!(first_problem(&path, &[]), Some((AuditDamage::Unsigned, 31)));
    std::fs::write(&path, [&lines[..30], &lines[40..]].concat().concat()).unwrap();
    assert_eq!(first_problem(&path, &[]), Some((AuditDamage::Truncated, 31)));

    let mut table = Vec::new();
    export::csv(&files, &Filter::default(), &mut table).unwrap();
    let rows: Vec<_> = csv::Reader::from_reader(&table[..]).into_records().map(Result::unwrap).collect();
    assert_eq!((rows.len(), &rows[0][13]), (40, "'=SUM(A0), \"算力\"\n"));
}

#[tokio::test]
async fn a_member_cannot_displace_its_earlier_checkpoints() {
    let folder = tempfile::tempdir().unwrap();
    let store = CheckpointStore::new(consensus_store::Records::open(folder.path()).unwrap(), 1);
    let (member, other) = ("m1".parse().unwrap(), "m10".parse().unwrap());
    let at = |hour: i64| Timestamp::UNIX_EPOCH + SignedDuration::from_hours(hour);
    let signed = |seq: u64, run| AuditCheckpoint { started: at(run), ..sign(Head { seq, hash: format!("{seq:064}") }) };
    let held = || store.page(member, &[], 100).unwrap().0.iter().map(|one| one.seq).collect::<Vec<_>>();
    store.keep(other, &signed(1, 0), at(100)).await.unwrap();
    for (seq, run, hour) in [(5, 0, 100), (9, 0, 100), (7, 0, 100), (3, 1, 100), (20, 1, 101)] {
        store.keep(member, &signed(seq, run), at(hour)).await.unwrap();
    }
    assert_eq!(held(), [9, 3, 20]);
    let (_, next) = store.page(member, &[], 2).unwrap();
    assert_eq!(store.page(member, &next.unwrap(), 2).unwrap().0[0].seq, 20);
    for run in 2..40 {
        assert_eq!(store.keep(member, &signed(100 + run as u64, run), at(101)).await.is_ok(), run < 17);
    }
    store.keep(member, &signed(500, 50), at(126)).await.unwrap();
    assert_eq!((held(), store.page(other, &[], 100).unwrap().0.len()), (vec![500], 1));
}
