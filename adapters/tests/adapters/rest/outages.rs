//! A provider that refuses the secret, is down behind a proxy, or has chips that the dictionary lacks.

use super::error_of;
use crate::orchard::{CLIENT_SECRET, Faults, Site, shell};
use adapter_contract::contract::Adapter as _;
use adapter_contract::resources::InventoryEvent;
use adapter_contract::vault::Secret;
use cpi::reason::ReasonCode;
use serde_json::json;

fn responding(path: &str, status: u16) -> Faults {
    Faults { lies: Some((path.to_owned(), status, Vec::new())), ..Faults::default() }
}

fn requests(site: &Site, line: &str) -> usize {
    site.orchard.state().seen.iter().filter(|seen| *seen == line).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_secret_is_sent_once_until_it_changes() {
    let site = Site::new().await;
    site.vault.put("orchard-secret", Secret::new(b"wrong".to_vec())).unwrap();
    assert_eq!(error_of(site.adapter.list().await).reason.code, ReasonCode::NotPermitted);
    site.noted("not retried for 10 minutes").await;
    let before = requests(&site, "POST oauth/token");
    for _ in 0..3 {
        error_of(site.adapter.list().await);
    }
    assert_eq!(requests(&site, "POST oauth/token"), before);
    site.vault.put("orchard-secret", Secret::new(CLIENT_SECRET.into())).unwrap();
    site.adapter.list().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_basic_password_is_sent_once() {
    let basic = |rules: String| {
        let (start, end) = (rules.find("[http.auth]").unwrap(), rules.find("[http.patience]").unwrap());
        let auth = "[http.auth]\nkind = \"basic\"\ncredential = \"orchard-secret\"\n";
        let rules = format!("{}{auth}{}", &rules[..start], &rules[end..]);
        rules.replace("[http.verb.health]\nmethod = \"GET\"\n", "").replace("poll_ms = 500", "poll_ms = 60000")
    };
    let site = Site::with(basic, |_| {}).await.unwrap();
    for result in futures::future::join_all((0..3).map(|_| site.adapter.list())).await {
        assert_eq!(error_of(result).reason.code, ReasonCode::NotPermitted);
    }
    assert_eq!(requests(&site, "GET v2/jobs"), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_that_responds_with_404_makes_nothing_look_gone() {
    let site = Site::with(|rules| rules.replace("fresh_ms = 50", "fresh_ms = 0"), |_| {}).await.unwrap();
    let run = shell("sleep 60");
    site.adapter.submit(run.clone()).await.unwrap();
    site.orchard.set(responding("v2", 404));
    let servers = site.adapter.servers(false).await.map(drop);
    for error in [error_of(site.adapter.status(run.key).await), error_of(site.adapter.list().await), error_of(servers)]
    {
        assert_eq!((error.reason.code, error.retryable), (ReasonCode::AdapterDown, true), "{error}");
    }
    site.noted("health: endpoint not found").await;
    // If the provider is healthy, 404 is its way to report an empty list.
    site.orchard.set(responding("v2/jobs", 404));
    assert_eq!(site.adapter.list().await.unwrap().len(), 0);
    site.orchard.set(Faults::default());
    site.adapter.cancel(run.key, 0).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chips_are_recognised_by_name_and_an_unknown_one_keeps_its_server() {
    let site = Site::with(|rules| rules, |config| config["chip_names"] = json!({ "*": { "big": "H100 SXM" } }));
    let site = site.await.unwrap();
    let nodes = ["Tesla-T4", "big", "zeta9"].map(|name| {
        let amount = json!({ "total": 1, "free": 1 });
        json!({ "id": name, "queue": "pool", "shape": "gpu", "rack": "r", "state": "UP", "cores": amount,
            "memory_mb": amount, "disk_gb": amount, "accelerator": { "type": name, "total": 1, "free": 1 } })
    });
    let body = json!({ "nodes": nodes, "next_cursor": null }).to_string().into_bytes();
    site.orchard.set(Faults { lies: Some(("v2/nodes".to_owned(), 200, body)), ..Faults::default() });
    let (mut events, mut models) = (site.adapter.servers(false).await.unwrap(), Vec::new());
    while let Some(InventoryEvent::Server(server)) = events.recv().await {
        models.push(server.chip.unwrap().model);
    }
    assert_eq!(models, ["NVT4", "NVH100S80", "GENGPU"]);
    site.noted(r#"chip_names = { "zeta9" = "MODEL" }"#).await;
}
