//! Tests of the copies of a task's files, and of their repair.

use super::*;
use crate::negotiation::copies::{COPIED_BYTES_MAX, Copies, results_to_copy};
use consensus_base::time::Timestamp;
use consensus_core::custody::{CustodyRecord, EndMark};
use consensus_core::negotiation::{FileRef, Record, TaskRecord};
use consensus_store::RecordBatch;
use cpi::ids::ContentDigest;
use cpi::reason::Reason;
use node_api::time::now_ms;
use node_artifacts::Transfer;
use std::collections::BTreeSet;
use std::time::Duration;

const ORIGIN: MemberId = MemberId(1);
const CUSTODIAN: MemberId = MemberId(2);
const THIRD: MemberId = MemberId(3);
const HOUR: Duration = Duration::from_secs(3600);
const RESULTS_MS: u64 = 86_400_000;
/// No custodian has this file.
const LOST: u8 = 9;

#[derive(Default)]
struct Peers {
    online: Mutex<BTreeSet<MemberId>>,
    stored: Mutex<BTreeSet<u8>>,
    calls: Mutex<usize>,
    confirmed: Mutex<Vec<MemberId>>,
}

#[async_trait::async_trait]
impl ResultFetcher for Peers {
    fn has(&self, content: &ContentDigest) -> bool {
        self.stored.lock().unwrap().contains(&content.0[0])
    }

    async fn fetch_results(&self, _: TaskId, from: MemberId, files: Vec<FileRef>) -> Result<Transfer, Reason> {
        *self.calls.lock().unwrap() += 1;
        if !self.online.lock().unwrap().contains(&from) {
            return Err(ReasonCode::PeerUnreachable.into());
        }
        if files.iter().any(|file| file.digest.0[0] == LOST) {
            return Err(ReasonCode::RunLost.into());
        }
        self.stored.lock().unwrap().extend(files.iter().map(|file| file.digest.0[0]));
        Ok(Transfer::default())
    }

    async fn confirm_copy(&self, _: TaskId, to: MemberId) -> bool {
        self.confirmed.lock().unwrap().push(to);
        true
    }
}

fn open(number: u8) -> CustodyRecord {
    CustodyRecord::submitted(TaskId([number; 16]), vec![ORIGIN, CUSTODIAN, THIRD], ORIGIN)
}

/// A task that the origin closed. Its one output is named by the task's number.
fn closed(number: u8, size_bytes: u64, age_ms: u64) -> Record {
    let digest = ContentDigest([number; 32]);
    let outputs = vec![FileRef { path: "out".to_owned(), digest, size_bytes }];
    let outcome = Some(RunOutcome { outputs, ..RunOutcome::default() });
    let end = EndMark { fence: None, digest, reason: None, outcome, at: Timestamp(now_ms() - age_ms) };
    Record::Custody(Arc::new(CustodyRecord { end: Some(Arc::new(end)), closed: true, ..open(number) }))
}

struct Node {
    tasks: Arc<TaskReadModel>,
    peers: Arc<Peers>,
    _folder: tempfile::TempDir,
}

impl Node {
    fn start(me: MemberId, records: &[Record], online: &[MemberId]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let tasks = Arc::new(TaskReadModel::new(TaskRecords::new(Records::open(folder.path()).unwrap())));
        let node = Self { tasks, peers: Arc::default(), _folder: folder };
        node.write(records);
        node.peers.online.lock().unwrap().extend(online);
        let repair = CopyRepair::new(me, node.tasks.clone(), node.peers.clone(), RESULTS_MS);
        tokio::spawn(repair.run(CancellationToken::new()));
        node
    }

    fn write(&self, records: &[Record]) {
        let mut batch = RecordBatch::default();
        records.iter().for_each(|record| TaskRecords::put(&mut batch, record));
        self.tasks.records().records().write_blocking(batch).unwrap();
    }

    async fn stored_an_hour_later(&self) -> Vec<u8> {
        tokio::time::sleep(HOUR).await;
        self.peers.stored.lock().unwrap().iter().copied().collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_fetches_the_missing_results_that_are_due_and_then_rests() {
    let tasks = [closed(1, 1, 0), closed(2, COPIED_BYTES_MAX + 1, 0), closed(3, 1, RESULTS_MS), closed(LOST, 1, 0)];
    for (me, expected) in [(ORIGIN, vec![1, 2, 3]), (CUSTODIAN, vec![1, 3]), (MemberId(4), vec![])] {
        let node = Node::start(me, &tasks, &[ORIGIN, CUSTODIAN, THIRD]);
        assert_eq!(node.stored_an_hour_later().await, expected, "{me}");
        let calls = *node.peers.calls.lock().unwrap();
        node.stored_an_hour_later().await;
        assert_eq!(*node.peers.calls.lock().unwrap(), calls);
    }
}

#[test]
fn a_large_output_does_not_keep_logs_and_small_outputs_from_the_custodians() {
    let file = |size_bytes| FileRef { path: "file".to_owned(), digest: ContentDigest([0; 32]), size_bytes };
    let Record::Custody(task) = closed(1, 1, 0) else { unreachable!() };
    let outputs = [u64::MAX, COPIED_BYTES_MAX - 10, 3, 2].map(file).to_vec();
    let outcome = Some(RunOutcome { logs: vec![file(10)], outputs, ..RunOutcome::default() });
    let end = task.end.as_deref().map(|end| Arc::new(EndMark { outcome, ..end.clone() }));
    let task = CustodyRecord { end, ..(*task).clone() };
    let sizes = |me| results_to_copy(&task, me).iter().map(|file| file.size_bytes).collect::<Vec<_>>();
    assert_eq!(sizes(CUSTODIAN), [10, 2, 3]);
    assert_eq!(sizes(ORIGIN).len(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_copy_outlasts_a_long_outage_and_takes_another_source() {
    let (node, records) = (Node::start(CUSTODIAN, &[], &[]), [closed(1, 1, 0)]);
    node.stored_an_hour_later().await;
    node.write(&records);
    Copies::new(CUSTODIAN, node.peers.clone()).reporting_to(node.tasks.repairs().clone()).start_needed(&records);
    assert!(node.stored_an_hour_later().await.is_empty());
    node.peers.online.lock().unwrap().insert(THIRD);
    assert_eq!(node.stored_an_hour_later().await, [1]);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_custodian_fetches_and_confirms_the_inputs_of_an_open_task() {
    for (input, stored, confirmed) in [(1, vec![1], vec![ORIGIN]), (LOST, vec![], vec![])] {
        let (Submission { principal, need, .. }, custody) = (submission(1), open(1));
        let inputs = [serde_json::json!({ "path": "in", "digest": ContentDigest([input; 32]), "size_bytes": 1 })];
        let document = serde_json::json!({ "name": "a", "command": ["true"], "inputs": inputs }).to_string().into();
        let (task, submitted) = (custody.task, Timestamp(1));
        let record = TaskRecord {
            task,
            principal,
            idempotency_key: None,
            document,
            need,
            submitted,
            admission: Default::default(),
            proof: None,
        };
        let node =
            Node::start(CUSTODIAN, &[Record::Kept(record.into()), Record::Custody(custody.into())], &[ORIGIN, THIRD]);
        assert_eq!(node.stored_an_hour_later().await, stored);
        assert_eq!(*node.peers.confirmed.lock().unwrap(), confirmed);
    }
}
