//! Fences the writes to a bucket, so that a superseded run replaces nothing that its successor has written.
//!
//! Every object is marked with its job, run and rank. A writer reads the mark, and then writes on the condition that the
//! object is still the one that it read: a compare-and-swap on the ETag. This needs no node, so it holds in a partition.
//!
//! | the store | instead |
//! |---|---|
//! | has no conditional writes | The mark is read again just before each attempt to write. |
//! | does not let the key read | An object is replaced only while the run has its lease, and so has no successor. |

use super::Session;
use super::http::{Failure, Refusal, header};
use super::s3::{SIGNED_FOR, Store};
use adapter_contract::run_key::{RunKey, key_of, name_of};
use adapter_contract::sync::lock;
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use reqwest::{Response, StatusCode};
use rusty_s3::S3Action as _;
use std::cell::Cell;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Instant;

const JOB_HEADER: &str = "x-amz-meta-causeway-job";
const RUN_HEADER: &str = "x-amz-meta-causeway-run";
const RANK_HEADER: &str = "x-amz-meta-causeway-rank";

pub(super) type HeaderField = (&'static str, String);

/// The run whose outputs are uploaded.
#[derive(Debug, Clone)]
pub struct UploadingRun {
    /// Orders the runs of a job: by task, whose ids grow with time, and then by fence.
    pub key: RunKey,
    /// The job's first task, which its continuations share.
    pub job: TaskId,
    /// When its lease expires. `None` if the caller freezes the upload then, or if the run is not replaced then.
    pub lease_until: Arc<Mutex<Option<Instant>>>,
}

impl UploadingRun {
    fn has_lease(&self) -> bool {
        lock(&self.lease_until).is_none_or(|until| Instant::now() < until)
    }
}

/// Who wrote an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Mark {
    job: TaskId,
    run: RunKey,
    pub rank: u32,
}

impl Mark {
    fn of(response: &Response) -> Option<Self> {
        let run = key_of(header(response, RUN_HEADER)?)?;
        let job = header(response, JOB_HEADER).and_then(|job| job.parse().ok()).unwrap_or(run.task);
        let rank = header(response, RANK_HEADER).and_then(|rank| rank.parse().ok()).unwrap_or(0);
        Some(Self { job, run, rank })
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Object {
    pub etag: Option<String>,
    pub size_bytes: Option<u64>,
    mark: Option<Mark>,
}

/// What a key holds.
#[derive(Debug, PartialEq, Eq)]
enum Found {
    Nothing,
    /// The credentials may not read it. Without the right to list, a missing object looks the same.
    Unreadable,
    Object(Object),
}

/// The terms on which one object is written. A transfer without a run has none.
pub(super) struct Guard<'a> {
    session: &'a Session<'a>,
    store: &'a Store<'a>,
    pub key: &'a str,
    rank: u32,
    /// Whether a lower rank may want the key too.
    may_yield: bool,
    found: Found,
    /// No time has passed since `found` was read.
    is_fresh: Cell<bool>,
    /// The condition of the latest attempt.
    had_condition: Cell<bool>,
    /// The key is unreadable, and a refused write has shown that it holds an object.
    is_taken: Cell<bool>,
}

impl<'a> Guard<'a> {
    /// Reads what `key` holds. Fails with `fenced` if a later run of the job has written it.
    pub async fn read(
        session: &'a Session<'a>,
        store: &'a Store<'a>,
        key: &'a str,
        rank: u32,
        may_yield: bool,
    ) -> Result<Self, Reason> {
        let mut guard = Self {
            session,
            store,
            key,
            rank,
            may_yield,
            found: Found::Nothing,
            is_fresh: Cell::new(true),
            had_condition: Cell::new(false),
            is_taken: Cell::new(false),
        };
        let Some(run) = &session.settings.run else { return Ok(guard) };

        let found = session.http.retry(async || guard.head().await).await?;
        if let Found::Object(Object { mark: Some(mark), .. }) = &found
            && mark.job == run.job
            && mark.run > run.key
        {
            let why = format!("a later run of this job, in task {}, has written it", mark.run.task);
            return Err(Reason::new(ReasonCode::Fenced, why));
        }

        guard.found = found;
        Ok(guard)
    }

    /// The object and its rank, if this run has written it.
    pub fn of_this_run(&self) -> Option<(&Object, u32)> {
        let Found::Object(object) = &self.found else { return None };
        let run = self.session.settings.run.as_ref()?;
        object.mark.filter(|mark| mark.run == run.key).map(|mark| (object, mark.rank))
    }

    /// Whether the key holds an object that may be a lower rank's, although its mark cannot be read.
    pub fn must_yield(&self) -> bool {
        self.may_yield && self.is_taken.get()
    }

    /// Whether the store has compared the object with what was read.
    pub fn had_condition(&self) -> bool {
        self.had_condition.get()
    }

    /// The metadata of the new object.
    pub fn mark(&self) -> Vec<HeaderField> {
        let Some(run) = &self.session.settings.run else { return Vec::new() };
        vec![(JOB_HEADER, run.job.to_string()), (RUN_HEADER, name_of(&run.key)), (RANK_HEADER, self.rank.to_string())]
    }

    /// Whether the key holds something else by now.
    pub async fn has_changed(&self) -> Result<bool, Failure> {
        Ok(self.head().await? != self.found)
    }

    /// Makes the next [`Self::condition`] read the key again.
    pub fn expire(&self) {
        self.is_fresh.set(false);
    }

    /// The header fields for the next attempt to write, or `None` if the key holds something else by now.
    pub async fn condition(&self) -> Result<Option<Vec<HeaderField>>, Failure> {
        let Some(run) = &self.session.settings.run else { return Ok(Some(Vec::new())) };
        if !self.is_fresh.replace(false) && self.has_changed().await? {
            return Ok(None);
        }

        let has_conditions = self.session.has_conditional_writes.get();
        let if_absent = Some(("if-none-match", "*".to_owned()));
        let condition = match &self.found {
            Found::Object(object) => object.etag.clone().map(|etag| ("if-match", etag)),
            Found::Unreadable if run.has_lease() && !self.may_yield => None,
            Found::Unreadable if !run.has_lease() && (self.is_taken.get() || !has_conditions) => {
                let why = "the run's lease has expired, and its credentials cannot read who wrote the object";
                return Err(Failure::transient(why));
            }
            Found::Nothing | Found::Unreadable => if_absent,
        };

        let condition = condition.filter(|_| has_conditions);
        self.had_condition.set(condition.is_some());
        Ok(Some(Vec::from_iter(condition)))
    }

    /// Returns the response to a write if it is successful, or `None` if another writer was faster.
    pub async fn outcome(&self, response: Response) -> Result<Option<Response>, Failure> {
        let status = response.status();
        if !self.had_condition.get() {
            return self.store.successful(response).await.map(Some);
        }

        match status {
            StatusCode::CONFLICT => {
                let refusal = Refusal::read(response).await;
                let is_race = refusal.code.as_deref() == Some("ConditionalRequestConflict");
                return if is_race { Ok(None) } else { Err(refusal.failure()) };
            }
            StatusCode::PRECONDITION_FAILED if self.found == Found::Unreadable => {
                self.is_taken.set(true);
                return if self.may_yield { Ok(None) } else { Err(Failure::transient("the object exists")) };
            }
            // If the object is unchanged, the server compares ETags wrongly.
            StatusCode::PRECONDITION_FAILED => {
                if self.has_changed().await? {
                    return Ok(None);
                }
            }
            StatusCode::BAD_REQUEST | StatusCode::NOT_IMPLEMENTED => {
                if let failure @ Failure::Transient { .. } = self.store.failure(response).await {
                    return Err(failure);
                }
            }
            _ => return self.store.successful(response).await.map(Some),
        }

        self.session.has_conditional_writes.set(false);
        Err(Failure::transient("the server has no conditional writes"))
    }

    async fn head(&self) -> Result<Found, Failure> {
        let http = &self.session.http;
        let url = self.store.bucket().head_object(self.store.credentials.as_ref(), self.key).sign(SIGNED_FOR);
        let response = http.send(http.client.head(url), &AtomicU64::new(0)).await?;
        if response.status() == StatusCode::NOT_FOUND {
            return Ok(Found::Nothing);
        }

        match self.store.successful(response).await {
            Ok(response) => Ok(Found::Object(Object {
                etag: header(&response, "etag").map(str::to_owned),
                size_bytes: header(&response, "content-length").and_then(|length| length.parse().ok()),
                mark: Mark::of(&response),
            })),
            Err(Failure::Permanent(_)) => Ok(Found::Unreadable),
            Err(failure) => Err(failure),
        }
    }
}
