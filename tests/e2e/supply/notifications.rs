//! Health alerts and messages about tasks, sent to mocks of the chat services and to a mail relay.

use super::Cli;
use super::mail::Relay;
use e2e::ring::{
    Ring, RingOptions, WAIT_TIMEOUT, contains, files_below, holds, items, shell_task, submit, timers, until,
};
use serde_json::json;
use std::io::BufRead as _;
use std::process::{Child, Command, Stdio};

struct Robots {
    folder: tempfile::TempDir,
    port: String,
    process: Child,
}

impl Robots {
    fn start() -> Self {
        let (folder, mut python) = (tempfile::tempdir().unwrap(), Command::new("/usr/bin/python3"));
        python
            .args(["-c", include_str!("../../counterparts/chat/robots.py")])
            .arg(folder.path())
            .stdout(Stdio::piped());
        let mut process = python.spawn().unwrap();
        let port = std::io::BufReader::new(process.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        Self { folder, port, process }
    }

    fn url(&self, service: &str, key: &str) -> String {
        format!("http://127.0.0.1:{}/{service}?key={key}#{service}", self.port)
    }

    /// Waits until `service` has accepted `text`, and returns all that it has.
    async fn received(&self, service: &str, text: &str) -> String {
        let read = || std::fs::read_to_string(self.folder.path().join(service)).unwrap_or_default();
        assert!(until(WAIT_TIMEOUT, || async { read().contains(text) }).await.is_ok(), "no {text:?} in {}", read());
        read()
    }
}

impl Drop for Robots {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_reaches_each_service_once_its_webhook_is_corrected() {
    let (robots, mut relay) = (Robots::start(), Relay::new("plain"));
    relay.start();
    let mut ring = Ring::start(RingOptions { nodes: 1, extra: relay.config(), ..Default::default() }).await.unwrap();
    let services = [("dingtalk", "310000"), ("wecom", "93000"), ("feishu", "19021"), ("slack", "no_service")];
    let store = |ring: &Ring, key: &str, secret: &str| {
        for (service, _) in services {
            let value = format!("{} {secret}\n", robots.url(service, key));
            ring.put_secret(0, &format!("notify/{service}"), value.as_bytes()).unwrap();
        }
    };
    store(&ring, "WRONG", "wrong");
    let cli = Cli(&ring, None);
    for (service, code) in services {
        cli.fails(&format!("webhook test {service}"), 1, code);
    }

    // A user's own secret cannot name a host in the node's network.
    std::fs::write(ring.folder().join("url"), robots.url("slack", "KEY")).unwrap();
    cli.ok("secret set MINE --from-file url");
    cli.fails("webhook test MINE", 5, "an operator adds other receivers");
    cli.fails("run -d --no-workdir --notify MINE -- true", 1, "an operator adds other receivers");
    cli.fails("run -d --no-workdir --notify TYPO -- true", 1, "has no secret TYPO");

    cli.ok("run -d --no-workdir --name quiet --notify slack --notify-when fail -- true");
    cli.ok("run -d --no-workdir --name <!here>训练 --array 0-2 --notify ann@example.com,dingtalk,wecom,feishu,slack -- false");
    assert!(relay.mail("ann@example.com", "Array <!here>训练 failed").await.contains("Elements: 3 failed"));
    ring.kill_and_restart(0).await.unwrap();
    store(&ring, "KEY", "SECtest");
    for (service, _) in services {
        let text = robots.received(service, "[Causeway r0] Array ‹!here›训练 failed").await;
        assert_eq!(text.matches("[Causeway").count(), 1, "{text}");
    }
    assert_eq!(Cli(&ring, None).ok("webhook test feishu")["format"], "feishu");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_region_is_reported_once_with_its_task_and_the_alert_closes() {
    let robots = Robots::start();
    let each = vec![format!("[alerts]\nwebhook_url = '{}'", robots.url("slack", "KEY")), String::new()];
    let mut ring =
        Ring::start(RingOptions { nodes: 2, timers: &[timers::LEASES], each, ..Default::default() }).await.unwrap();
    ring.put_secret(0, "notify/team_chat", robots.url("wecom", "KEY").as_bytes()).unwrap();
    let mut document = shell_task("long", "sleep 600", &["r1"]);
    document["notify"] = json!("TEAM_CHAT");
    let task = submit(&ring.client(0).unwrap(), &document, "long").await.unwrap();
    let id = task["id"].as_str().unwrap();
    ring.wait_for_state(0, id, "running").await;
    let stored: Vec<_> = files_below(&ring.nodes[1].data_dir.join("records")).iter().flat_map(std::fs::read).collect();
    assert_eq!(["sleep", "TEAM_CHAT"].map(|text| stored.iter().any(|bytes| holds(bytes, text))), [true, false]);

    ring.nodes[1].kill().unwrap();
    robots.received("slack", &format!("Task {id} (long)")).await;
    robots.received("wecom", "Task long ").await;
    ring.nodes[0].kill().unwrap();
    ring.nodes.iter_mut().for_each(|node| node.start().unwrap());
    ring.ready(0).await.unwrap();
    ring.wait_for(0, "/v1/alerts/1", contains(r#""closed_at":""#)).await;
    robots.received("slack", "Resolved: alert 1 (region_lost)").await;
    let alerts = items(&Cli(&ring, None).ok("alert list --kind region_lost"));
    assert_eq!((alerts.len(), &alerts[0]["tasks"]), (1, &json!([{ "id": id, "name": "long" }])));
}
