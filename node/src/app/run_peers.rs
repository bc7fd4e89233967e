//! Starts the services that carry documents, secrets, images' digests and checkpoints between runs and their tasks' custodians.

use super::placement::PlacementParts;
use node_artifacts::ArtifactFetcher;
use node_runs::custodians::Custodians;
use node_secrets::Secrets;
use node_supply::plugins::Plugins;
use node_tasks::checkpoints::TaskCheckpoints;
use node_tasks::privacy::DocumentDelivery;
use node_tasks::run_peers::RunPeers;
use node_tasks::secrets::SecretDelivery;
use std::sync::Arc;

pub(super) struct RunServices {
    documents: DocumentDelivery,
    pub secrets: Arc<SecretDelivery>,
    pub checkpoints: TaskCheckpoints,
}

impl RunServices {
    pub fn new(parts: &PlacementParts, peers: RunPeers, plugins: &Plugins, fetcher: ArtifactFetcher) -> Self {
        plugins.backends().pin_images_with(node_tasks::serve_image_pins(&peers));

        let stored = Secrets::new(parts.records.clone(), Arc::clone(plugins.vault()));
        let secrets = Arc::new(SecretDelivery::new(peers.clone(), stored, Arc::clone(&parts.signing_key)));
        let documents = DocumentDelivery::start(peers.clone(), fetcher.store().clone(), &parts.stop);
        Self { documents, secrets, checkpoints: TaskCheckpoints::new(peers, fetcher) }
    }

    /// The executor's side of them.
    pub fn custodians(&self) -> Custodians {
        Custodians {
            documents: Arc::new(self.documents.clone()),
            secrets: self.secrets.clone(),
            checkpoints: Arc::new(self.checkpoints.clone()),
        }
    }
}
