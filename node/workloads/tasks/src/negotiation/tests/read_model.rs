//! Tests of the read model: participants, events, ended runs and retention.

use super::*;
use consensus_core::negotiation::{Attempt, TaskState};
use cpi::ids::{Epoch, Fence};
use std::sync::Arc;

#[test]
fn an_adopter_may_fetch_results_even_after_a_restart() {
    use consensus_core::negotiation::{LeasePhase, LeaseRecord, Record, Seats, Target};
    use cpi::ids::LeaseId;
    let dir = tempfile::tempdir().unwrap();
    let records = TaskRecords::new(Records::open(dir.path()).unwrap());
    let read_model = TaskReadModel::new(records.clone());
    let Submission { task, need, document, .. } = submission(1);
    let epoch = Epoch { counter: 1, member: MemberId(1) };
    let attempt = Attempt { task, fence: Fence { epoch, attempt: 1 } };
    let lease = |origin| LeaseRecord {
        attempt,
        lease: LeaseId([1; 16]),
        origin,
        target: Target { variant: 0, pool: "p".into(), class: "s".into() },
        server: 0,
        seats: Seats::default(),
        quantity: Quantity::default(),
        firmness: Firmness::Held,
        price_hour_micro: 0,
        currency: "CNY".into(),
        need: need.digest(),
        finish_on_partition: false,
        custodians: vec![MemberId(1), MemberId(3), MemberId(4)],
        epoch,
        document: document.clone(),
        phase: LeasePhase::Started,
        outcome: None,
        facts: Default::default(),
    };
    read_model.show(vec![Record::Lease(Arc::new(lease(MemberId(1))))]);
    assert!(!read_model.decides(MemberId(4), attempt));
    // The custodians changed since the run began, and a new one adopts the task.
    read_model.show(vec![Record::Lease(Arc::new(lease(MemberId(4))))]);
    assert!(read_model.decides(MemberId(4), attempt));
    let restarted = TaskReadModel::new(records);
    restarted.restore_leases(&[lease(MemberId(4))]);
    assert!(restarted.decides(MemberId(4), attempt));
    read_model.show(vec![Record::LeaseSettled(attempt)]);
    assert!(!read_model.decides(MemberId(4), attempt));
}

#[tokio::test]
async fn resuming_from_another_nodes_index_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let read_model = TaskReadModel::new(TaskRecords::new(Records::open(&dir.path().join("records")).unwrap()));
    let last = read_model.last_index();
    assert!(read_model.events_from(last, 10).is_some_and(|events| events.is_empty()));
    assert!(read_model.events_from(last + 1, 10).is_none());
    assert!(read_model.events_from(u64::MAX, 10).is_none());
}

/// A partitioned origin recorded further events while another custodian adopted the task and wrote the history that
/// counts.
#[test]
fn events_recorded_by_a_partitioned_origin_are_discarded() {
    use consensus_base::time::Timestamp;
    use consensus_core::custody::CustodyRecord;
    use consensus_core::negotiation::{Actor, EventKind, Record, TaskEvent, TaskRecord};
    use consensus_store::RecordBatch;
    let dir = tempfile::tempdir().unwrap();
    let read_model = TaskReadModel::new(TaskRecords::new(Records::open(dir.path()).unwrap()));
    let Submission { task, document, need, principal, .. } = submission(1);
    let event = |seq, kind, state| {
        let (actor, detail) = (Actor::Origin(MemberId(1)), String::new());
        let at = Timestamp(u64::from(seq));
        let (reason, fence, member, target) = (None, None, None, None);
        Record::Event(Box::new(TaskEvent {
            task,
            seq,
            at,
            actor,
            kind,
            state,
            reason,
            fence,
            member,
            target,
            detail,
            facts: Default::default(),
        }))
    };
    let custody = |revision, events, state| {
        let record = CustodyRecord::submitted(task, vec![MemberId(1), MemberId(2), MemberId(3)], MemberId(1));
        Record::Custody(Arc::new(CustodyRecord { revision, events, state, ..record }))
    };
    let write = |records: Vec<Record>| {
        let mut batch = RecordBatch::default();
        records.iter().for_each(|record| TaskRecords::put(&mut batch, record));
        read_model.summarise(&mut batch, &records);
        read_model.records().records().write_blocking(batch).unwrap();
        read_model.show(records);
    };
    let record = TaskRecord {
        task,
        principal,
        idempotency_key: None,
        document,
        need,
        submitted: Timestamp(1),
        admission: Default::default(),
        proof: None,
    };
    write(vec![
        Record::Task(Arc::new(record)),
        event(1, EventKind::Submitted, TaskState::Pending),
        event(2, EventKind::Bound, TaskState::Staging),
        event(3, EventKind::Started, TaskState::Running),
        event(4, EventKind::RunEnded, TaskState::Finishing),
        custody(1, 4, TaskState::Finishing),
    ]);
    let seen = || {
        let kinds = read_model.events(task, 0, 10).unwrap().into_iter().map(|event| event.kind);
        (read_model.task(task).unwrap().unwrap().summary.state, kinds.collect::<Vec<_>>())
    };
    let noted = vec![EventKind::Submitted, EventKind::Bound, EventKind::Started, EventKind::RunEnded];
    assert_eq!(seen(), (TaskState::Finishing, noted));
    write(vec![event(3, EventKind::Resumed, TaskState::Staging), custody(2, 3, TaskState::Staging)]);
    let counted = vec![EventKind::Submitted, EventKind::Bound, EventKind::Resumed];
    assert_eq!(seen(), (TaskState::Staging, counted));
    assert_eq!(read_model.records().summary(task).unwrap().map(|summary| summary.events), Some(3));

    // A close that was never replicated is discarded too, even if the task was evicted from memory since.
    let first = CustodyRecord::submitted(task, vec![MemberId(1), MemberId(2), MemberId(3)], MemberId(1));
    write(vec![
        event(4, EventKind::Ended, TaskState::Failed),
        Record::Custody(Arc::new(CustodyRecord { closed: true, state: TaskState::Failed, ..first.clone() })),
    ]);
    let written = Epoch { counter: 2, member: MemberId(2) };
    let adopted = [Record::Custody(Arc::new(CustodyRecord { written, state: TaskState::Running, ..first }))];
    let mut batch = RecordBatch::default();
    TaskRecords::put(&mut batch, &adopted[0]);
    let read_model = TaskReadModel::new(read_model.records().clone());
    read_model.restore_index().unwrap();
    read_model.summarise(&mut batch, &adopted);
    read_model.records().records().write_blocking(batch).unwrap();
    let summary = read_model.records().summary(task).unwrap().unwrap();
    assert_eq!((summary.state, summary.submitted, summary.ended), (TaskState::Running, Timestamp(1), None));
    read_model.show(adopted.into());
    assert_eq!((read_model.count(|state| state == TaskState::Running), read_model.count(|_| true)), (1, 1));
    assert_eq!(read_model.records().restore().unwrap().tasks.len(), 1, "a restart restores it");
}

#[test]
fn ended_runs_survive_a_restart_and_are_removed_with_the_task() {
    use consensus_base::time::Timestamp;
    use consensus_core::custody::{Binding, CustodyRecord, EndMark};
    use consensus_core::negotiation::{EndedRun, Record, Target, TaskRecord};
    use consensus_store::RecordBatch;
    use cpi::ids::{ContentDigest, Epoch, Fence, LeaseId};
    let dir = tempfile::tempdir().unwrap();
    let records = Records::open(dir.path()).unwrap();
    let read_model = TaskReadModel::new(TaskRecords::new(records.clone()));
    let Submission { task, document, need, principal, .. } = submission(1);
    let (at, provider) = (Timestamp(1), MemberId(2));
    let fence = |attempt| Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt };
    let failed = |run| {
        let (reason, logs) = (Some(ReasonCode::ExitNonzero.into()), Some(Vec::new()));
        let fence = fence(run);
        Record::EndedRun(Box::new(EndedRun {
            task,
            fence,
            run,
            provider,
            exit_code: Some(75),
            signal: None,
            reason,
            logs,
            at,
        }))
    };
    let binding = Binding {
        fence: fence(3),
        provider,
        lease: LeaseId([1; 16]),
        target: Target { variant: 0, pool: "p".into(), class: "s".into() },
        price_hour_micro: 0,
        currency: "CNY".into(),
        at,
    };
    let outcome = Some(RunOutcome { exit_code: Some(0), ..RunOutcome::default() });
    let end = EndMark { fence: Some(fence(3)), digest: ContentDigest([1; 32]), reason: None, outcome, at };
    let custody = CustodyRecord {
        runs: 3,
        binding: Some(Arc::new(binding)),
        end: Some(Arc::new(end)),
        state: TaskState::Succeeded,
        closed: true,
        ..CustodyRecord::submitted(task, vec![MemberId(1)], MemberId(1))
    };
    let record = TaskRecord {
        task,
        principal,
        idempotency_key: None,
        document,
        need,
        submitted: at,
        admission: Default::default(),
        proof: None,
    };
    let written = vec![
        Record::Task(Arc::new(record)),
        failed(1),
        failed(2),
        // Given up during a partition; the run continued under another custodian and its result counts.
        failed(3),
        Record::Custody(Arc::new(custody)),
    ];
    let mut batch = RecordBatch::default();
    written.iter().for_each(|record| TaskRecords::put(&mut batch, record));
    read_model.summarise(&mut batch, &written);
    records.write_blocking(batch).unwrap();
    read_model.show(written);
    let restarted = TaskReadModel::new(TaskRecords::new(records));
    for read_model in [&read_model, &restarted] {
        let runs = read_model.task(task).unwrap().unwrap().ended_runs();
        let ends: Vec<_> = runs.iter().map(|run| (run.run, run.exit_code)).collect();
        assert_eq!(ends, [(1, Some(75)), (2, Some(75)), (3, Some(0))]);
        assert_eq!(read_model.task(task).unwrap().unwrap().summary.ended, Some(at), "though no line says so");
    }
    let ended = read_model.task(task).unwrap().unwrap();
    read_model.forget(&[ended], Timestamp(2)).unwrap();
    assert!(read_model.records().ended_runs(task).unwrap().is_empty());
}

#[tokio::test]
async fn retention_unpins_files_first_and_removes_the_task_later() {
    use crate::records::idempotency_row;
    use crate::service::retention::{Swept, TaskRetention, sweep};
    use node_artifacts::{ArtifactStore, PinOwner};
    let dir = tempfile::tempdir().unwrap();
    let (_hub, one, two) = pair(dir.path(), true).await;
    let (id, other) = (submission(1).task, submission(2).task);
    for n in [1, 2] {
        one.handle.submit(submission(n)).await.unwrap();
    }
    let ended_at = until(&one, id, |task| task.summary.ended.is_some()).await.summary.ended.unwrap().0;
    until(&one, other, |task| task.summary.ended.is_some()).await;
    let read_model = Arc::clone(one.handle.read_model());
    let store = ArtifactStore::open(dir.path().join("artifacts"), &dir.path().join("artifacts.key"), 0).unwrap();
    let content = store.put_bytes(Bytes::from_static(b"an input")).await.unwrap().digest;
    store.pin(PinOwner::Task(id), [content], []).unwrap();

    let retention = TaskRetention {
        results_ms: 1_000_000,
        keeps_unfetched: true,
        tasks_ms: 2_000_000,
        tasks_max: 10,
        keys_ms: 1_000_000,
    };
    let at = |ms: u64| sweep(&read_model, &store, retention, ended_at + ms).unwrap();
    assert_eq!(at(999_000), Swept::default());
    crate::records::copies::KEPT_UNTIL
        .store(read_model.records().records(), &id, &(ended_at + 1_400_000))
        .await
        .unwrap();
    assert_eq!(at(1_399_000), Swept::default(), "its owner keeps the results");
    assert_eq!(at(1_500_000), Swept { unpinned: 1, removed: 0 });
    assert!(!store.names(id, &content), "its files have expired");
    assert_eq!(read_model.count(|state| state.is_ended()), 2);
    // Over `tasks_max`: the oldest task is removed early.
    let few = TaskRetention { tasks_max: 1, ..retention };
    assert_eq!(sweep(&read_model, &store, few, ended_at).unwrap(), Swept { unpinned: 0, removed: 1 });
    assert!(read_model.task(id).unwrap().is_none());
    assert!(read_model.task(other).unwrap().is_some());
    // Its idempotency key stays, so a retry does not create a new task.
    let key = |n: u64| read_model.records().repeated(&idempotency_row("tester", &format!("key-{n}"))).unwrap();
    assert_eq!(key(1).map(|repeated| repeated.task), Some(id));
    assert_eq!(at(900_000), Swept::default());
    assert!(key(1).is_some());
    assert_eq!(at(1_000_000), Swept::default());
    assert!(key(1).is_none(), "the key has expired");
    assert!(key(2).is_some(), "the other key is deleted with its task");
    assert_eq!(at(3_000_000), Swept { unpinned: 0, removed: 1 });
    assert_eq!(read_model.count(|_| true), 0);
    assert!(read_model.events(other, 0, 10).unwrap().is_empty());
    assert!(key(2).is_none());
    one.stop().await;
    two.stop().await;
}

#[test]
fn copies_of_other_origins_have_a_limit_of_their_own() {
    use crate::service::retention::{TaskRetention, sweep};
    use consensus_base::time::Timestamp;
    use consensus_core::custody::CustodyRecord;
    use consensus_core::negotiation::{Record, TaskRecord};
    let dir = tempfile::tempdir().unwrap();
    let read_model = TaskReadModel::new(TaskRecords::new(Records::open(&dir.path().join("records")).unwrap()));
    // The two oldest tasks are this origin's.
    for n in 1..=7 {
        let Submission { task, need, document, principal, .. } = submission(n);
        let record = TaskRecord {
            task,
            principal,
            idempotency_key: None,
            document,
            need,
            submitted: Timestamp(0),
            admission: Default::default(),
            proof: None,
        };
        let custody = CustodyRecord::submitted(task, vec![MemberId(1), MemberId(2)], MemberId(1));
        let custody = CustodyRecord { closed: true, state: TaskState::Succeeded, ..custody };
        let first = if n <= 2 { Record::Task } else { Record::Kept };
        read_model.show(vec![first(Arc::new(record)), Record::Custody(Arc::new(custody))]);
    }
    let store = node_artifacts::ArtifactStore::open(dir.path().join("a"), &dir.path().join("a.key"), 0).unwrap();
    let retention =
        TaskRetention { results_ms: u64::MAX, keeps_unfetched: true, tasks_ms: u64::MAX, tasks_max: 2, keys_ms: 0 };
    assert_eq!(sweep(&read_model, &store, retention, 1).unwrap().removed, 3);
    let left: Vec<u64> = (1..=7).filter(|n| read_model.task(submission(*n).task).unwrap().is_some()).collect();
    assert_eq!(left, [1, 2, 6, 7]);
}

#[test]
fn an_element_with_outputs_is_kept_until_the_results_of_its_array_expire() {
    use crate::deferred::{DeferredTask, Row};
    use crate::service::retention::{TaskRetention, sweep};
    use consensus_base::time::Timestamp;
    use consensus_core::custody::{CustodyRecord, EndMark};
    use consensus_core::negotiation::{FileRef, Record, RunOutcome, TaskRecord};
    let dir = tempfile::tempdir().unwrap();
    let read_model = TaskReadModel::new(TaskRecords::new(Records::open(&dir.path().join("records")).unwrap()));
    let (Submission { need, document, principal, .. }, at) = (submission(1), Timestamp(0));
    let row = Row {
        id: cpi::ids::TaskId([0; 16]),
        origin: MemberId(1),
        principal: principal.clone(),
        name: String::new(),
        document: document.clone(),
        prepared: None,
        after: Vec::new(),
        submitted: at,
        started: None,
        ended: Some(Timestamp(10_000)),
        failure: None,
        cancelled_by: None,
        events: Vec::new(),
    };
    let mut job = cpi::task::job::JobOptions::default();
    job.array = cpi::task::job::TaskArray::parse("0-1").ok();
    let array = DeferredTask::new(row, job);
    let (task, digest) = (array.element_id(0), cpi::ids::ContentDigest([1; 32]));
    read_model.deferred().insert(read_model.records(), array, Default::default());
    let outputs = vec![FileRef { path: "out".to_owned(), digest, size_bytes: 1 }];
    let end = EndMark {
        fence: None,
        digest,
        reason: None,
        outcome: Some(RunOutcome { outputs, ..RunOutcome::default() }),
        at,
    };
    let custody = CustodyRecord::submitted(task, vec![MemberId(1)], MemberId(1));
    let custody = CustodyRecord { closed: true, state: TaskState::Succeeded, end: Some(end.into()), ..custody };
    let record = TaskRecord {
        task,
        principal,
        idempotency_key: None,
        document,
        need,
        submitted: at,
        admission: Default::default(),
        proof: None,
    };
    read_model.show(vec![Record::Task(Arc::new(record)), Record::Custody(Arc::new(custody))]);
    let store = node_artifacts::ArtifactStore::open(dir.path().join("a"), &dir.path().join("a.key"), 0).unwrap();
    store.pin(node_artifacts::PinOwner::Task(task), [digest], []).unwrap();
    let retention =
        TaskRetention { results_ms: 1_000, keeps_unfetched: false, tasks_ms: 2_000, tasks_max: 10, keys_ms: 0 };
    let by_default = TaskRetention { keeps_unfetched: true, tasks_max: 0, ..retention };
    assert_eq!(sweep(&read_model, &store, by_default, 11_000).unwrap().removed, 0, "nobody has fetched the output");

    let removed = [10_999, 11_000].map(|now| sweep(&read_model, &store, retention, now).unwrap().removed);
    assert_eq!(removed, [0, 1]);
}

#[tokio::test]
async fn a_datasets_version_keeps_the_code_of_its_task_and_its_ancestors_but_not_their_outputs() {
    use crate::records::lineage::Lineage;
    use crate::service::retention::{TaskRetention, sweep};
    use consensus_base::time::Timestamp;
    use consensus_core::custody::{CustodyRecord, EndMark};
    use consensus_core::negotiation::{Record, TaskRecord};
    use node_artifacts::{ArtifactStore, PinOwner};

    let dir = tempfile::tempdir().unwrap();
    let read_model = TaskReadModel::new(TaskRecords::new(Records::open(&dir.path().join("records")).unwrap()));
    let store = ArtifactStore::open(dir.path().join("a"), &dir.path().join("a.key"), 0).unwrap();
    let [code, taken, log] = [1, 2, 3].map(|byte| cpi::ids::ContentDigest([byte; 32]));
    let inputs = serde_json::json!([{ "path": "train.sh", "digest": code }, { "path": "in/rows", "digest": taken }]);
    let document = Bytes::from(serde_json::json!({ "name": "t", "command": ["x"], "inputs": inputs }).to_string());

    let [ancestor, writer, other] = [1, 2, 3].map(|n| {
        let Submission { task, principal, need, .. } = submission(n);
        let at = Timestamp(1);
        let end = EndMark { fence: None, digest: log, reason: None, outcome: None, at };
        let custody = CustodyRecord::submitted(task, vec![MemberId(1)], MemberId(1));
        let custody = CustodyRecord { closed: true, state: TaskState::Succeeded, end: Some(end.into()), ..custody };
        let record = TaskRecord {
            task,
            principal,
            idempotency_key: None,
            document: document.clone(),
            need,
            submitted: at,
            admission: Default::default(),
            proof: None,
        };

        read_model.show(vec![Record::Task(Arc::new(record)), Record::Custody(Arc::new(custody))]);
        store.pin(PinOwner::Task(task), [code, taken, log], []).unwrap();
        task
    });

    let task_inputs = [("in".to_owned(), format!("task:{ancestor}/"))].into();
    let lineage = Lineage { dependencies: vec![ancestor], task_inputs, writers: Vec::new() };
    read_model.records().note_lineage(writer, &lineage);
    read_model.records().set_version("model", Some(writer));

    let retention = TaskRetention { results_ms: 1, keeps_unfetched: true, tasks_ms: 2, tasks_max: 10, keys_ms: 0 };
    let removed = || sweep(&read_model, &store, retention, u64::MAX / 2).unwrap().removed;
    assert_eq!([removed(), removed()], [1, 0]);
    assert_eq!(Vec::from_iter(store.artifacts_of(writer)), [code]);
    assert!(store.artifacts_of(ancestor).contains(&code) && !store.artifacts_of(ancestor).contains(&log));
    assert!(store.artifacts_of(other).is_empty());

    read_model.records().set_version("model", None);
    assert_eq!(removed(), 2);
    assert!(store.artifacts_of(writer).is_empty());
}

#[test]
fn a_search_finds_the_same_after_a_restart_and_after_labels_were_lost() {
    use crate::negotiation::labels::Labels;
    use consensus_base::time::Timestamp;
    use consensus_core::custody::CustodyRecord;
    use consensus_core::negotiation::{Record, TaskRecord};
    use consensus_store::RecordBatch;
    use cpi::ids::TaskId;
    use node_storage::tables::TASK_LABELS;
    let dir = tempfile::tempdir().unwrap();
    let records = TaskRecords::new(Records::open(dir.path()).unwrap());
    let read_model = TaskReadModel::new(records.clone());
    let write = |record: Record| {
        let (mut batch, rows) = (RecordBatch::default(), vec![record]);
        TaskRecords::put(&mut batch, &rows[0]);
        read_model.summarise(&mut batch, &rows);
        records.records().write_blocking(batch).unwrap();
        read_model.show(rows);
    };
    for number in [2, 4, 6, 8] {
        let Submission { document, need, .. } = submission(1);
        let (task, principal) = (TaskId([number; 16]), format!("user{number}"));
        let record = TaskRecord {
            task,
            principal,
            idempotency_key: None,
            document,
            need,
            submitted: Timestamp(1),
            admission: Default::default(),
            proof: None,
        };
        write(Record::Task(Arc::new(record)));
        let state = if number == 6 { TaskState::Running } else { TaskState::Failed };
        let custody = CustodyRecord::submitted(task, vec![MemberId(1)], MemberId(1));
        write(Record::Custody(Arc::new(CustodyRecord { closed: state.is_ended(), state, ..custody })));
    }
    let found = |read_model: &TaskReadModel, wanted: fn(TaskState) -> bool| {
        let mut found: Vec<(u8, Labels)> = Vec::new();
        read_model.search(wanted, |id, _, labels| found.push((id.0[0], labels.clone())));
        found
    };
    let restarted = || {
        let restarted = TaskReadModel::new(records.clone());
        restarted.restore_index().unwrap();
        found(&restarted, |_| true)
    };
    let stored = || -> Vec<u8> {
        records.records().scan(TASK_LABELS, &[], None, 10).unwrap().into_iter().map(|(key, _)| key[0]).collect()
    };
    let (all, ended) = (found(&read_model, |_| true), found(&read_model, TaskState::is_ended));
    assert_eq!(ended.iter().map(|(_, labels)| &*labels.principal).collect::<Vec<_>>(), ["user8", "user4", "user2"]);
    assert_eq!((all.len(), stored()), (4, vec![2, 4, 8]));
    assert_eq!(restarted(), all);

    // One row is missing, and two belong to no task of this origin.
    let mut batch = RecordBatch::default();
    TaskRecords::set_labels(&mut batch, TaskId([4; 16]), None);
    for number in [3, 9] {
        TaskRecords::set_labels(&mut batch, TaskId([number; 16]), Some(&all[0].1));
    }
    records.records().write_blocking(batch).unwrap();
    assert_eq!(restarted(), all);
    assert_eq!(stored(), [2, 3, 4, 8, 9]);
}

/// A range would be one change, however many rows it covers.
#[test]
fn an_ended_task_is_removed_row_by_row() {
    use consensus_base::time::Timestamp;
    use consensus_core::custody::CustodyRecord;
    use consensus_core::negotiation::{Actor, EventKind, Record, TaskEvent, TaskRecord};
    use consensus_store::RecordBatch;
    let dir = tempfile::tempdir().unwrap();
    let tasks = TaskRecords::new(Records::open(dir.path()).unwrap());
    let (Submission { task, document, need, principal, .. }, at) = (submission(1), Timestamp(1));
    let record = TaskRecord {
        task,
        principal,
        idempotency_key: None,
        document,
        need,
        submitted: at,
        admission: Default::default(),
        proof: None,
    };
    let custody = CustodyRecord::submitted(task, vec![MemberId(1)], MemberId(1));
    let removal = || {
        let mut batch = RecordBatch::default();
        tasks.remove(&mut batch, (&record, &custody), at).unwrap();
        batch
    };
    let (without_events, other, mut batch) = (removal().len(), submission(2).task, RecordBatch::default());
    for (task, seq) in [(task, 1), (task, 2), (task, 3), (other, 1)] {
        let (actor, kind, state) = (Actor::Origin(MemberId(1)), EventKind::Submitted, TaskState::Pending);
        let (reason, fence, member, target, detail) = (None, None, None, None, String::new());
        let event = TaskEvent {
            task,
            seq,
            at,
            actor,
            kind,
            state,
            reason,
            fence,
            member,
            target,
            detail,
            facts: Default::default(),
        };
        TaskRecords::put(&mut batch, &Record::Event(Box::new(event)));
    }
    tasks.records().write_blocking(batch).unwrap();
    assert_eq!(removal().len(), without_events + 3);
    tasks.records().write_blocking(removal()).unwrap();
    assert_eq!([task, other].map(|task| tasks.events(task, 0, 10).unwrap().len()), [0, 1]);
}
