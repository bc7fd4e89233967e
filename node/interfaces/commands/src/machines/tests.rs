//! Tests of the `machine` verbs and of drains, against a node that is a few fixed routes.

use super::terms::TermsArgs;
use super::*;
use crate::output::Format;
use crate::tests::{complete, output};
use crate::{Target, Wanted};
use axum::http::StatusCode;
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use clap::Parser;
use serde_json::{Value, json};
use std::time::Duration;

/// The machine `box` of beijing, in dalian.
pub(crate) fn machine(id: &str, state: &str) -> RentedMachine {
    complete(json!({
        "id": id, "name": "box", "origin": "beijing", "region": "dalian", "pool": "gpu", "state": state,
        "chip_model": "H800", "size": { "cpu_milli": 8000, "memory_bytes": 1_u64 << 34, "chip_milli": 2000 },
        "price_hour_micro": 10_000_000, "stopped_hour_micro": 50_000, "currency": "CNY",
    }))
}

/// Serves `router` until the test ends.
pub(crate) async fn client_of(router: Router) -> Client {
    adapter_dial::tls::install_provider();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(async move { axum::serve(listener, router).await });

    Client::new(Target { url, key: None, ca_file: None, node: None }, Duration::from_secs(60)).expect("a client")
}

fn context(timeout: Option<Duration>) -> Context {
    Context {
        output: output(Format::Name),
        wanted: Wanted::default(),
        selector: Default::default(),
        timeout,
        region_flag: None,
        remote_flag: None,
        project: None,
    }
}

/// Orders `box` at a node that responds with `accepted`, and to each poll with `later`.
async fn order(accepted: RentedMachine, later: RentedMachine, timeout: Option<Duration>) -> Result<(), CliError> {
    let router = Router::new()
        .route("/v1/machines", post(move || async move { Json(accepted) }))
        .route("/v1/machines/A", get(move || async move { Json(later) }));
    let client = client_of(router).await;

    let change = Change { verb: Verb::Create, name: "box", is_hosted: false, is_detached: false };
    change.make(&context(timeout), &client, Method::POST, "/v1/machines", Extra::default()).await
}

#[test]
fn an_offer_names_the_place_and_the_prices() {
    assert_eq!(
        show::offer_text(&machine("A", "creating")),
        "box: 2 H800, 8 cores, 16 GiB of memory in dalian, pool gpu\n\
         cost: 10.00 CNY an hour, 240.00 CNY a day; 1.20 CNY a day while stopped"
    );
}

#[test]
fn a_list_shows_the_price_of_the_present_state() {
    let day_price = |state| show::row(&output(Format::Table), &machine("A", state), &json!({}))["day_price"].clone();
    assert_eq!(["ready", "stopped", "lost"].map(day_price), [json!("240.00 CNY"), json!("1.20 CNY"), Value::Null]);

    assert_eq!(show::row(&output(Format::Json), &machine("A", "ready"), &json!({})), json!({}));
}

#[tokio::test]
async fn an_order_ends_with_its_outcome() {
    order(machine("A", "creating"), machine("A", "ready"), None).await.expect("ready");

    let failed = RentedMachine { reason: Some("no such image".to_owned()), ..machine("A", "failed") };
    let error = order(machine("A", "creating"), failed, None).await.expect_err("failed");
    assert!(error.to_string().contains("it is failed: no such image"), "{error}");
}

#[tokio::test]
async fn a_work_order_is_not_waited_for() {
    let accepted = RentedMachine { lead_time_s: Some(86_400), ..machine("A", "creating") };
    order(accepted, machine("A", "failed"), None).await.expect("it is not polled");
}

#[tokio::test]
async fn a_timeout_gives_the_reason_and_says_that_the_machine_is_charged() {
    let waiting = RentedMachine { reason: Some("sold out".to_owned()), ..machine("A", "creating") };
    let error = order(waiting.clone(), waiting, Some(Duration::from_millis(1))).await.expect_err("timed out");

    let text = error.to_string();
    assert_eq!(error.exit(), Exit::Unavailable);
    assert!(text.contains("sold out") && text.contains("goes on") && text.contains("charged"), "{text}");
}

#[tokio::test]
async fn a_deletion_is_over_when_the_machine_is_not_found() {
    let router = Router::new().route("/v1/machines/box", delete(|| async { Json(machine("A", "deleting")) }));
    let client = client_of(router).await;

    let change = Change { verb: Verb::Delete, name: "box", is_hosted: false, is_detached: false };
    change.make(&context(None), &client, Method::DELETE, &change.path(), Extra::default()).await.expect("deleted");
}

#[tokio::test]
async fn a_drain_waits_only_for_machines_that_are_not_stopped() {
    let drain = |status: StatusCode, machines: Vec<RentedMachine>| async move {
        let router = Router::new()
            .route("/v1/pools", get(|| async { Json(json!({ "items": [] })) }))
            .route("/v1/hosted-machines", get(move || async move { (status, Json(json!({ "items": machines }))) }));
        let context = context(Some(Duration::from_millis(1)));
        crate::pool::wait_until_empty(&context, &client_of(router).await, Some("gpu")).await
    };

    let error = drain(StatusCode::OK, vec![machine("RUNS", "ready"), machine("OFF", "stopped")]).await;
    let text = error.expect_err("one runs").to_string();
    assert!(text.contains("RUNS") && !text.contains("OFF"), "{text}");

    drain(StatusCode::OK, vec![machine("OFF", "stopped"), machine("GONE", "lost")]).await.expect("none runs");
    drain(StatusCode::NOT_FOUND, Vec::new()).await.expect("no such list");
    drain(StatusCode::FORBIDDEN, Vec::new()).await.expect("no permission");
}

#[test]
fn the_terms_change_only_in_what_is_given() {
    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        terms: TermsArgs,
    }
    let change = |line: &str| Line::try_parse_from(line.split(' ')).expect("parses").terms.change().map(|it| json!(it));

    assert_eq!(change("machines gpu").expect("valid"), json!({}));
    assert_eq!(
        change("machines gpu --guests no --image a --image b=c --remove-image d --no-networks").expect("valid"),
        json!({ "guests": false, "images": { "a": "a", "b": "c", "d": null }, "networks": [] })
    );
    assert!(change("machines gpu --image a --remove-image a").is_err());
}
