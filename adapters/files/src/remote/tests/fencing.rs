//! Uploads of several runs and ranks to the same keys.

use super::{Server, response};
use crate::ranks::Rank;
use crate::remote::{Settings, UploadOutcome, UploadingRun, upload_of_rank};
use adapter_contract::run_key::RunKey;
use cpi::ids::{Epoch, Fence, MemberId, TaskId};
use cpi::reason::ReasonCode;
use cpi::task::job::Upload;
use md5::{Digest as _, Md5};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Instant;

#[derive(Clone)]
struct Stored {
    content: String,
    /// Its header lines of metadata.
    mark: String,
}

impl Stored {
    fn etag(&self) -> String {
        format!("\"{}\"", data_encoding::HEXLOWER.encode(&Md5::digest(&self.content)))
    }
}

/// A bucket of small objects, with metadata, copies and conditional writes.
#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Stored>,
    /// Uploads in parts that have begun. Each gets one part, which is a copy.
    begun: BTreeMap<String, Stored>,
    is_write_only: bool,
    lacks_conditions: bool,
    /// Written by someone else just before the next `PUT` arrives.
    racing: Option<Stored>,
}

impl Bucket {
    fn respond(&mut self, head: &str, body: &[u8]) -> String {
        let field = |name: &str| head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        let (method, key) = head.split_once('?').unwrap().0.split_once(" /b/").unwrap();
        if method == "HEAD" {
            return match self.objects.get(key) {
                _ if self.is_write_only => response(403, "", ""),
                Some(it) => response(200, &format!("etag: {}\r\n{}", it.etag(), it.mark), &it.content),
                None => response(404, "", ""),
            };
        }

        let mark = head.lines().filter(|line| line.starts_with("x-amz-meta-")).flat_map(|line| [line, "\r\n"]);
        let mut stored = Stored { content: String::from_utf8(body.to_vec()).unwrap(), mark: mark.collect() };
        if let Some(source) = field("x-amz-copy-source") {
            let part = self.begun.get_mut(key).unwrap();
            part.content.clone_from(&self.objects[source.strip_prefix("/b/").unwrap()].content);
            return response(200, "", &format!("<ETag>{}</ETag>", part.etag()));
        }
        if method == "POST" {
            let Some(joined) = self.begun.remove(key) else {
                self.begun.insert(key.to_owned(), stored);
                let root = "InitiateMultipartUploadResult";
                return response(200, "", &format!("<{root}><UploadId>u</UploadId></{root}>"));
            };
            stored = joined;
        }

        self.objects.extend(self.racing.take().map(|other| (key.to_owned(), other)));
        let etag = self.objects.get(key).map(Stored::etag);
        let holds = match (field("if-match"), field("if-none-match")) {
            (None, None) => true,
            _ if self.lacks_conditions => return response(501, "", ""),
            (wanted, _) => wanted == etag.as_deref(),
        };
        if !holds {
            return response(412, "", "");
        }

        let etag = stored.etag();
        self.objects.insert(key.to_owned(), stored);
        response(200, &format!("etag: {etag}\r\n"), "<CompleteMultipartUploadResult/>")
    }
}

struct Fixture {
    bucket: Arc<Mutex<Bucket>>,
    server: Server,
}

impl Fixture {
    fn new(bucket: Bucket) -> Self {
        let bucket = Arc::new(Mutex::new(bucket));
        let served = Arc::clone(&bucket);
        Self { bucket, server: Server::serve(move |_, head, body| served.lock().unwrap().respond(head, body)) }
    }

    /// Uploads `content` to the key `p/out`.
    fn send(&self, run: UploadingRun, rank: Option<u32>, content: &str) -> Result<Vec<UploadOutcome>, ReasonCode> {
        let root = tempfile::tempdir().unwrap();
        let rank = rank.map(Rank::begin);
        std::fs::write(root.path().join("out"), content).unwrap();

        let settings = Settings { run: Some(run), ..self.server.settings() };
        let output = Upload { path: "out".into(), to: "s3://b/p/out".into(), optional: false };
        let events = RefCell::new(Vec::new());
        let report = |event: crate::remote::UploadEvent| events.borrow_mut().push(event.outcome);
        upload_of_rank(root.path(), &[output], rank, &settings, &mut |_| (), &report).map_err(|reason| reason.code)?;
        Ok(events.into_inner())
    }

    fn contents(&self) -> Vec<String> {
        self.bucket.lock().unwrap().objects.iter().map(|(key, it)| format!("{key}={}", it.content)).collect()
    }
}

fn run(job: u8, task: u8, attempt: u32) -> UploadingRun {
    let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt };
    UploadingRun {
        key: RunKey { task: TaskId([task; 16]), fence },
        job: TaskId([job; 16]),
        lease_until: Arc::default(),
    }
}

#[test]
fn a_run_replaces_the_objects_of_earlier_runs_and_other_jobs_but_not_of_its_successors() {
    for lacks_conditions in [false, true] {
        let store = Fixture::new(Bucket { lacks_conditions, ..Bucket::default() });
        store.send(run(9, 9, 1), None, "another job").unwrap();
        store.send(run(1, 1, 9), None, "ninth").unwrap();
        store.send(run(1, 1, 10), None, "tenth").unwrap();
        assert_eq!(store.send(run(1, 1, 9), None, "late"), Err(ReasonCode::Fenced));
        assert_eq!(store.contents(), ["p/out=tenth"]);

        store.send(run(1, 2, 1), None, "continued").unwrap();
        assert_eq!(store.send(run(1, 1, 10), None, "late"), Err(ReasonCode::Fenced));
        assert_eq!(store.contents(), ["p/out=continued"]);
    }
}

#[test]
fn a_successor_that_writes_after_the_check_is_not_replaced() {
    let store = Fixture::new(Bucket::default());
    store.send(run(1, 1, 2), None, "new").unwrap();
    let mut bucket = store.bucket.lock().unwrap();
    bucket.racing = bucket.objects.remove("p/out");
    drop(bucket);

    assert_eq!(store.send(run(1, 1, 1), None, "old"), Err(ReasonCode::Fenced));
    assert_eq!(store.contents(), ["p/out=new"]);
}

#[test]
fn credentials_that_cannot_read_replace_an_object_only_under_a_lease() {
    let store = Fixture::new(Bucket { is_write_only: true, ..Bucket::default() });
    let lapsed = || UploadingRun { lease_until: Arc::new(Mutex::new(Some(Instant::now()))), ..run(1, 1, 1) };
    store.send(lapsed(), None, "first").unwrap();
    store.send(run(1, 1, 2), None, "second").unwrap();

    assert_eq!(store.send(lapsed(), None, "late"), Err(ReasonCode::TransferFailed));
    assert_eq!(store.contents(), ["p/out=second"]);
}

#[test]
fn the_lowest_rank_gets_the_key_in_any_order_and_no_version_is_lost() {
    for order in [[0, 1, 2, 3], [2, 1, 0, 3], [1, 0, 3, 2]] {
        let store = Fixture::new(Bucket::default());
        let send = |rank: u32| store.send(run(1, 1, 1), Some(rank), ["a", "b", "c", "a"][rank as usize]).unwrap();
        let outcomes = order.map(send).concat();

        assert_eq!(store.contents(), ["p/.causeway-ranks/1/out=b", "p/.causeway-ranks/2/out=c", "p/out=a"]);
        assert_eq!(outcomes.iter().filter(|it| matches!(it, UploadOutcome::RanksDiffer(_))).count(), 2);
        assert!(!outcomes.contains(&UploadOutcome::Unguarded));
    }
}

#[test]
fn a_rank_reports_a_write_that_another_rank_could_replace_unnoticed() {
    let store = Fixture::new(Bucket { lacks_conditions: true, ..Bucket::default() });
    assert_eq!(store.send(run(1, 1, 1), Some(0), "a").unwrap(), [UploadOutcome::Unguarded, UploadOutcome::Sent]);
}

#[test]
fn a_later_rank_does_not_upload_its_inputs() {
    let store = Fixture::new(Bucket::default());
    let root = tempfile::tempdir().unwrap();
    std::fs::write(root.path().join("input"), "").unwrap();
    let rank = Rank::begin(1);
    std::fs::write(root.path().join("new"), "n").unwrap();

    let settings = Settings { run: Some(run(1, 1, 1)), ..store.server.settings() };
    let output = Upload { path: "*".into(), to: "s3://b/".into(), optional: true };
    upload_of_rank(root.path(), &[output], Some(rank), &settings, &mut |_| (), &|_| ()).unwrap();
    assert_eq!(store.contents(), ["new=n"]);
}
