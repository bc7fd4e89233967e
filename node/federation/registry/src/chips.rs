//! Relates the identifier of a chip to that of its pool. Only chips that were registered by hand are in the registry.

use async_trait::async_trait;
use cpi::identifier::Cpi;
use cpi::ids::{ContentDigest, StableKey};
use node_api::chips::ResolvedChip;
use node_api::problem::ApiError;

const ANY: &str = "ANY";

/// Resolves chips at their owners.
#[async_trait]
pub trait ChipResolver: Send + Sync {
    /// Returns a result for each of `chips`, in their order. Calls each owner once.
    async fn resolve(&self, chips: Vec<Cpi>) -> Vec<Result<ResolvedChip, ApiError>>;
}

/// Parses `text` if it is the identifier of one chip.
pub fn as_chip(text: &str) -> Option<Cpi> {
    Cpi::parse(text).ok().filter(|cpi| cpi.path().is_some_and(|path| path.chip_uid != ANY))
}

/// The keys that the identifier of a path's pool may have: first without a path, then with the same chip type or model.
/// Empty unless the path is more specific than `ANY/ANY/ANY`.
pub fn parent_keys(cpi: &Cpi) -> impl Iterator<Item = StableKey> {
    let paths = cpi.path().filter(|path| !path.is_whole_pool()).into_iter().flat_map(|path| {
        let kind = path.chip_type;
        let model = path.chip_model;
        [None, Some((kind, ANY)), Some((kind, model)), Some((ANY, model))]
    });

    // A projection ends with the path's last three fields.
    paths.map(move |path| {
        let projection = cpi.identity_projection();
        let pool = projection.rsplitn(4, '|').last().unwrap_or_default();
        let path = path.map(|(kind, model)| format!("|{kind}|{model}|{ANY}")).unwrap_or_default();

        let digest = ContentDigest::of(format!("{pool}{path}").as_bytes());
        StableKey(std::array::from_fn(|at| digest.0[at]))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chip_leads_to_its_pool_whatever_path_that_has() {
        let pool =
            "cpi:1:PCAUSEWAY-GI6450-G210200-B01.IC-CT-1100PF16-8P-800G-NVH800S80_1024.GP-INX8480P-112-2048G-30T-128";
        let with = |path: &str| Cpi::seal(&format!("{pool}{path}~PNHPC01")).unwrap();
        let parents: Vec<_> = parent_keys(&with("/NGPU3/GPU/NVH800S80/S1")).collect();

        for path in ["", "/NHEAD/ANY/ANY/ANY", "/NHEAD/GPU/ANY/ANY", "/NHEAD/GPU/NVH800S80/ANY"] {
            assert!(parents.contains(&with(path).stable_key()), "{path}");
        }
        assert_eq!(parent_keys(&with("/NHEAD/ANY/ANY/ANY")).count(), 0);
    }
}
