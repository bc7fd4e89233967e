//! Tests of the external scorer: valid responses, timeouts and unusable responses.

use super::*;
use axum::Router;
use axum::routing::post;
use consensus_core::negotiation::{External, PlanRequest};
use cpi::ids::PlanId;
use node_config::ScorerSection;

/// Serves `answers` on a local port and returns a scorer client for it.
async fn scorer(answers: Router, budget_ms: u64) -> Scorer {
    adapter_dial::tls::install_provider();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, answers).await });
    Scorer::new(&ScorerSection { url, budget_ms }, members()).unwrap()
}

fn plan(n: u64) -> PlanRequest {
    let Submission { task, document, need, wishes, scores, .. } = submission(n);
    PlanRequest { plan: PlanId(task.0), document, need, wishes, deadline_ms: None, hold: false, scores }
}

#[tokio::test]
async fn a_scorer_is_asked_once_and_its_term_is_kept_with_the_decision() {
    let dir = tempfile::tempdir().unwrap();
    let (_hub, one, two) = pair(dir.path(), true).await;
    let bodies: Arc<Mutex<Vec<String>>> = Arc::default();
    let all = Arc::clone(&bodies);
    let answer = move |body: String| {
        all.lock().unwrap().push(body);
        async { r#"{"scores": {"region-2": 0.5, "nowhere": 1}}"# }
    };
    let scorer = scorer(Router::new().route("/", post(answer)), 60_000).await;
    let handle = one.handle.clone().scored_by(Some(scorer));
    let submission = submission(1);
    let task = submission.task;
    handle.submit(submission).await.unwrap();
    until(&one, task, |t| t.summary.state.is_ended()).await;
    let decisions = handle.read_model().decisions(task, 1).unwrap();
    assert_eq!(decisions[0].candidates[0].terms.external, External::Term(250));
    assert_eq!(handle.scorer().unwrap().asked(), (1, 0));
    let bodies = bodies.lock().unwrap().clone();
    assert_eq!(bodies.len(), 1);
    assert!(!bodies[0].contains("/bin/true"), "{}", bodies[0]);
    let sent: serde_json::Value = serde_json::from_str(&bodies[0]).unwrap();
    let regions = sent["regions"].as_array().unwrap();
    let second = regions.iter().find(|region| region["region"] == "region-2").unwrap();
    assert_eq!(second["pools"][0]["classes"][0]["free"]["cpu_milli"], 32_000);
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn without_usable_scores_regions_are_ranked_without_them() {
    let dir = tempfile::tempdir().unwrap();
    let (_hub, one, two) = pair(dir.path(), true).await;
    let says = |text: String| Router::new().route("/", post(move || async move { text }));
    let hangs = Router::new().route("/", post(std::future::pending::<String>));
    let long = format!("{}{}", r#"{"scores": {}}"#, " ".repeat(64 << 10));
    let cases = [
        (hangs, 50),
        (says(r#"{"scores": {"region-2": 1.5}}"#.to_owned()), 60_000),
        (says(r#"{"scores": {"region-2": NaN}}"#.to_owned()), 60_000),
        (says(long), 60_000),
        (Router::new(), 60_000),
    ];
    let plain = one.handle.plan(plan(1)).await.unwrap();
    assert_eq!(plain.offers[0].terms.external, External::NotAsked);
    for (n, (answers, budget_ms)) in (2..).zip(cases) {
        let handle = one.handle.clone().scored_by(Some(scorer(answers, budget_ms).await));
        let result = handle.plan(plan(n)).await.unwrap();
        assert_eq!(result.choice.map(|choice| choice.member), Some(MemberId(2)), "case {n}");
        assert_eq!(result.offers[0].terms.external, External::Missing, "case {n}");
        assert_eq!(handle.scorer().unwrap().asked(), (0, 1), "case {n}");
    }
    one.stop().await;
    two.stop().await;
}
