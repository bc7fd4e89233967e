//! Linearizability test with concurrent clients while leaders are stopped or partitioned. Each identifier must behave
//! as a compare-and-set register. `porcupine-rs` checks the history.

use crate::RegistryHandle;
use crate::tests::{Ring, STEM, key};
use consensus_registry::command::Registration;
use consensus_registry::propose_error::ProposeError;
use consensus_registry::{Command, ItemOutcome, Refusal, Response};
use cpi::identifier::Cpi;
use cpi::ids::{MemberId, StableKey};
use porcupine_rs::Model;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

const KEYS: u32 = 4;
const CLIENTS: u64 = 6;
const FAULTS: u64 = 4;

/// A client's operation on one identifier. The register's value is the revision; 0 means unregistered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Call {
    Read,
    Register,
    Revise { expected: u64 },
}

/// The result that the client observed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Observed {
    /// The revision seen by a read, or by a write that was refused or changed nothing.
    At(u64),
    /// The write was done and led to this revision.
    Wrote(u64),
    /// No response: the write may take effect at any later time, or never.
    Nothing,
}

#[derive(Debug, Clone, Copy)]
struct Operation {
    call: Call,
    observed: Observed,
    began: Duration,
    ended: Duration,
}

#[derive(Debug, Clone)]
struct Register;

impl Model for Register {
    type State = u64;
    type Op = Operation;
    type Metadata = ();

    fn init() -> u64 {
        0
    }

    fn step(&state: &u64, operation: &Operation) -> (bool, u64) {
        let next = match operation.call {
            Call::Register if state == 0 => 1,
            Call::Revise { expected } if state == expected && state > 0 => state + 1,
            _ => state,
        };
        let is_possible = match operation.observed {
            Observed::At(found) => next == state && found == state,
            Observed::Wrote(revision) => next != state && revision == next,
            Observed::Nothing => true,
        };
        (is_possible, next)
    }
}

fn is_linearizable(operations: &[Operation]) -> bool {
    let nanos = |time: Duration| i64::try_from(time.as_nanos()).expect("a test is short");
    let convert = |operation: &Operation| porcupine_rs::Operation::<Register> {
        client_id: None,
        call_time: nanos(operation.began),
        return_time: if operation.observed == Observed::Nothing { i64::MAX } else { nanos(operation.ended) },
        op: *operation,
        metadata: None,
    };
    // An unacknowledged write matters only if it may have created a revision that no acknowledged write did. Leaving
    // the others out keeps the search from trying every subset of them.
    let is_acknowledged = |revision| operations.iter().any(|other| other.observed == Observed::Wrote(revision));
    let matters = |operation: &&Operation| match (operation.observed, operation.call) {
        (Observed::Nothing, Call::Register) => !is_acknowledged(1),
        (Observed::Nothing, Call::Revise { expected }) => !is_acknowledged(expected + 1),
        _ => true,
    };
    porcupine_rs::check_operations(&operations.iter().filter(matters).map(convert).collect::<Vec<_>>())
}

fn operation(call: Call, observed: Observed, began: u64, ended: u64) -> Operation {
    Operation { call, observed, began: Duration::from_millis(began), ended: Duration::from_millis(ended) }
}

#[test]
fn the_checker_detects_violations() {
    let write = operation(Call::Register, Observed::Wrote(1), 0, 10);
    let revise = operation(Call::Revise { expected: 1 }, Observed::Wrote(2), 20, 30);
    let read = |found, began, ended| operation(Call::Read, Observed::At(found), began, ended);
    assert!(is_linearizable(&[write, revise, read(2, 31, 32), read(1, 15, 25), read(2, 25, 29)]));
    assert!(!is_linearizable(&[write, revise, read(1, 31, 32)]), "a stale read");
    assert!(!is_linearizable(&[write, revise, read(2, 21, 22), read(1, 23, 24)]), "a read returned an older revision");
    assert!(!is_linearizable(&[write, revise, operation(Call::Revise { expected: 1 }, Observed::Wrote(2), 25, 40)]));
    assert!(
        !is_linearizable(&[read(1, 0, 1), operation(Call::Register, Observed::Wrote(1), 2, 3)]),
        "a read preceded the write"
    );
    let lost = operation(Call::Register, Observed::Nothing, 0, 5);
    assert!(is_linearizable(&[lost, read(0, 6, 7), read(1, 8, 9)]), "an unacknowledged write may take effect late");
    assert!(is_linearizable(&[lost, read(0, 6, 7)]), "or never");
    assert!(!is_linearizable(&[lost, read(1, 6, 7), read(0, 8, 9)]), "an observed write cannot be undone");
}

fn text(number: u32, revision: u64) -> Cpi {
    // another capacity, same key
    Cpi::seal(&STEM.replace("-A01.", &format!("-{number:03}.")).replace("-400G-", &format!("-{}G-", 400 + revision)))
        .expect("the text is a valid identifier")
}

async fn ask(ring: &Ring, handle: &RegistryHandle, number: u32, call: Call) -> Option<Observed> {
    let limit = Duration::from_secs(2);
    let command = match call {
        Call::Read => {
            handle.linearizable(limit).await.ok()?;
            let stable: StableKey = text(number, 1).stable_key();
            return Some(Observed::At(handle.reader().identifier(&stable).map_or(0, |record| record.revision)));
        }
        Call::Register => {
            Command::Register { items: vec![Registration { text: text(number, 1).as_str().to_owned() }], release: 1 }
        }
        Call::Revise { expected } => {
            let cpi = text(number, expected + 1);
            let key = cpi.stable_key();
            Command::Revise { key, expected_revision: expected, text: cpi.as_str().to_owned(), release: 1 }
        }
    };
    let observed = match handle.propose(ring.sign(&key(1), &command), limit).await {
        Err(ProposeError::Rejected(error)) => panic!("{error}"),
        Err(_) => return Some(Observed::Nothing),
        Ok(committed) => committed.response,
    };
    let refused = |refusal: &Refusal| match refusal {
        Refusal::RevisionMismatch { found, .. } => Observed::At(*found),
        Refusal::NotFound { .. } => Observed::At(0),
        other => panic!("{other}"),
    };
    Some(match observed {
        Response::Registered(items) => match &items[0] {
            ItemOutcome::Registered { revision, .. } => Observed::Wrote(*revision),
            ItemOutcome::Unchanged { revision, .. } => Observed::At(*revision),
            ItemOutcome::Refused(refusal) => refused(refusal),
        },
        Response::IdentifierChanged { revision, .. } => Observed::Wrote(revision),
        Response::Refused(refusal) => refused(&refusal),
        other => panic!("{other:?}"),
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn histories_are_linearizable_while_leaders_die() {
    let seed = 20_260;
    let ring = Arc::new(Ring::of(3).await);
    ring.voters(3).await;
    let (begin, stop) = (Instant::now(), Arc::new(AtomicBool::new(false)));
    let wrote = Arc::new(AtomicU64::new(0));
    let mut clients = tokio::task::JoinSet::new();
    for client in 0..CLIENTS {
        let (ring, stop, wrote) = (Arc::clone(&ring), Arc::clone(&stop), Arc::clone(&wrote));
        clients.spawn(async move {
            let mut random = ChaCha8Rng::seed_from_u64(seed ^ client);
            let (mut history, mut known) = (Vec::new(), vec![0u64; KEYS as usize]);
            while !stop.load(Ordering::Relaxed) {
                let (number, member) = (random.random_range(0..KEYS), random.random_range(1..=3u64));
                let revision = known[number as usize];
                let call = match random.random_range(0..4u32) {
                    0 => Call::Register,
                    1 => Call::Read,
                    _ => Call::Revise { expected: revision.max(1) },
                };
                let there = ring.switch.replicas.lock().expect("never poisoned").get(&MemberId(member)).cloned();
                let Some(handle) = there else {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                    continue;
                };
                let began = begin.elapsed();
                let Some(observed) = ask(&ring, &handle, number, call).await else { continue };
                if let Observed::At(revision) | Observed::Wrote(revision) = observed {
                    known[number as usize] = revision;
                }
                wrote.fetch_add(u64::from(matches!(observed, Observed::Wrote(_))), Ordering::Relaxed);
                history.push((number, Operation { call, observed, began, ended: begin.elapsed() }));
            }
            history
        });
    }
    for fault in 0..FAULTS {
        tokio::time::sleep(Duration::from_millis(800)).await;
        ring.until("a leader", |ring| ring.leader(&[1, 2, 3]).is_some()).await;
        let leader = ring.leader(&[1, 2, 3]).expect("seen above");
        let others: Vec<u64> = (1..=3).filter(|member| *member != leader).collect();
        if fault % 2 == 0 {
            ring.stop(leader).await;
        } else {
            ring.switch.cut.lock().expect("never poisoned").insert(MemberId(leader));
        }
        ring.until("another leader", |ring| ring.leader(&others).is_some()).await;
        if fault % 2 == 0 {
            ring.start(leader, None).await;
        } else {
            ring.switch.cut.lock().expect("never poisoned").clear();
        }
    }
    tokio::time::sleep(Duration::from_millis(500)).await;
    ring.until("enough writes for a meaningful check", |_| wrote.load(Ordering::Relaxed) > 50).await;
    stop.store(true, Ordering::Relaxed);
    let mut history = Vec::new();
    while let Some(part) = clients.join_next().await {
        history.extend(part.expect("no client failed"));
    }

    for number in 0..KEYS {
        let mut of_key: Vec<Operation> =
            history.iter().filter(|(of, _)| *of == number).map(|(_, operation)| *operation).collect();
        of_key.sort_by_key(|operation| operation.began);
        assert!(is_linearizable(&of_key), "seed {seed}: no order explains identifier {number}: {of_key:#?}");
    }
}
