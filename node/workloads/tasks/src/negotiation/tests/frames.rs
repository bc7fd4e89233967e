//! Tests of the inbox: which frames it drops and which it answers without the driver.

use super::*;
use crate::negotiation::outgoing::FrameSigner;
use consensus_base::codec;
use consensus_base::envelope::{Envelope, StatementKind};
use consensus_core::negotiation::{Ask, AskMode, Attempt, FileRef, Limits, Message, Target, open_frame, seal_frames};
use cpi::ids::{ContentDigest, Epoch, Fence};
use cpi::reason::Reason;
use node_artifacts::Transfer;

#[tokio::test]
async fn a_frame_signed_with_an_unknown_key_is_dropped() {
    let (inbox, queues) = inbox(MemberId(1), FEDERATION, members());
    let decline = consensus_core::negotiation::Message::Decline(Box::new(consensus_core::negotiation::Decline {
        task: TaskId([1; 16]),
        fence: cpi::ids::Fence { epoch: cpi::ids::Epoch { counter: 1, member: MemberId(1) }, attempt: 1 },
        origin: MemberId(1),
        reason: ReasonCode::Busy.into(),
        retry_after_ms: 1,
        status: Vec::new(),
        counter: None,
        cause: Default::default(),
    }));
    let sent_by = |signer: MemberId| {
        let seal = FrameSigner::new(Arc::new(key(signer)), FEDERATION, 1);
        let hub = Hub::default();
        hub.inboxes.lock().unwrap().insert(MemberId(1), Arc::clone(&inbox));
        let port = Port { me: MemberId(2), hub };
        outgoing::send_now(&port, &seal, MemberId(1), std::slice::from_ref(&decline));
    };
    sent_by(MemberId(3));
    assert!(queues.contracts.try_recv().is_none());
    sent_by(MemberId(2));
    assert!(queues.contracts.try_recv().is_some());
    inbox.on_frame(MemberId(2), StreamClass::Negotiation, Bytes::from_static(b"\x01rubbish"));
    assert!(queues.contracts.try_recv().is_none());
}

/// What was sent, and to whom.
#[derive(Default)]
struct Sent(Mutex<Vec<(MemberId, Bytes)>>);

impl PeerSender for Sent {
    fn send_frame(&self, to: MemberId, _: StreamClass, frame: Bytes) -> Result<(), MeshError> {
        self.0.lock().unwrap().push((to, frame));
        Ok(())
    }
}

#[test]
fn an_ask_from_a_newer_release_is_declined_and_the_rest_of_its_frame_is_accepted() {
    let (origin, me) = (MemberId(1), MemberId(2));
    let (inbox, queues) = inbox(me, FEDERATION, members());
    let sent = Arc::new(Sent::default());
    let seal = FrameSigner::new(Arc::new(key(me)), FEDERATION, 1);
    assert!(queues.answer.set(inbox::Responder { peers: sent.clone(), seal, store: Arc::new(NoResults) }).is_ok());
    let attempt = |task| Attempt {
        task: TaskId([task; 16]),
        fence: Fence { epoch: Epoch { counter: 1, member: origin }, attempt: 1 },
    };
    let known = Message::Release(attempt(1));
    let frame_version = seal_frames(me, std::slice::from_ref(&known), |body| body)[0][0];
    // A task variant that this release cannot decode.
    let Attempt { task, fence } = attempt(2);
    let ask = serde_json::json!({ "Ask": { "task": task, "fence": fence, "need": { "variants": ["later"] } } });
    let encoded = consensus_core::negotiation::encode_message(&known);
    let foreign = [&encoded[..1], ask.to_string().as_bytes()].concat();
    let frame = codec::encode(frame_version, &(vec![foreign, encoded], None::<Vec<u8>>, None::<Vec<u8>>)).unwrap();
    inbox.on_frame(origin, StreamClass::Negotiation, frame.into());
    assert_eq!(queues.contracts.try_recv().unwrap().message, known);
    let (to, answer) = sent.0.lock().unwrap().pop().expect("an answer");
    let answer = open_frame(origin, &answer, verify).unwrap().messages;
    let [(Message::Decline(decline), _)] = &answer[..] else { panic!("{answer:?}") };
    assert_eq!((to, decline.task, decline.reason.code), (origin, attempt(2).task, ReasonCode::BackendUnsupported));
}

pub(super) fn verify(envelope: &[u8]) -> Result<Vec<u8>, String> {
    let opened = Envelope::open(envelope, StatementKind::ProviderStatements, &FEDERATION);
    opened.map(|envelope| envelope.body).map_err(|error| error.to_string())
}

#[test]
fn asks_are_shed_while_messages_about_existing_work_are_accepted() {
    let (origin, me) = (MemberId(1), MemberId(2));
    let (inbox, queues) = inbox(me, FEDERATION, members());
    let sent = Arc::new(Sent::default());
    let seal = FrameSigner::new(Arc::new(key(me)), FEDERATION, 1);
    assert!(queues.answer.set(inbox::Responder { peers: sent.clone(), seal, store: Arc::new(NoResults) }).is_ok());
    let Submission { task, need, .. } = submission(1);
    let fence = Fence { epoch: Epoch { counter: 1, member: origin }, attempt: 1 };
    let targets = vec![Target { pool: "p".into(), class: "s".into(), variant: 0 }];
    let ask = Ask {
        task,
        fence,
        need,
        targets,
        limits: Limits::default(),
        mode: AskMode::Quote,
        ttl_ms: 1_000,
        round: 1,
        document: None,
        custodians: Vec::new(),
        details: Default::default(),
    };
    let release = Message::Release(Attempt { task, fence });
    let mut messages = vec![Message::Ask(Box::new(ask)); inbox::ASKS_MAX + 1];
    messages.push(release.clone());
    for frame in seal_frames(me, &messages, |body| body) {
        inbox.on_frame(origin, StreamClass::Negotiation, frame.into());
    }
    assert_eq!(queues.contracts.try_recv().unwrap().message, release);
    let sent = sent.0.lock().unwrap();
    assert_eq!(sent.len(), 1, "only the excess ask is declined");
    let answer = open_frame(origin, &sent[0].1, verify).unwrap().messages;
    let [(Message::Decline(decline), _)] = &answer[..] else { panic!("{answer:?}") };
    assert!(decline.reason.code == ReasonCode::Busy && decline.retry_after_ms > 0, "{decline:?}");
}

#[test]
fn a_settled_run_is_declined_and_its_next_attempt_is_accepted() {
    let origin = MemberId(1);
    let me = MemberId(2);
    let (inbox, queues) = inbox(me, FEDERATION, members());
    let sent = Arc::new(Sent::default());
    let seal = FrameSigner::new(Arc::new(key(me)), FEDERATION, 1);
    assert!(queues.answer.set(inbox::Responder { peers: sent.clone(), seal, store: Arc::new(NoResults) }).is_ok());
    inbox.decline_settled(|run| run.fence.attempt == 1);

    let Submission { task, need, document, .. } = submission(1);
    let asks = [1, 2].map(|attempt| {
        Message::Ask(Box::new(Ask {
            task,
            fence: Fence { epoch: Epoch { counter: 1, member: origin }, attempt },
            need: need.clone(),
            targets: vec![Target { pool: "p".into(), class: "s".into(), variant: 0 }],
            limits: Limits::default(),
            mode: AskMode::CommitIf,
            ttl_ms: 1_000,
            round: 1,
            document: Some(document.clone()),
            custodians: Vec::new(),
            details: Default::default(),
        }))
    });
    for frame in seal_frames(me, &asks, |body| body) {
        inbox.on_frame(origin, StreamClass::Negotiation, frame.into());
    }

    let accepted = queues.asks.try_recv().unwrap().message;
    assert!(matches!(&accepted, Message::Ask(ask) if ask.fence.attempt == 2), "{accepted:?}");
    assert!(queues.asks.try_recv().is_none());

    let responses = open_frame(origin, &sent.0.lock().unwrap()[0].1, verify).unwrap().messages;
    let [(Message::Decline(decline), _)] = &responses[..] else { panic!("{responses:?}") };
    assert!(decline.fence.attempt == 1 && decline.reason.code.is_retryable(), "{decline:?}");
}

/// A store that holds exactly one content digest.
struct OneArtifact(ContentDigest);

#[async_trait::async_trait]
impl ResultFetcher for OneArtifact {
    fn has(&self, content: &ContentDigest) -> bool {
        *content == self.0
    }

    async fn fetch_results(&self, _: TaskId, _: MemberId, _: Vec<FileRef>) -> Result<Transfer, Reason> {
        Ok(Transfer::default())
    }
}

#[test]
fn a_region_reports_which_contents_it_has() {
    let (origin, me) = (MemberId(1), MemberId(2));
    let (here, elsewhere) = (ContentDigest::of(b"here"), ContentDigest::of(b"elsewhere"));
    let (inbox, queues) = inbox(me, FEDERATION, members());
    let sent = Arc::new(Sent::default());
    let seal = FrameSigner::new(Arc::new(key(me)), FEDERATION, 1);
    let answering = inbox::Responder { peers: sent.clone(), seal, store: Arc::new(OneArtifact(here)) };
    assert!(queues.answer.set(answering).is_ok());
    let about =
        Attempt { task: TaskId([1; 16]), fence: Fence { epoch: Epoch { counter: 1, member: origin }, attempt: 0 } };
    let seek = Message::Seek(about, vec![here, elsewhere]);
    let frame = seal_frames(me, std::slice::from_ref(&seek), |body| body).remove(0);
    inbox.on_frame(origin, StreamClass::Negotiation, frame.into());
    assert!(
        queues.contracts.try_recv().is_none(),
        "a `Seek` does not reach the state machine, which cannot read the disk"
    );
    let (to, answer) = sent.0.lock().unwrap().pop().expect("an answer");
    let answer = open_frame(origin, &answer, |_| Err("nothing in it is signed".to_owned())).unwrap().messages;
    assert_eq!((to, answer), (origin, vec![(Message::Has(about, vec![(here, true), (elsewhere, false)]), None)]));
}
