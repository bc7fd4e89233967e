//! Keeps the ranks of a gang from replacing rank 0's objects, in whichever order they upload.
//!
//! Every object is marked with its run. Rank 0 writes unconditionally. Another rank replaces only an object without that
//! mark, by a conditional write.

use super::http::{Failure, Http, header};
use super::s3::{SIGNED_FOR, Store};
use crate::ranks::Rank;
use adapter_contract::chunks::CHUNKS_VARIABLE;
use cpi::reason::Reason;
use reqwest::{Response, StatusCode};
use rusty_s3::S3Action as _;
use std::cell::{Cell, RefCell};
use std::sync::atomic::AtomicU64;

const RUN_HEADER: &str = "x-amz-meta-causeway-run";

pub(super) type HeaderField = (&'static str, String);

/// The terms on which one object is written. The default has none.
#[derive(Default)]
pub(super) struct Guard {
    pub mark: Option<HeaderField>,
    condition: RefCell<Option<HeaderField>>,
    /// Another object has the key, and stays.
    pub is_taken: Cell<bool>,
}

impl Guard {
    pub async fn of(
        session: &super::Session<'_>,
        rank: Option<Rank>,
        store: &Store<'_>,
        key: &str,
    ) -> Result<Self, Reason> {
        let Some((rank, run)) = rank.zip(session.settings.env.get(CHUNKS_VARIABLE)) else { return Ok(Self::default()) };
        let guard = Self { mark: Some((RUN_HEADER, run.clone())), ..Self::default() };
        if rank.number == 0 {
            return Ok(guard);
        }

        let existing = session.http.retry(async || head(&session.http, store, key).await).await?;
        let field = |name: &'static str| header(existing.as_ref()?, name);
        guard.is_taken.set(field(RUN_HEADER) == Some(run.as_str()));
        guard.condition.replace(Some(match field("etag") {
            Some(etag) => ("if-match", etag.to_owned()),
            None => ("if-none-match", "*".to_owned()),
        }));
        Ok(guard)
    }

    pub fn condition(&self) -> Option<HeaderField> {
        self.condition.borrow().clone()
    }

    /// Whether the response to a write shows that another rank was faster.
    pub fn has_lost(&self, response: &Response) -> Result<bool, Failure> {
        if self.condition().is_none() {
            return Ok(false);
        }
        match response.status() {
            StatusCode::PRECONDITION_FAILED | StatusCode::CONFLICT => self.is_taken.set(true),
            StatusCode::BAD_REQUEST | StatusCode::NOT_IMPLEMENTED => {
                self.condition.take();
                return Err(Failure::transient("the server has no conditional writes"));
            }
            _ => {}
        }
        Ok(self.is_taken.get())
    }
}

/// Without the right to list, a missing object is reported as forbidden.
async fn head(http: &Http, store: &Store<'_>, key: &str) -> Result<Option<Response>, Failure> {
    let url = store.bucket().head_object(store.credentials.as_ref(), key).sign(SIGNED_FOR);
    let response = http.send(http.client.head(url), &AtomicU64::new(0)).await?;
    match response.status() {
        StatusCode::NOT_FOUND | StatusCode::FORBIDDEN | StatusCode::NOT_IMPLEMENTED => Ok(None),
        _ => store.successful(response).await.map(Some),
    }
}
