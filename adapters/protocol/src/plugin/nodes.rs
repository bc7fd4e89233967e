//! A remote plugin's record of its region's nodes, and the gRPC service `Failover` that updates it.
//!
//! The record is the file `nodes.json` next to the client certificate, so a restarted plugin or worker still finds the
//! standby and refuses a replaced node. In a read-only folder it lasts as long as the process.

use super::service::Answer;
use crate::failover::{Announcement, KnownNodes};
use crate::wire::proto;
use adapter_contract::sync::lock;
use adapter_contract::vault::replace_file;
use cpi::ids::ContentDigest;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

pub(super) struct NodeRecord {
    path: PathBuf,
    /// The digest of the CA's certificate. Generations under different authorities cannot be compared.
    pub authority: ContentDigest,
    pub nodes: Mutex<KnownNodes>,
}

impl NodeRecord {
    /// Loads the record that belongs to `certificate`. `configured` are addresses separated by commas.
    pub fn open(certificate: &Path, authority: ContentDigest, configured: &str) -> Self {
        let path = certificate.with_file_name("nodes.json");
        let mut nodes = KnownNodes::new(configured.split(',').map(str::to_owned).collect());
        if let Some(saved) = read(&path, authority) {
            // No generation is older than the initial one.
            let _ = nodes.accept(saved);
        }
        Self { path, authority, nodes: Mutex::new(nodes) }
    }

    /// Blocks on the disk if the announcement is new.
    fn accept(&self, announcement: Announcement) -> Result<(), String> {
        let mut nodes = lock(&self.nodes);
        let is_new = nodes.accept(announcement).map_err(|old| {
            format!("{old}; if that node is gone for good, delete {} and restart this program", self.path.display())
        })?;
        if is_new {
            let generation = nodes.latest().generation;
            let addresses = nodes.addresses();
            let saved =
                json!({ "authority": self.authority.to_string(), "generation": generation, "addresses": addresses });
            if let Err(error) = replace_file(&self.path, saved.to_string().as_bytes()) {
                eprintln!(
                    "cannot write {}: {error}; after a restart, only --dial names the nodes",
                    self.path.display()
                );
            }
        }
        Ok(())
    }
}

fn read(path: &Path, authority: ContentDigest) -> Option<Announcement> {
    let saved: Value = serde_json::from_slice(&std::fs::read(path).ok()?).ok()?;
    if saved["authority"].as_str()? != authority.to_string() {
        return None;
    }
    let addresses = serde_json::from_value(saved["addresses"].clone()).ok()?;
    Some(Announcement { generation: saved["generation"].as_u64()?, addresses })
}

/// The service on one connection.
pub(super) struct FailoverService {
    pub record: Arc<NodeRecord>,
    /// Set once an announcement is accepted.
    pub is_ready: Arc<AtomicBool>,
    /// Ends the connection.
    pub close: CancellationToken,
}

#[tonic::async_trait]
impl proto::failover_server::Failover for FailoverService {
    async fn announce(&self, request: Request<Announcement>) -> Answer<proto::AnnounceReply> {
        let (record, announcement) = (Arc::clone(&self.record), request.into_inner());
        let accepted = tokio::task::spawn_blocking(move || record.accept(announcement)).await;
        if let Err(why) = accepted.map_err(|error| Status::internal(error.to_string()))? {
            eprintln!("refusing the node: {why}");
            self.close.cancel();
            return Err(Status::failed_precondition(why));
        }
        self.is_ready.store(true, Ordering::Relaxed);
        Ok(Response::new(proto::AnnounceReply {}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_survives_a_restart_but_not_a_change_of_the_authority() {
        let folder = tempfile::tempdir().unwrap();
        let open = |ca: &[u8]| NodeRecord::open(&folder.path().join("cert.pem"), ContentDigest::of(ca), "a:1");
        let announcement = |generation| Announcement { generation, addresses: vec!["b:1".to_owned()] };
        open(b"ours").accept(announcement(2)).unwrap();

        let restarted = open(b"ours");
        assert_eq!(lock(&restarted.nodes).addresses(), ["a:1", "b:1"]);
        assert!(restarted.accept(announcement(1)).unwrap_err().contains("replaced by generation 2"));

        let moved = open(b"another");
        assert_eq!(lock(&moved.nodes).addresses(), ["a:1"]);
        moved.accept(announcement(1)).unwrap();
    }

    #[test]
    fn a_node_that_took_over_is_still_dialled_after_its_predecessor_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let open = || NodeRecord::open(&folder.path().join("cert.pem"), ContentDigest::of(b"ours"), "a:1");

        let mut record = open();
        record.accept(Announcement { generation: 1, addresses: vec!["a:1".to_owned(), "b:1".to_owned()] }).unwrap();
        for _ in 0..2 {
            lock(&record.nodes).connected("b:1");
            record.accept(Announcement { generation: 2, addresses: Vec::new() }).unwrap();
            assert_eq!(lock(&record.nodes).addresses(), ["a:1", "b:1"]);

            record = open();
            assert_eq!(lock(&record.nodes).addresses(), ["a:1", "b:1"]);
        }
    }
}
