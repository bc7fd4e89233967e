//! Tests of downloading and following logs while runs write, end and replace each other.

use super::*;
use crate::routes::events::tests::{events_of, resuming, state};
use axum::body::{Bytes, to_bytes};
use futures::StreamExt as _;
use node_api::problem::Code;
use std::sync::Mutex;

/// The log of run 2, which has ended. No other run can be read by its number.
const SECOND_RUN: &[u8] = b"the second";

#[derive(Default)]
struct CurrentRun {
    fence: &'static str,
    text: Vec<u8>,
    is_ended: bool,
    /// Reads fail from this offset on.
    broken_at: Option<u64>,
}

#[derive(Clone, Default)]
struct Script(Arc<Mutex<CurrentRun>>);

impl Script {
    fn set(&self, fence: &'static str, text: &[u8], is_ended: bool) {
        *self.0.lock().unwrap() = CurrentRun { fence, text: text.to_vec(), is_ended, broken_at: None };
    }

    async fn follow(&self, run: Option<u32>, place: Place) -> Result<Response, ApiError> {
        follow(&state(), self.clone(), run, place, run.is_some()).await
    }

    async fn download(&self, run: Option<u32>, offset: u64) -> Result<Bytes, axum::Error> {
        let response = download(self.clone(), run, offset, u64::MAX).await.unwrap();
        assert_eq!(response.status(), 200);
        to_bytes(response.into_body(), 8 << 20).await
    }
}

impl LogSource for Script {
    async fn read(&self, run: Option<u32>, offset: u64) -> Result<LogPiece, ApiError> {
        let current = self.0.lock().unwrap();
        let (fence, text, is_ended) = match run {
            Some(2) => ("1.m1.2", SECOND_RUN, true),
            Some(run) => return Err(ApiError::not_found(format!("log of run {run}"))),
            None if current.broken_at.is_some_and(|broken_at| offset >= broken_at) => {
                return Err(ApiError::new(Code::Unavailable, "m2 does not respond"));
            }
            None => (current.fence, &current.text[..], current.is_ended),
        };

        let from = (offset as usize).min(text.len());
        let to = (from + DOWNLOAD_BYTES as usize).min(text.len());
        let bytes = text[from..to].to_vec().into();
        let end = is_ended && to == text.len();
        Ok(LogPiece { offset, bytes, end, region: "dalian".to_owned(), fence: Some(fence.to_owned()) })
    }

    fn ended_runs(&self) -> Vec<RunView> {
        Vec::new()
    }

    fn is_task_ended(&self) -> bool {
        false
    }
}

const START: Place = Place { fence: None, offset: 0 };

/// The output in an event's data, if it has any.
fn output_of(data: &str) -> Vec<u8> {
    let data: serde_json::Value = serde_json::from_str(data).unwrap();
    data_encoding::BASE64.decode(data["base64"].as_str().unwrap_or_default().as_bytes()).unwrap()
}

#[tokio::test]
async fn logs_are_read_whole_and_followed_by_byte_offset() {
    let script = Script::default();
    script.set("1.m1.1", b"hello ", false);
    let mut log = events_of(script.follow(None, START).await.unwrap());
    let first = log.next().await.unwrap().unwrap();
    assert_eq!((first.id.as_str(), first.event.as_str()), ("1.m1.1:6", "log"));

    script.set("1.m1.1", b"hello world", true);
    assert_eq!(output_of(&log.next().await.unwrap().unwrap().data), b"world");
    assert_eq!(log.next().await.unwrap().unwrap().event, "end");
    assert!(log.next().await.is_none());

    assert_eq!(script.download(None, 2).await.unwrap(), "llo world");
}

#[tokio::test]
async fn a_second_run_is_followed_from_its_beginning() {
    let script = Script::default();
    script.set("1.m1.1", b"a long first try", false);
    let mut log = events_of(script.follow(None, START).await.unwrap());
    assert_eq!(log.next().await.unwrap().unwrap().id, "1.m1.1:16");

    script.set("1.m1.2", b"short", true);
    let place = Place::of(&resuming(Some("1.m1.1:16")), 0).unwrap();
    let resumed = events_of(script.follow(None, place).await.unwrap());
    for (mut events, case) in [(log, "followed"), (resumed, "resumed")] {
        let (mut kinds, mut text) = (Vec::new(), Vec::new());
        while let Some(event) = events.next().await {
            let event = event.unwrap();
            text.extend(output_of(&event.data));
            kinds.push(format!("{} {}", event.event, event.id));
        }
        assert_eq!(kinds, ["run 1.m1.2:0", "log 1.m1.2:5", "end 1.m1.2:5"], "{case}");
        assert_eq!(text, b"short");
    }

    let wrong = Place::of(&resuming(Some("1.m1.2:x")), 0).unwrap_err();
    assert_eq!(wrong.field_errors[0].field, "Last-Event-ID");
}

#[tokio::test]
async fn the_log_of_an_earlier_run_is_read_by_its_number_while_the_task_goes_on() {
    let script = Script::default();
    script.set("1.m1.3", b"the third", false);
    assert_eq!(script.download(Some(2), 4).await.unwrap(), "second");

    let followed = events_of(script.follow(Some(2), START).await.unwrap());
    let kinds: Vec<String> = followed.map(|event| event.unwrap().event).collect().await;
    assert_eq!(kinds, ["log", "end"], "it ends with its run, not with the task");

    assert_eq!(download(script.clone(), Some(1), 0, u64::MAX).await.unwrap_err().code, Code::NotFound);
    assert_eq!(script.follow(Some(1), START).await.unwrap_err().code, Code::NotFound);
}

#[tokio::test]
async fn a_log_read_that_fails_midway_aborts_the_body() {
    let script = Script::default();
    script.set("1.m1.1", &vec![b'x'; 5_000_000], true);
    assert_eq!(script.download(None, 0).await.unwrap().len(), 5_000_000);

    script.0.lock().unwrap().broken_at = Some(3_000_000);
    assert!(script.download(None, 0).await.is_err());
}
