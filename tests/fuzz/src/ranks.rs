//! The requests of ranks to a real artifact store, from the runs `a` and `b` of two tasks.
//!
//! Each line is a step. In `CHUNKS`, each byte stands for one of four chunks.
//!
//! | line | step |
//! |---|---|
//! | `RUN CHUNKS HEAD` | a request with this JSON head, whose body lists the chunks |
//! | `RUN CHUNKS put` | valid requests that send the chunks |
//! | `restart` | the node restarts |

use crate::Target;
use adapter_contract::chunks::{Part, PartName, StoreMessage};
use adapter_contract::contract::RunKey;
use adapter_files::delivery::{Request, Response};
use adapter_files::store::{Chunk, decode_chunks, encode_chunks};
use cpi::ids::{Epoch, Fence, MemberId, TaskId};
use node_artifacts::{ArtifactStore, PinOwner};
use serde::de::IgnoredAny;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

pub(crate) const TARGET: Target = Target {
    name: "ranks",
    seeds,
    words: "\nrestart\n| put\n|\na 01 |\nb 01 |\"get\"|\"get_object\"|\"confirm\"|\"upload_addresses\"|\
            \"download_addresses\"|{\"output\":0}|{\"checkpoint\":2}|\"left_behind\"|18446744073709551615",
    check,
};

const CONTENTS: [&[u8]; 4] = [b"weights", b"bias", b"optimizer", b"log"];
const STEPS_MAX: usize = 32;

fn seeds() -> Vec<Vec<u8>> {
    let deliver = |sender: &str, name: &str| {
        let page = format!(r#""part":{{"rank":0,"name":{name}}},"page":0"#);
        let offer = format!(r#"{{"offer":{{{page}}}}}"#);
        let keep = format!(r#"{{"keep":{{{page},"pages":1,"age_ms":5}}}}"#);
        format!("{sender} {offer}\n{sender} put\n{sender} {keep}\n")
    };
    let save = |sender: &str, number: u64| deliver(sender, &format!(r#"{{"checkpoint":{number}}}"#));
    let output = |sender: &str| deliver(sender, r#"{"output":0}"#);
    let manifest = Request::Manifest { digest: Chunk::of(CONTENTS[0]).digest, offset: 0 };
    let manifest = serde_json::to_string(&manifest).expect("plain values");

    let seeds = [
        [save("a 01", 1), save("a 12", 2), "restart\n".to_owned(), save("a 23", 3)].concat(),
        [output("a 01"), output("b 01"), save("b 12", 1), "restart".to_owned()].concat(),
        format!("{}a 0 \"get_object\"\nb 0 \"confirm\"\nb 0 \"get\"\nb 0 {manifest}", output("a 0")),
    ];
    seeds.map(String::into_bytes).into()
}

/// Returns whether the store kept a page.
fn check(input: &[u8]) -> bool {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut store = open(folder.path());
    let mut runs = [Run::new(1), Run::new(2)];

    for line in input.split(|byte| *byte == b'\n').take(STEPS_MAX) {
        let words: Vec<&[u8]> = line.splitn(3, |byte| *byte == b' ').collect();
        match words[..] {
            [b"a", chunks, head] => runs[0].step(&store, chunks, head),
            [b"b", chunks, head] => runs[1].step(&store, chunks, head),
            [b"restart"] => {
                drop(store);
                store = open(folder.path());
            }
            _ => {}
        }
    }

    // The second run is checked after the first has ended.
    for run in &runs {
        run.check_reads(&store);
        store.unpin(PinOwner::Run(run.key)).expect("a writable folder");
    }
    assert_eq!(store.stats().count, 0, "pages outlive their runs");
    runs.iter().any(|run| !run.kept.is_empty())
}

fn open(folder: &Path) -> ArtifactStore {
    ArtifactStore::open(folder.join("artifacts"), &folder.join("key"), 0).expect("no request damages the store")
}

/// A model of what the store owes one run.
struct Run {
    key: RunKey,
    sent: BTreeSet<Chunk>,
    /// The chunks of each page that the store has acknowledged.
    kept: BTreeMap<(Part, usize), Vec<Chunk>>,
    /// The highest checkpoint that each rank has offered. It may have replaced the earlier ones.
    newest: BTreeMap<u32, u64>,
}

impl Run {
    fn new(task: u8) -> Self {
        let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 };
        let key = RunKey { task: TaskId([task; 16]), fence };
        Self { key, sent: BTreeSet::new(), kept: BTreeMap::new(), newest: BTreeMap::new() }
    }

    /// Returns the response's body, or `None` for a refusal.
    fn call(&self, store: &ArtifactStore, head: &[u8], body: Vec<u8>) -> Option<Vec<u8>> {
        let request = StoreMessage { head: head.to_vec(), body };
        let response = store.link_for(self.key).call(request).expect("every request gets a response");
        let outcome: Result<Response, IgnoredAny> = serde_json::from_slice(&response.head).expect("a valid head");
        outcome.is_ok().then_some(response.body)
    }

    fn step(&mut self, store: &ArtifactStore, letters: &[u8], head: &[u8]) {
        let contents = letters.iter().take(8).map(|letter| CONTENTS[usize::from(*letter) % CONTENTS.len()]);
        if head == b"put" {
            contents.for_each(|content| self.put(store, content));
            return;
        }

        let chunks: Vec<Chunk> = contents.map(Chunk::of).collect();
        if let Some(body) = self.call(store, head, encode_chunks(&chunks)) {
            let request = serde_json::from_slice(head).expect("only a valid request succeeds");
            self.record_success(&request, chunks, &body);
        }
    }

    fn put(&mut self, store: &ArtifactStore, content: &[u8]) {
        let chunk = Chunk::of(content);
        let head = serde_json::to_vec(&Request::Put { digest: chunk.digest }).expect("plain values");
        self.call(store, &head, content.to_vec()).expect("a valid chunk is accepted");
        self.sent.insert(chunk);
    }

    /// A run neither learns of nor uses a chunk that it has not sent.
    fn record_success(&mut self, request: &Request, chunks: Vec<Chunk>, body: &[u8]) {
        let is_own = |chunk: &Chunk| self.sent.contains(chunk);
        match *request {
            Request::Offer { part, .. } => {
                let missing = decode_chunks(body).expect("a list of chunks");
                assert!(chunks.iter().all(|chunk| is_own(chunk) || missing.contains(chunk)));

                if let PartName::Checkpoint(number) = part.name {
                    let newest = self.newest.entry(part.rank).or_default();
                    *newest = number.max(*newest);
                }
            }
            Request::Keep { part, page, .. } => {
                assert!(chunks.iter().all(is_own));
                self.kept.insert((part, page), chunks);
            }
            Request::Confirm => assert!(chunks.iter().all(is_own)),
            Request::Get | Request::GetObject => assert!(chunks.last().is_some_and(is_own)),
            _ => {}
        }
    }

    /// Outputs and each rank's newest checkpoint are intact, and the other run's chunks are unreadable.
    fn check_reads(&self, store: &ArtifactStore) {
        let current = self.kept.iter().filter(|((part, _), _)| !self.is_replaced(*part));
        let owed: BTreeSet<&Chunk> = current.flat_map(|(_, chunks)| chunks).collect();

        for content in CONTENTS {
            let chunk = Chunk::of(content);
            match self.call(store, b"\"get\"", encode_chunks(&[chunk])) {
                Some(body) => assert!(body == content && self.sent.contains(&chunk)),
                None => assert!(!owed.contains(&chunk), "the kept chunk {} is lost", content.escape_ascii()),
            }
        }
    }

    fn is_replaced(&self, part: Part) -> bool {
        let PartName::Checkpoint(number) = part.name else { return false };
        self.newest.get(&part.rank).is_some_and(|newest| number < *newest)
    }
}
