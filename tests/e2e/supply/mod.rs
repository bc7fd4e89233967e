//! Pools that are defined at run time, their import, and partners, on real nodes.

mod attributes;
mod catalogue;
mod collection;
mod credit;
mod import;
mod mail;
mod manual;
mod notifications;
mod orders;
mod partners;
mod pools;

use e2e::ring::{Ring, RingOptions, command, contains, items, shell_task, submit};
use node_cli::Client;
use serde_json::Value;

/// A ring whose configured pools have 8 cores a server, and do not use the `local` backend.
async fn ring(nodes: usize, extra: String) -> Ring {
    Ring::start(RingOptions { nodes, backend: "fake", extra, ..RingOptions::default() }).await.unwrap()
}

/// Runs the CLI on the first node, with a token or the node's key.
struct Cli<'a>(&'a Ring, Option<&'a str>);

impl Cli<'_> {
    fn run(&self, line: &str) -> std::process::Output {
        let arguments: Vec<&str> = line.split(' ').chain(["-o", "json"]).collect();
        let mut command = command(&self.0.nodes[0].data_dir, &arguments).unwrap();
        command.current_dir(self.0.folder()).envs(self.1.map(|token| ("CAUSEWAY_TOKEN", token))).output().unwrap()
    }

    #[track_caller]
    fn ok(&self, line: &str) -> Value {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    #[track_caller]
    fn fails(&self, line: &str, exit: i32, message: &str) {
        let output = self.run(line);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(exit) && error.contains(message), "{line}: {:?} {error}", output.status);
    }

    /// The `name` of each item of a list.
    fn names(&self, line: &str) -> Vec<String> {
        items(&self.ok(line)).iter().map(|item| item["name"].as_str().unwrap().to_owned()).collect()
    }
}

/// Submits a task that fits no configured pool.
async fn large_task(client: &Client, name: &str, script: &str) -> String {
    let mut document = shell_task(name, script, &[]);
    (document["resources"]["cpu"], document["max_runtime"]) = (16.into(), "10m".into());
    document["outputs"] = Value::Array(Vec::new());
    submit(client, &document, name).await.unwrap()["id"].as_str().unwrap().to_owned()
}

/// Waits until a task of the first node is held back by a closed pool.
async fn is_held_back(ring: &Ring, id: &str) {
    ring.wait_for(0, &format!("/v1/tasks/{id}/explain"), contains("pool_cordoned")).await;
}
