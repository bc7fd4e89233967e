//! Encodes a resolved identifier. Most of its text describes its pool, and is shared by all identifiers of that pool.

use cpi::dictionary::Dictionary;
use cpi::identifier::{Cpi, CpiError};
use cpi::ids::StableKey;
use cpi::resolve::{Endpoint, Status, describe_keyed, endpoint_of};
use node_api::identifiers::IdentifierView;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

/// Cached pools, of about 1.5 KiB each. The cache is emptied when it is full.
const POOLS_MAX: usize = 1024;
const RESPONSE_BYTES: usize = 4 << 10;

struct EncodedPool {
    dictionary: Arc<Dictionary>,
    attributes: Box<RawValue>,
    capabilities: Box<RawValue>,
}

/// The fields of `ResolvedView`.
#[derive(Serialize)]
struct Resolved<'a> {
    identifier: &'a IdentifierView,
    description: Description<'a>,
}

/// The fields of [`cpi::resolve::Description`].
#[derive(Serialize)]
struct Description<'a> {
    cpi: &'a str,
    key: StableKey,
    dictionary_release: u32,
    attributes: &'a RawValue,
    capabilities: &'a RawValue,
    status: Option<Status>,
    endpoint: Endpoint,
}

/// The encoded parts of descriptions, by the pool's prefix.
#[derive(Default)]
pub(super) struct EncodedPools(RwLock<BTreeMap<String, Arc<EncodedPool>>>);

pub(super) fn encode(view: &impl Serialize) -> Vec<u8> {
    let mut text = Vec::with_capacity(RESPONSE_BYTES);
    serde_json::to_writer(&mut text, view).expect("a view has only plain fields");
    text
}

impl EncodedPools {
    /// Encodes an identifier with its description, exactly as its `ResolvedView` would be.
    pub fn resolved(
        &self,
        identifier: &IdentifierView,
        (cpi, key): (&Cpi, StableKey),
        status: Option<Status>,
        dictionary: &Arc<Dictionary>,
    ) -> Result<Vec<u8>, CpiError> {
        let pool = self.pool_of(cpi, key, dictionary)?;
        let description = Description {
            cpi: cpi.as_str(),
            key,
            dictionary_release: dictionary.release(),
            attributes: &pool.attributes,
            capabilities: &pool.capabilities,
            status,
            endpoint: endpoint_of(cpi),
        };
        Ok(encode(&Resolved { identifier, description }))
    }

    fn pool_of(&self, cpi: &Cpi, key: StableKey, dictionary: &Arc<Dictionary>) -> Result<Arc<EncodedPool>, CpiError> {
        // Extensions are attributes too, but not part of the prefix.
        let is_shared = cpi.extensions().next().is_none();
        let cached = self.0.read().unwrap_or_else(PoisonError::into_inner).get(cpi.prefix()).cloned();
        if let Some(pool) = cached.filter(|pool| is_shared && Arc::ptr_eq(&pool.dictionary, dictionary)) {
            // The path has codes of its own.
            dictionary.check(cpi, None)?;
            return Ok(pool);
        }
        let described = describe_keyed(cpi, key, dictionary)?;
        let pool = Arc::new(EncodedPool {
            dictionary: Arc::clone(dictionary),
            attributes: to_raw_value(&described.attributes).expect("only plain fields"),
            capabilities: to_raw_value(&described.capabilities).expect("only plain fields"),
        });
        if is_shared {
            let mut pools = self.0.write().unwrap_or_else(PoisonError::into_inner);
            if pools.len() >= POOLS_MAX {
                pools.clear();
            }
            pools.insert(cpi.prefix().to_owned(), Arc::clone(&pool));
        }
        Ok(pool)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_api::identifiers::ResolvedView;

    #[test]
    fn the_text_is_that_of_the_view_whatever_is_cached() {
        let prefix =
            "cpi:1:PCAUSEWAY-GI6450-G210200-B01.IC-CT-1010PF16-8P-800G-NVH800S80_1024.GP-INX8480P-112-2048G-30T-128";
        let identifier = IdentifierView {
            key: String::new(),
            cpi: String::new(),
            state: "active".to_owned(),
            revision: 1,
            owner: "m1".to_owned(),
            owner_region: "dalian".to_owned(),
            index: 1,
            committed_at: None,
            successor: None,
            pending: None,
            refused: None,
            disputed: false,
            disputes: Vec::new(),
        };
        let (pools, paths) = (EncodedPools::default(), ["/N0A1/GPU/NVH800S80/S1", "/N0A2/GPU/NVUNKNOWN/S2"]);
        for dictionary in [Dictionary::first(), Dictionary::latest()] {
            for rest in ["~XA7", "", paths[0], paths[1], "~XA8", "0"] {
                let cpi = Cpi::seal(&format!("{prefix}{rest}")).unwrap();
                let expected = cpi::resolve::describe(&cpi, &dictionary).ok().map(|description| {
                    encode(&ResolvedView { identifier: identifier.clone(), description: Some(description) })
                });
                assert_eq!(expected.is_none(), rest == paths[1]);
                let found = pools.resolved(&identifier, (&cpi, cpi.stable_key()), None, &dictionary).ok();
                assert_eq!(found.map(String::from_utf8), expected.map(String::from_utf8), "{rest}");
            }
        }
    }
}
