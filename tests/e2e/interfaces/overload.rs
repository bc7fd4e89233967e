//! Admission control on real nodes (docs/operate/monitoring.md). Rates and delays are left to `bench overload`.

use e2e::bench::h2::{Answer, Connection};
use e2e::bench::place::{all_ended, all_tasks, empty_task};
use e2e::bench::resolve::api_endpoint;
use e2e::ring::{Ring, RingOptions};
use futures::future::{join_all, try_join_all};
use serde_json::{Value, json};
use std::cell::Cell;

/// More than the slots and their queue hold together.
const CLIENTS: usize = 1_000;
/// Each client gives up after this many submissions if none has been refused.
const ROUNDS_MAX: usize = 5;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_is_refused_without_effect_while_another_project_is_served() {
    let options = RingOptions { nodes: 2, backend: "fake", servers: 64, ..RingOptions::default() };
    let ring = Ring::start(options).await.unwrap();
    let admin = ring.client(0).unwrap();
    for name in ["flood", "quiet"] {
        admin.post("/v1/projects", json!({ "name": name })).await.unwrap();
    }
    let (address, api_key) = api_endpoint(&ring, 0).unwrap();
    let connections = try_join_all((0..=CLIENTS / 100).map(|_| Connection::open(address))).await.unwrap();
    let mut document = empty_task(None);
    document["placement"]["regions"] = json!([ring.nodes[1].region]);
    let (bearer, body) = (format!("Bearer {api_key}"), document.to_string());
    let submit = async |client: usize, project: &str, key: &str| -> Answer {
        let headers = [
            ("authorization", bearer.as_str()),
            ("content-type", "application/json"),
            ("x-project", project),
            ("idempotency-key", key),
        ];
        connections[client / 100].post("/v1/tasks", &headers, body.clone().into()).await.unwrap()
    };

    let (accepted, refused) = (Cell::new(0), Cell::new(None));
    let flood = async |client: usize| {
        for round in (0..ROUNDS_MAX).take_while(|_| refused.get().is_none()) {
            let answer = submit(client, "flood", &format!("{client}-{round}")).await;
            if answer.status == 201 {
                accepted.set(accepted.get() + 1);
                continue;
            }
            let problem: Value = serde_json::from_slice(&answer.body).unwrap();
            assert_eq!((answer.status.as_u16(), &problem["code"]), (429, &json!("busy")), "{problem}");
            assert!(answer.headers["retry-after"].to_str().unwrap().parse::<u32>().unwrap() >= 1);
            refused.set(Some((client, round)));
        }
    };
    let quiet = async {
        for number in 0..5 {
            let answer = submit(CLIENTS, "quiet", &format!("quiet-{number}")).await;
            assert_eq!(answer.status, 201, "{answer:?}");
        }
    };
    tokio::join!(join_all((0..CLIENTS).map(flood)), quiet);
    let (client, round) = refused.get().expect("a submission was refused");

    let succeeded_in = async |project: &str| {
        all_ended(&admin).await.unwrap();
        let tasks = all_tasks(&admin).await.unwrap();
        assert_eq!(tasks.iter().find(|task| task["state"] != "succeeded"), None);
        tasks.iter().filter(|task| task["project"] == project).count()
    };
    assert_eq!(succeeded_in("flood").await, accepted.get());
    assert_eq!(succeeded_in("quiet").await, 5);

    // The refused key was not used up.
    assert_eq!(submit(client, "flood", &format!("{client}-{round}")).await.status, 201);
    assert_eq!(succeeded_in("flood").await, accepted.get() + 1);
}
