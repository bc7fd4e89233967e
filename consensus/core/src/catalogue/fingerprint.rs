//! Hashes of the facts that decide whether a region could ever run a task. Free capacity is not among them.

use super::supply::{Catalogue, PoolEntry, PoolTerms};
use super::wire;
use crate::negotiation::Digest;
use cpi::ids::ContentDigest;
use serde::{Deserialize, Serialize};

/// Identifies a region's pools and their servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    digest: ContentDigest,
    catalogue: ContentDigest,
}

impl Fingerprint {
    pub(crate) fn of(digest: &Digest, catalogue: &Catalogue) -> Self {
        Self { digest: of_digest(digest), catalogue: of_catalogue(catalogue) }
    }

    /// Whether a view of the region has the same facts. A view that is a bare digest has no catalogue.
    pub(crate) fn matches(&self, digest: &Digest, catalogue: Option<&Catalogue>) -> bool {
        self.digest == of_digest(digest) && catalogue.is_none_or(|catalogue| self.catalogue == of_catalogue(catalogue))
    }
}

fn of_digest(digest: &Digest) -> ContentDigest {
    let mut bytes = Vec::new();
    for pool in &digest.pools {
        bytes.extend(wire::encode(&(&pool.name, pool.class, pool.commands, pool.images, &pool.identifiers)));

        for class in &pool.classes {
            let features = (class.volumes, class.gangs, class.stops_on_lapse, class.has_job_features);
            bytes.extend(wire::encode(&(&class.name, &class.chip, class.per_server, class.servers, features)));
        }
    }
    ContentDigest::of(&bytes)
}

fn of_catalogue(catalogue: &Catalogue) -> ContentDigest {
    let mut bytes = Vec::new();
    for pool in &catalogue.pools {
        // Forecasts change by themselves, and exclude no task.
        let terms = PoolTerms { outlook: None, coming: None, ..pool.terms.clone() };
        bytes.extend(wire::encode_entry(&PoolEntry { terms, ..pool.clone() }));
    }
    ContentDigest::of(&bytes)
}
