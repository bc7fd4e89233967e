//! Clients that read and revise an identifier at all nodes during an event. Their history must be linearizable.

use super::block_on;
use super::region::Region;
use super::world::World;
use anyhow::ensure;
use e2e::history::Recorder;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

const INTERVAL: Duration = Duration::from_millis(700);

/// Dropping it stops the clients.
pub struct RegistryClients {
    recorder: Arc<Recorder>,
    clients: JoinSet<()>,
}

impl RegistryClients {
    /// Registers an identifier of the region at `owner`, and starts a client at each node.
    pub fn start(world: &World, owner: usize) -> anyhow::Result<Self> {
        let identifier = e2e::ring::identifier(owner, world.shell.number() as u64);
        world.shell.eventually(|| {
            let view = block_on(world.regions[owner].client()?.post("/v1/identifiers", json!({ "cpi": identifier })))?;
            ensure!(view["state"] == "active", "{identifier} is not committed");
            Ok(())
        })?;

        let recorder = Arc::new(Recorder::new(&identifier)?);
        let mut clients = JoinSet::new();
        for (at, region) in world.regions.iter().enumerate() {
            let client = region.client()?;
            let recorder = Arc::clone(&recorder);

            // Calls may fail during the event. The history has what is known of each.
            clients.spawn(async move {
                loop {
                    if recorder.read(&client).await.is_ok() && at == owner {
                        let _ = recorder.write(&client).await;
                    }
                    tokio::time::sleep(INTERVAL).await;
                }
            });
        }
        Ok(Self { recorder, clients })
    }

    /// Ends the history with a read at every node, so that a lost write shows, and checks it.
    pub fn finish(mut self, world: &World) -> anyhow::Result<()> {
        block_on(self.clients.shutdown());
        for region in &world.regions {
            world.shell.eventually(|| self.read(region))?;
        }
        e2e::history::check(&self.recorder.history())
    }

    fn read(&self, region: &Region) -> anyhow::Result<()> {
        block_on(self.recorder.read(&region.client()?))
    }
}
