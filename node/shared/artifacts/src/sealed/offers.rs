//! The copies that peers may fetch. An offer needs no pin, and ends when its copy is dropped or the node stops.

use super::sealing::{SealedCopy, UNSTATED};
use crate::bundles::Bundle;
use crate::protocol::{ALIASES_FOLLOW, NAMING_LIST_FOLLOWS};
use crate::store::ArtifactStore;
use adapter_contract::sync::lock;
use bytes::Bytes;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_storage::encrypted::content::{Access, Ranges, Source};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// By the id that a request names in place of a task.
#[derive(Debug, Default)]
pub(crate) struct Offers(Mutex<BTreeMap<TaskId, Offer>>);

#[derive(Debug)]
struct Offer {
    copy: Weak<SealedCopy>,
    readers: Vec<MemberId>,
    used_at: Instant,
}

/// A file that is encrypted as a peer reads it.
#[derive(Clone)]
pub(crate) enum OfferedFile {
    /// A part or the manifest of an offered copy.
    Part {
        copy: Arc<SealedCopy>,
        file: usize,
    },
    Bundle(Arc<Bundle>),
}

impl OfferedFile {
    pub fn size_bytes(&self) -> u64 {
        match self {
            Self::Part { copy, file } => copy.files[*file].name.size_bytes,
            Self::Bundle(bundle) => bundle.size_bytes(),
        }
    }

    /// The code that announces its list, and the list. Blocking.
    pub fn encoded_list(&self) -> io::Result<(u8, Vec<u8>)> {
        Ok(match self {
            Self::Part { copy, file } => {
                (NAMING_LIST_FOLLOWS, [&UNSTATED.0[..], copy.files[*file].list.as_bytes()].concat())
            }
            Self::Bundle(bundle) => (ALIASES_FOLLOW, bundle.aliases()?.as_bytes().to_vec()),
        })
    }

    pub fn into_source(self) -> Source {
        Source::of_ranges(self.size_bytes(), Box::new(self))
    }
}

impl Ranges for OfferedFile {
    fn read(&self, at: u64, length: u64, _: Access) -> io::Result<Bytes> {
        match self {
            Self::Part { copy, file } => copy.read(*file, at, length),
            Self::Bundle(bundle) => bundle.read(at, length),
        }
    }
}

impl ArtifactStore {
    /// Lets `readers` fetch the manifest and the parts of `copy` under `ticket`, for as long as the caller keeps it.
    pub fn offer(&self, ticket: TaskId, readers: &[MemberId], copy: &Arc<SealedCopy>) {
        let mut offers = lock(&self.inner.offers.0);
        offers.retain(|_, offer| offer.copy.strong_count() > 0);
        offers.insert(ticket, Offer { copy: Arc::downgrade(copy), readers: readers.to_vec(), used_at: Instant::now() });
    }

    /// The time since an offer was made or a reader opened a stream for it.
    pub fn offer_idle_for(&self, ticket: TaskId) -> Option<Duration> {
        lock(&self.inner.offers.0).get(&ticket).map(|offer| offer.used_at.elapsed())
    }

    /// The file named `digest`, if it is offered to `member`.
    pub(crate) fn offered(&self, member: MemberId, ticket: TaskId, digest: &ContentDigest) -> Option<OfferedFile> {
        let mut offers = lock(&self.inner.offers.0);
        let offer = offers.get_mut(&ticket).filter(|offer| offer.readers.contains(&member))?;
        offer.used_at = Instant::now();

        let copy = offer.copy.upgrade()?;
        drop(offers);
        let file = copy.files.iter().position(|file| file.name.digest == *digest)?;
        Some(OfferedFile::Part { copy, file })
    }
}
