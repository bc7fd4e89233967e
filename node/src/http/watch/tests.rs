//! Tests of the topic `tasks` when events are missed or expire.

use super::*;
use axum::body::BodyDataStream;
use eventsource_stream::{EventStream, Eventsource as _};
use futures::StreamExt as _;
use node_api::problem::Code;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::broadcast::Sender;

/// The index before the first event.
const START: u64 = 100;

struct Script {
    events: Mutex<Vec<EventView>>,
    /// Events up to this index are no longer kept.
    expired: AtomicU64,
    news: Sender<EventView>,
}

impl Script {
    fn new() -> Arc<Self> {
        Arc::new(Self { events: Mutex::default(), expired: AtomicU64::new(START), news: Sender::new(64) })
    }

    /// Stores an event without broadcasting it.
    fn store(&self) -> EventView {
        let mut events = self.events.lock().unwrap();
        let seq = events.len() as u32 + 1;
        let event = EventView {
            index: Some(START + u64::from(seq)),
            task: TaskId([7; 16]).to_string(),
            seq,
            at: "2026-11-24T08:00:00Z".to_owned(),
            actor: "origin:beijing".to_owned(),
            actor_region: None,
            kind: "output".to_owned(),
            state: "running".to_owned(),
            reason: None,
            fence: None,
            region: None,
            pool: None,
            detail: String::new(),
        };
        events.push(event.clone());
        event
    }

    fn broadcast(&self) {
        let _ = self.news.send(self.store());
    }

    fn watch(self: &Arc<Self>, from: Option<u64>) -> EventStream<BodyDataStream> {
        let script = Arc::clone(self);
        let after = start_index(script.as_ref(), from).unwrap();
        let response = stream(&crate::http::tests::state(), move |sink| async move {
            let _ = watch_tasks(script.as_ref(), after, &Caller::operator(), &sink).await;
        });
        response.unwrap().into_body().into_data_stream().eventsource()
    }
}

impl TaskFeed for Script {
    fn after(&self, index: u64, limit: usize) -> Result<Vec<EventView>, ApiError> {
        if index < self.expired.load(Ordering::Relaxed) {
            return Err(ApiError::new(Code::Gone, "some events after it are no longer kept"));
        }
        Ok(self.events.lock().unwrap().iter().filter(|event| event.index > Some(index)).take(limit).cloned().collect())
    }

    fn newest_index(&self) -> u64 {
        START + self.events.lock().unwrap().len() as u64
    }

    fn news(&self) -> Receiver<EventView> {
        self.news.subscribe()
    }

    fn project_of(&self, _: TaskId) -> Option<String> {
        None
    }
}

#[tokio::test]
async fn a_watch_fills_gaps_or_reports_them() {
    let script = Script::new();
    script.broadcast();
    let mut events = script.watch(None);
    script.broadcast();
    assert_eq!(events.next().await.unwrap().unwrap().id, "102", "nothing from before");

    // Only one of two events is broadcast; the other is read from storage.
    script.store();
    script.broadcast();
    for id in ["103", "104"] {
        assert_eq!(events.next().await.unwrap().unwrap().id, id);
    }

    script.store();
    script.expired.store(106, Ordering::Relaxed);
    script.broadcast();
    assert_eq!(events.next().await.unwrap().unwrap().event, "gone");
    assert!(events.next().await.is_none());
}

#[tokio::test]
async fn a_watch_resumes_unless_its_events_expired() {
    let script = Script::new();
    script.broadcast();
    script.broadcast();
    let mut events = script.watch(Some(101));
    let event = events.next().await.unwrap().unwrap();
    assert_eq!((event.id.as_str(), event.event.as_str()), ("102", "task"));

    script.broadcast();
    assert_eq!(events.next().await.unwrap().unwrap().id, "103");
    assert_eq!(start_index(script.as_ref(), Some(1)).unwrap_err().code, Code::Gone);
}
