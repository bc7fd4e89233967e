//! The engine's background work: probing the current store, and emptying earlier ones into it.

use super::{Engine, Store, read_marker};
use crate::internal::ObjectStore as _;
use adapter_contract::sync::lock;
use adapter_files::engine::{Backend, MARKER};
use adapter_files::store::for_each;
use node_api::storage::EngineView;
use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

const PROBE_FOLDER: &str = "probe";
const PROBE_NAME: &str = "probe/object";
const PROBE_BYTES: usize = 4 << 10;
/// After a failure the probe is as large as a chunk, because a full store may still take small objects.
const RECOVERY_PROBE_BYTES: usize = 1 << 20;
/// A probe that lasts longer counts as failed. Calls to a shared file system that is down may never return.
const PROBE_TIME_MAX: Duration = Duration::from_secs(60);
const MOVING_THREADS: usize = 8;

#[derive(Default)]
pub(super) struct Health {
    write_failure: Option<io::Error>,
    probing_since: Option<Instant>,
    /// Why an earlier store cannot be emptied.
    move_failure: Option<String>,
}

fn copy_of(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), error.to_string())
}

impl Health {
    pub fn note_write_failure(&mut self, error: &io::Error) {
        self.write_failure = Some(copy_of(error));
    }

    pub fn has_failed_to_move(&self) -> bool {
        self.move_failure.is_some()
    }

    pub fn check_writable(&self) -> io::Result<()> {
        match &self.write_failure {
            Some(error) => Err(copy_of(error)),
            None if self.probing_since.is_some_and(|since| since.elapsed() > PROBE_TIME_MAX) => {
                Err(io::Error::other("the storage engine does not respond"))
            }
            None => Ok(()),
        }
    }
}

/// Uses each of the four permissions that the node needs.
fn round_trip(backend: &dyn Backend, bytes: usize) -> io::Result<()> {
    let object = rand::random::<[u8; 32]>().repeat(bytes / 32);
    backend.put(PROBE_NAME, object.clone())?;

    if backend.get(PROBE_NAME)? != object {
        return Err(io::Error::other("it returns other bytes than were written"));
    }
    if !backend.list(PROBE_FOLDER)?.iter().any(|name| name == PROBE_NAME) {
        // SeaweedFS may remove an empty folder just as an object arrives. Only a new object brings the folder back,
        // so the next probe must not overwrite this one.
        backend.delete(PROBE_NAME)?;
        return Err(io::Error::other("it does not list an object that was just written"));
    }
    backend.delete(PROBE_NAME)
}

impl Engine {
    /// What the last probe, write and move have found.
    pub fn status(&self) -> EngineView {
        let mut problem = lock(&self.health).check_writable().err().map(|error| error.to_string());
        if let (Some(problem), Ok(store)) = (&mut problem, self.current()) {
            problem.push_str(&format!(" (store {})", store.id));
        }
        let unknown = self.check_all_known().err().map(|error| error.to_string());

        EngineView {
            url: self.settings.url.clone(),
            moving_from: self.earlier().into_iter().map(|store| store.settings.url).collect(),
            problem: problem.or(unknown).or_else(|| lock(&self.health).move_failure.clone()),
        }
    }

    /// Checks the configured store, which takes objects only while its last probe has succeeded.
    pub fn probe(&self) {
        if self.is_retiring() {
            return;
        }

        let bytes = {
            let mut health = lock(&self.health);
            health.probing_since = Some(Instant::now());
            if health.write_failure.is_some() { RECOVERY_PROBE_BYTES } else { PROBE_BYTES }
        };

        let identified = match self.current() {
            Ok(store) => self.check_marker(&store),
            Err(_) => self.attach(),
        };
        let result = identified.and_then(|()| self.with(&self.settings, |backend| round_trip(backend, bytes)));

        let mut health = lock(&self.health);
        health.probing_since = None;
        health.write_failure = result.err();
    }

    /// Records the configured store: a new one, or a known one at its new address.
    fn attach(&self) -> io::Result<()> {
        let id = self.with(&self.settings, |backend| {
            if let Some(id) = read_marker(backend)? {
                return Ok(id);
            }
            let id = format!("{:016x}", rand::random::<u64>());
            backend.put(MARKER, format!("{id}\n").into_bytes())?;
            Ok(id)
        })?;

        self.change_stores(|stores| {
            stores.retain(|store| store.id != id);
            stores.push(Store { id, settings: self.settings.clone() });
        })?;
        adapter_files::mirror::flush(&self.file)
    }

    /// Moves the objects of earlier stores, and forgets each store that is empty. Returns early once `is_stopping`.
    pub fn empty_earlier_stores(&self, is_stopping: &(dyn Fn() -> bool + Sync)) {
        // Until its marker is read, the configured store may be an earlier one at a new address.
        if self.check_all_known().is_err() {
            return;
        }

        let mut failure = None;
        for store in self.earlier() {
            if let Err(error) = self.empty(&store, is_stopping) {
                failure = Some(format!("cannot empty the earlier store {}: {error}", store.id));
            }
        }
        lock(&self.health).move_failure = failure;
    }

    fn empty(&self, store: &Store, is_stopping: &(dyn Fn() -> bool + Sync)) -> io::Result<()> {
        if self.is_retiring() {
            // The artifact store takes the objects back to its disk.
            return self.check_marker(store);
        }

        for number in 0..=u8::MAX {
            let folder = format!("{number:02x}");
            let names = self.list_in(store, &folder)?;
            if names.is_empty() {
                continue;
            }

            let present = BTreeSet::from_iter(self.list_in(&self.writable()?, &folder)?);
            for_each(&names, MOVING_THREADS, &|name: &String| {
                if is_stopping() {
                    return Err(io::ErrorKind::Interrupted.into());
                }
                if !present.contains(name)
                    && let Some(object) = self.get_from(store, name)?
                {
                    self.put(name, object)?;
                }
                self.with(&store.settings, |backend| backend.delete(name))
            })?;
        }

        self.change_stores(|stores| stores.retain(|other| other.id != store.id))?;
        tracing::info!(url = store.settings.url.as_str(), "an earlier storage engine is empty and no longer used");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;

    /// A store of one object, whose folder is created only with a new object.
    struct OneFolder {
        object: Mutex<Option<Vec<u8>>>,
        listed: Mutex<Vec<String>>,
    }

    impl Backend for OneFolder {
        fn put(&self, name: &str, object: Vec<u8>) -> io::Result<()> {
            if lock(&self.object).replace(object).is_none() {
                lock(&self.listed).push(name.to_owned());
            }
            Ok(())
        }

        fn get(&self, _: &str) -> io::Result<Vec<u8>> {
            lock(&self.object).clone().ok_or_else(|| io::ErrorKind::NotFound.into())
        }

        fn delete(&self, _: &str) -> io::Result<()> {
            *lock(&self.object) = None;
            lock(&self.listed).clear();
            Ok(())
        }

        fn list(&self, _: &str) -> io::Result<Vec<String>> {
            Ok(lock(&self.listed).clone())
        }

        fn upload_address(&self, _: &str, _: u64) -> Option<String> {
            None
        }

        fn download_address(&self, _: &str) -> Option<String> {
            None
        }
    }

    #[test]
    fn an_object_that_has_lost_its_folder_fails_only_one_probe() {
        let store = OneFolder { object: Mutex::new(Some(Vec::new())), listed: Mutex::default() };

        round_trip(&store, PROBE_BYTES).expect_err("the object is not listed");
        round_trip(&store, PROBE_BYTES).expect("the folder is back");
    }
}
