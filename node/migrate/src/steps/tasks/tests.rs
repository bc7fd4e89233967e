//! The recorded rows of earlier releases, with and without tags.

use super::*;
use crate::steps::testing::open;
use consensus_core::admission::{Quote, RunKind, TaskKind, TaskOwner};
use consensus_core::negotiation::{Cause, ChargingTerms, CreditTerm, External, Terms};
use consensus_core::schedule::Snapshot;
use serde::Serialize;

const ID: TaskId = TaskId([1; 16]);
const RUN: Run = (ID, Fence { epoch: cpi::ids::Epoch { counter: 1, member: MemberId(1) }, attempt: 1 });

/// The first line of a file is a key.
fn recorded(table: &str) -> Vec<Vec<u8>> {
    golden::bytes(&format!("rows/before-format-6/{table}")).split_off(1)
}

/// The samples of a type, with the version byte of its table.
fn recorded_type(name: &str) -> impl Iterator<Item = Vec<u8>> {
    golden::bytes(name).into_iter().map(|bytes| [&[3], &bytes[1..]].concat())
}

fn store<K: Key, V>(records: &Records, table: Table<K, V>, key: &K, row: &[u8]) {
    let key = table.full_key(key);
    let mut batch = RecordBatch::default();
    batch.put(consensus_store::Table(key[0]), &key[1..], row);
    records.write_unsynced(batch).unwrap();
}

fn tag(number: u16, value: &impl Serialize) -> (u16, bool, bytes::Bytes) {
    (number, false, codec::encode_unversioned(value).unwrap().into())
}

/// A row of tags as those releases wrote it: a count of one byte, and then each field.
fn tag_row(tags: &[(u16, bool, bytes::Bytes)]) -> Vec<u8> {
    let fields = tags.iter().flat_map(|tag| codec::encode_unversioned(tag).unwrap());
    [1, tags.len() as u8].into_iter().chain(fields).collect()
}

fn assert_converts<K: Key, V>(table: Table<K, V>, key: impl Fn(TaskId) -> K, rows: impl IntoIterator<Item = Vec<u8>>) {
    let (_folder, records) = open();
    let mut keys = Vec::new();
    for (number, row) in (0..).zip(rows) {
        keys.push(key(TaskId([number; 16])));
        store(&records, table, keys.last().unwrap(), &row);
    }

    run(&records).unwrap();
    assert!(!keys.is_empty() && keys.iter().all(|key| table.get(&records, key).unwrap().is_some()));
}

#[test]
fn every_golden_row_converts() {
    assert_converts(TASKS, |id| id, recorded("TASKS").into_iter().chain(recorded_type("core/task")));
    assert_converts(CUSTODY, |id| id, recorded("CUSTODY"));
    assert_converts(TOMBSTONES, |id| id, recorded("TOMBSTONES"));
    assert_converts(EVENTS, |id| (id, 1), recorded("EVENTS").into_iter().chain(recorded_type("core/event")));
    assert_converts(
        DECISIONS,
        |id| (id, RUN.1),
        recorded("DECISIONS").into_iter().chain(recorded_type("core/decision")),
    );
    assert_converts(LEASES, |id| (id, RUN.1), recorded("LEASES").into_iter().chain(recorded_type("core/lease")));

    let deferred: Table<TaskId, (old::Deferred<String>, Snapshot)> = Table::bincode::<2>(tables::DEFERRED_TASKS);
    assert_converts(deferred, |id| id, recorded("DEFERRED"));

    // The recorded copies have generated tags, which no release wrote.
    let untagged = |bytes: Vec<u8>| {
        let mut copy = OLD_ESCROWED.decode(&bytes).unwrap();
        copy.tags = None;
        OLD_ESCROWED.encode(&copy)
    };
    assert_converts(ESCROWED, |id| id, recorded("ESCROWED").into_iter().map(untagged));
    assert_converts(STAGED, |id| (id, MemberId(2)), recorded("STAGED").into_iter().map(untagged));
}

#[test]
fn tags_become_fields_and_their_rows_are_deleted() {
    let (_folder, records) = open();
    store(&records, OLD_TASKS, &ID, &recorded("TASKS")[0]);
    store(&records, OLD_CUSTODY, &ID, &recorded("CUSTODY")[0]);
    store(&records, OLD_LEASES, &RUN, &recorded("LEASES")[0]);

    // The kind, the owner, no guest, the ten needs, the restrictions and the quote.
    let needs = (0_u32, 5_u64, 0_u64, false, false, Some("night"), None::<u8>, false, None::<u8>, None::<u8>);
    let restrictions = (vec!["CN"], Vec::<u8>::new(), None::<u8>);
    let quote = Quote { totals: [("CNY".to_owned(), 7)].into(), is_priced: true };
    let admission = (TaskKind::Build, ("vision", "ada"), None::<u8>, needs, restrictions, Some(&quote));
    let of_task = [tag(4, &2_u32), tag(254, &"night"), tag(740, &(RUN.1, 9_u64)), tag(760, &admission)];
    store(&records, TASK_TAGS, &ID, &tag_row(&of_task));

    let terms = ChargingTerms::new(Timestamp(3));
    let profile = (RunKind::Workspace, needs, None::<u8>);
    let of_lease = [tag(2, &Cause::Ban), tag(96, &terms), tag(476, &true), tag(761, &profile)];
    store(&records, LEASE_TAGS, &RUN, &tag_row(&of_lease));

    run(&records).unwrap();

    let admission = TASKS.get(&records, &ID).unwrap().unwrap().admission;
    assert_eq!(admission.owner, TaskOwner { project: "vision".to_owned(), user: "ada".to_owned() });
    assert_eq!((admission.kind, admission.quote), (TaskKind::Build, Some(quote)));
    assert_eq!((admission.needs.booking.as_deref(), admission.needs.stop_ms), (Some("night"), 5));
    assert_eq!(admission.restrictions.residency, ["CN"]);

    let facts = CUSTODY.get(&records, &ID).unwrap().unwrap().facts.clone();
    assert_eq!((facts.evictions, facts.raised_limit_ms(RUN.1)), (2, Some(9)));

    let facts = LEASES.get(&records, &RUN).unwrap().unwrap().facts;
    assert_eq!((facts.cause, facts.profile.kind), (Cause::Ban, RunKind::Workspace));
    assert_eq!(facts.charging, Some(terms.with_checkpoint_egress(true)));
    assert!(!TASK_TAGS.contains(&records, &ID).unwrap() && !LEASE_TAGS.contains(&records, &RUN).unwrap());
}

#[test]
fn a_task_without_an_admission_record_keeps_its_restrictions_and_has_no_ceiling() {
    let (_folder, records) = open();
    store(&records, OLD_TASKS, &ID, &recorded("TASKS")[0]);
    store(&records, TASK_TAGS, &ID, &tag_row(&[tag(660, &(vec!["CN"], vec!["secret"])), tag(661, &vec!["DE"])]));

    run(&records).unwrap();

    let admission = TASKS.get(&records, &ID).unwrap().unwrap().admission;
    assert_eq!(admission.restrictions.residency, ["CN"]);
    assert_eq!(admission.restrictions.classifications, ["secret"]);
    assert_eq!((admission.restrictions.custody_residency, admission.quote), (Some(vec!["DE".to_owned()]), None));
}

#[test]
fn an_unknown_or_undecodable_tag_fails_the_step() {
    for (tag, expected) in [(tag(9_000, &1_u8), "tag 9000"), (tag(780, &()), "tag 780")] {
        let (_folder, records) = open();
        store(&records, OLD_CUSTODY, &ID, &recorded("CUSTODY")[0]);
        store(&records, TASK_TAGS, &ID, &tag_row(&[tag]));

        let error = run(&records).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn packed_terms_are_unpacked() {
    let words = [1, 2, 3, 4, 5 | (901 << 16), 6 | (100 << 16), 7, 8 | (500 << 16), 9 | (10 << 16), 11 | (14 << 16)];
    let expected = Terms {
        price: 1,
        start: 2,
        data: 3,
        latency: 4,
        carbon: 5,
        keep: 6,
        fragmentation: 7,
        affinity: 8,
        waiting: 9,
        running: 10,
        failure: 11,
        external: External::Term(12),
        credit: Some(CreditTerm { score: 900, term: 100, weight: 500 }),
    };
    assert_eq!(old::unpack_terms(words), expected);
    assert_eq!(old::unpack_terms([0; 10]), Terms::default());
}
