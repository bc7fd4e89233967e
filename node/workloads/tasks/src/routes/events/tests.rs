//! Tests of paging and following a task's events.

use super::*;
use axum::body::BodyDataStream;
use eventsource_stream::{EventStream, Eventsource as _};
use futures::StreamExt as _;
use node_api::auth::ApiKey;
use node_config::HttpConfig;
use node_telemetry::metrics::Metrics;
use std::sync::Mutex;
use tokio::sync::broadcast::Sender;

const TASK: TaskId = TaskId([7; 16]);

pub fn state() -> AppState {
    let region = "beijing".parse().unwrap();
    AppState::new(region, "m1", ApiKey::of("k"), HttpConfig::default(), Arc::new(Metrics::new()), None).unwrap()
}

pub fn resuming(last: Option<&'static str>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if let Some(last) = last {
        headers.insert("last-event-id", last.parse().unwrap());
    }
    headers
}

pub fn events_of(response: Response) -> EventStream<BodyDataStream> {
    assert_eq!(response.headers()["content-type"], "text/event-stream");
    response.into_body().into_data_stream().eventsource()
}

#[derive(Clone)]
struct Script {
    events: Arc<Mutex<Vec<EventView>>>,
    news: Sender<EventView>,
}

impl Script {
    fn add(&self, state: &str) {
        let mut events = self.events.lock().unwrap();
        let seq = events.len() as u32 + 1;
        let event = EventView {
            index: None,
            task: TASK.to_string(),
            seq,
            at: "2026-11-24T08:00:00Z".to_owned(),
            actor: "origin:beijing".to_owned(),
            actor_region: None,
            kind: "output".to_owned(),
            state: state.to_owned(),
            reason: None,
            fence: None,
            region: None,
            pool: None,
            detail: String::new(),
        };
        events.push(event.clone());
        let _ = self.news.send(event);
    }
}

impl EventSource for Script {
    fn after(&self, seq: u32, limit: usize) -> Result<Vec<EventView>, ApiError> {
        Ok(self.events.lock().unwrap().iter().filter(|event| event.seq > seq).take(limit).cloned().collect())
    }

    fn subscribe(&self) -> Receiver<EventView> {
        self.news.subscribe()
    }

    fn is_task_ended(&self) -> Result<bool, ApiError> {
        Ok(self.events.lock().unwrap().iter().any(|event| is_ended(&event.state)))
    }
}

#[tokio::test]
async fn events_are_followed_to_the_end_and_resumed() {
    let state = state();
    let script = Script { events: Arc::default(), news: Sender::new(64) };
    let open = |last| events_of(follow(&state, script.clone(), TASK, &resuming(last)).unwrap());

    script.add("pending");
    let mut events = open(None);
    assert_eq!(events.next().await.unwrap().unwrap().id, "1");
    script.add("running");
    let second = events.next().await.unwrap().unwrap();
    assert_eq!((second.id.as_str(), second.event.as_str()), ("2", "event"));
    script.add("succeeded");
    assert_eq!(events.next().await.unwrap().unwrap().id, "3");
    assert!(events.next().await.is_none(), "the stream ends with the task");

    let resumed: Vec<String> = open(Some("1")).map(|event| event.unwrap().id).collect().await;
    assert_eq!(resumed, ["2", "3"]);

    let page = |page_token| read_page(&script, "task", &PageQuery { limit: Some(2), page_token }).unwrap();
    let first = page(None);
    assert_eq!(first.items.len(), 2);
    let rest = page(first.next_page_token);
    assert_eq!((rest.items[0].seq, rest.next_page_token), (3, None));
}
