//! The dictionary of this process: its federation's active release, or the built-in one while it knows no node.
//!
//! A process belongs to at most one federation, so the release is process-wide, and [`activate`] has three callers:
//!
//! | process | source of the release |
//! |---|---|
//! | a node | the registry, before the backends start and at each new release |
//! | a plugin or worker | its node, through the gRPC service `Dictionaries` |
//! | the CLI | its node's API, in the commands that look up a name |
//!
//! Everything else calls [`active`] at each use, and keeps results only in a [`NameCache`].

use crate::sync::lock;
use cpi::dictionary::Dictionary;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex};
use tokio::sync::watch;

/// A [`NameCache`] is emptied at this size.
const CACHED_NAMES_MAX: usize = 16_384;

static RELEASE: LazyLock<watch::Sender<Option<Release>>> = LazyLock::new(|| watch::Sender::new(None));

/// A federation's active release.
#[derive(Debug, Clone)]
pub struct Release {
    /// The release as it was published.
    pub published: Arc<Dictionary>,
    /// The same with the built-in chips that it lacks. Platforms' chips keep their models in a federation that has not
    /// run `dict upgrade`. If both have a code, the federation's entry counts.
    completed: Arc<Dictionary>,
}

impl Release {
    fn new(published: Arc<Dictionary>) -> Self {
        let completed = published.upgrade().and_then(|mut document| {
            document.release = published.release();
            Dictionary::from_document(document).ok()
        });
        let completed = completed.map_or_else(|| Arc::clone(&published), Arc::new);

        Self { published, completed }
    }
}

/// The dictionary in which to look up names and codes.
pub fn active() -> Arc<Dictionary> {
    let completed = RELEASE.borrow().as_ref().map(|release| Arc::clone(&release.completed));
    completed.unwrap_or_else(Dictionary::latest)
}

/// The federation's release as it was published. `None` while this process knows no node.
pub fn published() -> Option<Arc<Dictionary>> {
    RELEASE.borrow().as_ref().map(|release| Arc::clone(&release.published))
}

/// Makes `dictionary` the federation's release. Its number may be lower than before, as after a recovery.
pub fn activate(dictionary: Arc<Dictionary>) {
    if published().is_none_or(|current| current != dictionary) {
        RELEASE.send_replace(Some(Release::new(dictionary)));
    }
}

/// Subscribes to the federation's releases.
pub fn subscribe() -> watch::Receiver<Option<Release>> {
    RELEASE.subscribe()
}

/// Caches the results of looking up names, until another release becomes active.
#[derive(Debug)]
pub struct NameCache<T>(Mutex<Entries<T>>);

#[derive(Debug)]
struct Entries<T> {
    source: Option<Arc<Dictionary>>,
    by_name: HashMap<String, T>,
}

impl<T> Default for NameCache<T> {
    fn default() -> Self {
        Self(Mutex::new(Entries { source: None, by_name: HashMap::new() }))
    }
}

impl<T: Clone> NameCache<T> {
    /// Returns the cached result for `name`, or else that of `look_up` in the active dictionary.
    pub fn get(&self, name: &str, look_up: impl FnOnce(&Dictionary) -> T) -> T {
        self.get_in(&active(), name, look_up)
    }

    fn get_in(&self, dictionary: &Arc<Dictionary>, name: &str, look_up: impl FnOnce(&Dictionary) -> T) -> T {
        let mut entries = lock(&self.0);

        let is_current = entries.source.as_ref().is_some_and(|source| Arc::ptr_eq(source, dictionary));
        if !is_current || entries.by_name.len() >= CACHED_NAMES_MAX {
            entries.source = Some(Arc::clone(dictionary));
            entries.by_name.clear();
        }

        entries.by_name.entry(name.to_owned()).or_insert_with(|| look_up(dictionary)).clone()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The successor of `base` that adds a GPU.
    pub(crate) fn with_chip(base: &Dictionary, code: &str, name: &str) -> Arc<Dictionary> {
        let mut chip = Dictionary::first().chips.get("NVH800S80").unwrap().clone();
        chip.code.code = code.to_owned();
        chip.code.name = name.to_owned();
        chip.vendor = "Acme".to_owned();
        chip.pci_id = None;

        let mut document = base.to_document();
        document.release += 1;
        document.chips.push(chip);
        Arc::new(Dictionary::from_document(document).unwrap())
    }

    #[test]
    fn a_release_keeps_its_own_entries_and_gains_the_built_in_chips_that_it_lacks() {
        let release = Release::new(with_chip(&Dictionary::first(), "NVA40", "Our own A40"));

        assert!(release.published.chips.get("GENGPU").is_none());
        assert!(release.completed.chips.get("GENGPU").is_some());
        assert_eq!(release.completed.chips.get("NVA40").unwrap().code.name, "Our own A40");
        assert_eq!(release.completed.release(), release.published.release());
    }

    #[test]
    fn cached_names_are_looked_up_again_in_a_new_release() {
        let cache = NameCache::default();
        let is_known = |dictionary: &Dictionary| !dictionary.recognise_chip("Q7000").is_empty();
        let before = Dictionary::latest();
        let after = with_chip(&before, "ACQ7000", "Acme Q7000");

        assert!(!cache.get_in(&before, "Q7000", is_known));
        assert!(!cache.get_in(&before, "Q7000", |_| true), "the result is cached");
        assert!(cache.get_in(&after, "Q7000", is_known));
    }
}
