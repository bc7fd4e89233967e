//! Loads the search catalog of a large registry in the background, so that the first search does not wait for it.

use crate::handle::{Inner, RegistryHandle};
use consensus_base::shared::WeakShared;
use consensus_registry::RegistryReader;
use std::time::Duration;

/// The catalog is loaded only after this long without a write, so that it does not slow an import or a catch-up.
const QUIET: Duration = Duration::from_secs(1);

/// Checks the catalog once in each pause between writes. Ends when the handle is dropped.
pub(super) async fn warm(inner: WeakShared<Inner>) {
    let Some(mut applied) = inner.upgrade().map(|inner| inner.shared.applied.subscribe()) else { return };
    loop {
        applied.mark_unchanged();
        tokio::time::sleep(QUIET).await;
        match applied.has_changed() {
            Ok(true) => continue,
            Ok(false) => {}
            Err(_) => return,
        }
        let reader = inner.upgrade().map(|inner| RegistryHandle { inner }.reader());
        if let Some(reader) = reader.filter(RegistryReader::is_catalog_cold) {
            let _ = tokio::task::spawn_blocking(move || reader.load_catalog()).await;
        }
        if applied.changed().await.is_err() {
            return;
        }
    }
}
