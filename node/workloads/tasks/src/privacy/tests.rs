//! Tests of the conversion between a task's plain and encrypted records.

use super::keys::KeyRing;
use super::records::{ProviderPart, decrypt_json};
use crate::negotiation::TaskReadModel;
use crate::records::TaskRecords;
use consensus_base::time::Timestamp;
use consensus_core::admission::{Admission, RunProfile, TaskKind, TaskOwner};
use consensus_core::custody::{self, CancelMark, CustodyRecord, EndMark, Write};
use consensus_core::negotiation::{
    Actor, Canceller, EventKind, FileRef, Need, Record, RunOutcome, TaskEvent, TaskRecord, TaskState, read_document,
};
use consensus_core::privacy::Privacy;
use consensus_store::{RecordBatch, Records};
use cpi::dictionary::Dictionary;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::RegionPlace;
use ed25519_dalek::SigningKey;
use node_artifacts::SealKey;
use node_membership::known::{KnownMember, KnownMembers};
use serde_json::json;
use std::sync::Arc;

const TASK: TaskId = TaskId([5; 16]);
const MEMBERS: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];

fn signing_key(member: MemberId) -> SigningKey {
    SigningKey::from_bytes(&[member.0 as u8; 32])
}

fn node(me: MemberId) -> (tempfile::TempDir, TaskReadModel) {
    let known = |member| {
        let place = RegionPlace { region: "r".parse().unwrap(), city: String::new(), country: String::new() };
        (
            member,
            KnownMember { place, active: true, signing_keys: vec![signing_key(member).verifying_key().to_bytes()] },
        )
    };
    let members = KnownMembers::default();
    members.set(MEMBERS.map(known).into());

    let folder = tempfile::tempdir().unwrap();
    let records = Records::open(folder.path()).unwrap();
    let read_model = TaskReadModel::new(TaskRecords::new(records.clone()));
    read_model.set_keys(KeyRing::open(me, records, Arc::new(signing_key(me)), members).unwrap());
    (folder, read_model)
}

fn content() -> ContentDigest {
    ContentDigest::of(b"content")
}

/// A write in which every text that a user controls is `MARK`.
fn marked_write() -> custody::Message {
    let inputs = [json!({ "path": "MARK", "digest": content(), "size_bytes": 7 })];
    let document = json!({ "name": "MARK", "command": ["MARK"], "inputs": inputs, "outputs": [{ "path": "MARK" }] });
    let document = document.to_string();

    let admission = Admission {
        kind: TaskKind::Workspace { name: "MARK".to_owned() },
        owner: TaskOwner { project: "MARK".to_owned(), user: "MARK".to_owned() },
        privacy: Privacy::Private,
        ..Admission::default()
    };
    let task = TaskRecord {
        task: TASK,
        principal: "MARK/MARK".to_owned(),
        idempotency_key: Some("MARK".to_owned()),
        need: Need::of(&read_document(document.as_bytes()).unwrap(), &Dictionary::first()),
        document: document.into(),
        submitted: Timestamp(1),
        admission,
        proof: None,
    };

    let reason = Some(Reason::new(ReasonCode::OutputMissing, "MARK"));
    let file = |path: &str| FileRef { path: path.to_owned(), digest: content(), size_bytes: 7 };
    let logs = vec![file("stdout"), file(&adapter_files::outputs::executable_marker(&[true]).unwrap())];
    let outcome = RunOutcome { reason: reason.clone(), outputs: vec![file("MARK")], logs, ..RunOutcome::default() };

    let mut record = CustodyRecord::submitted(TASK, MEMBERS.into(), MEMBERS[0]);
    let by = Canceller { principal: "MARK".to_owned(), member: None, is_budget: false };
    record.cancel = Some(CancelMark { by, at: Timestamp(2) });
    record.facts_mut().image_pins.insert("MARK".to_owned(), "MARK".to_owned());
    let digest = outcome.digest();
    record.end =
        Some(EndMark { fence: None, digest, reason: reason.clone(), outcome: Some(outcome), at: Timestamp(3) }.into());

    let event = TaskEvent {
        task: TASK,
        seq: 1,
        at: Timestamp(1),
        actor: Actor::Principal("MARK".to_owned()),
        kind: EventKind::Ended,
        state: TaskState::Failed,
        reason,
        fence: None,
        member: None,
        target: None,
        detail: "MARK".to_owned(),
        facts: Default::default(),
    };
    custody::Message::Write(Box::new(Write { boot: 1, record, task: Some(task), events: vec![event] }))
}

fn sent_by(origin: &TaskReadModel) -> (custody::Message, TaskRecord) {
    let mut message = marked_write();
    origin.encrypt_custody(&mut message);

    let custody::Message::Write(write) = &message else { unreachable!() };
    let outline = write.task.clone().unwrap();
    (message, outline)
}

#[test]
fn a_custodian_gets_no_text_or_digest_and_a_restored_origin_gets_all_back() {
    let (_folder, origin) = node(MEMBERS[0]);
    let (mut message, outline) = sent_by(&origin);

    let sent = serde_json::to_string(&message).unwrap();
    assert!(!sent.contains("MARK") && !sent.contains(&content().hex()), "{sent}");
    assert!(message.is_bounded(MEMBERS[0]) && RunProfile::from(&outline.admission).is_outline);

    let (_new_folder, restored) = node(MEMBERS[0]);
    restored.decrypt_custody(&mut message);
    assert_eq!(message, marked_write());
}

#[test]
fn the_shares_of_two_custodians_open_the_document_and_one_does_not() {
    let (_folder, origin) = node(MEMBERS[0]);
    let (_, outline) = sent_by(&origin);
    let Privacy::Outline(encrypted) = &outline.admission.privacy else { panic!("it is no outline") };

    let pieces_of = |member: MemberId| {
        let (_folder, custodian) = node(member);
        let keys = custodian.keys().unwrap();
        let mut batch = RecordBatch::default();
        keys.keep_shares(&mut batch, &[Record::Kept(outline.clone().into())]);
        keys.records.write_blocking(batch).unwrap();
        keys.share(TASK).unwrap().pieces
    };
    let opens = |pieces: Vec<SealKey>| {
        decrypt_json::<ProviderPart>(&SealKey::combine(&pieces), &encrypted.for_provider).is_some()
    };

    let mut pieces = pieces_of(MEMBERS[1]);
    assert_eq!(pieces.len(), 2);
    assert!(!opens(pieces.values().cloned().collect()));
    assert!(pieces_of(MemberId(4)).is_empty(), "no other member opens a share");

    pieces.extend(pieces_of(MEMBERS[2]));
    assert!(opens(pieces.into_values().collect()));
}

#[test]
fn a_peer_cannot_pass_a_record_off_as_the_origins_own() {
    let (_folder, origin) = node(MEMBERS[0]);
    let mut forged = marked_write();
    origin.decrypt_custody(&mut forged);

    let custody::Message::Write(write) = forged else { unreachable!() };
    assert_eq!(write.task.unwrap().admission.privacy, Privacy::Readable);
}
