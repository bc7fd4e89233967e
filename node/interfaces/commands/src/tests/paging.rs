//! Lists whose pages are short, because the node limits how much it scans for one page.

use crate::{Client, Target};
use axum::Json;
use axum::extract::Query;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// Scans ten of the numbers below 100 for each page, and returns those from 25 on.
async fn page(Query(query): Query<BTreeMap<String, usize>>) -> Json<Value> {
    let from = query.get("page_token").copied().unwrap_or(0);
    let limit = query.get("limit").copied().unwrap_or(50);
    let items: Vec<usize> = (from.max(25)..(from + 10).min(100)).take(limit).collect();
    let next = items.last().map_or(from + 10, |last| last + 1);
    Json(json!({ "items": items, "next_page_token": (next < 100).then(|| next.to_string()) }))
}

#[tokio::test]
async fn a_list_is_fetched_up_to_its_limit() {
    adapter_dial::tls::install_provider();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let router = axum::Router::new().route("/numbers", axum::routing::get(page));
    let server = tokio::spawn(async move { axum::serve(listener, router).await });
    let client =
        Client::new(Target { url, key: None, ca_file: None, node: None }, Duration::from_secs(60)).expect("a client");
    for (limit, all, until) in [(Some("7"), false, 32), (None, false, 75), (Some("7"), true, 100)] {
        let list = client.list("/numbers", vec![("limit", limit.map(str::to_owned))], all).await.expect("listed");
        assert_eq!(list["items"], json!((25..until).collect::<Vec<_>>()));
        assert_eq!(list["next_page_token"], json!((until < 100).then(|| until.to_string())));
    }
    server.abort();
}
