//! Probes the stores, and reports what was found.

use super::{Engine, STORES_FILE, read_marker};
use crate::ObjectStore as _;
use adapter_contract::sync::lock;
use adapter_files::engine::{Backend, MARKER};
use node_api::storage::{EarlierStoreState, EngineView};
use std::io;
use std::time::{Duration, Instant};

const PROBE_FOLDER: &str = "probe";
const PROBE_BYTES: usize = 4 << 10;
/// After a failure the probe is as large as a chunk, because a full store may still take small objects.
const RECOVERY_PROBE_BYTES: usize = 1 << 20;
/// A probe that lasts longer counts as failed. Calls to a shared file system that is down may never return.
const PROBE_TIME_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Health {
    write_failure: Option<io::Error>,
    probing_since: Option<Instant>,
    /// Whether a write has found the store full since [`Self::take_shortage`].
    was_full: bool,
    /// Whether the probes' objects of earlier processes have been deleted.
    is_tidy: bool,
    /// Why an earlier store cannot be copied or emptied.
    pub move_failure: Option<String>,
}

fn copy_of(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), error.to_string())
}

impl Health {
    pub fn note_write_failure(&mut self, error: &io::Error) {
        self.was_full |= error.kind() == io::ErrorKind::StorageFull;
        self.write_failure = Some(copy_of(error));
    }

    pub fn take_shortage(&mut self) -> bool {
        std::mem::take(&mut self.was_full)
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
fn round_trip(backend: &dyn Backend, name: &str, bytes: usize) -> io::Result<()> {
    let object = rand::random::<[u8; 32]>().repeat(bytes / 32);
    backend.put(name, object.clone())?;

    if backend.get(name)? != object {
        return Err(io::Error::other("it returns other bytes than were written"));
    }
    if !backend.list(PROBE_FOLDER)?.iter().any(|listed| listed == name) {
        // SeaweedFS may remove an empty folder just as an object arrives. Only a new object brings the folder back,
        // so the next probe must not overwrite this one.
        backend.delete(name)?;
        return Err(io::Error::other("it does not list an object that was just written"));
    }
    backend.delete(name)
}

impl Engine {
    /// What the last probe, write and move have found. The artifact store adds the waiting chunks.
    pub fn status(&self) -> EngineView {
        let mut problem = lock(&self.health).check_writable().err().map(|error| error.to_string());
        if let (Some(problem), Ok(store)) = (&mut problem, self.current()) {
            problem.push_str(&format!(" (store {})", store.id));
        }
        let unknown = self.check_all_known().err().map(|error| error.to_string());

        let earlier = self.earlier_views();
        let copying = earlier.iter().filter(|store| store.state == EarlierStoreState::Copying);
        EngineView {
            url: self.settings.url.clone(),
            moving_from: copying.filter_map(|store| store.url.clone()).collect(),
            problem: problem.or(unknown).or_else(|| lock(&self.health).move_failure.clone()),
            other_owner: self.ownership.other_owner(),
            needs_check: self.ownership.needs_check(),
            waiting_chunks: 0,
            keep_deleted_s: self.keep_deleted_s,
            earlier,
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

        // Each process has an object of its own, because a copy of this node may probe the same store.
        let name = format!("{PROBE_FOLDER}/{}", self.ownership.token());
        let result = (self.current().map(drop).or_else(|_| self.attach()))
            .and_then(|()| self.renew(&self.current()?))
            .and_then(|()| self.with(&self.settings, |backend| round_trip(backend, &name, bytes)));

        let is_untidy = {
            let mut health = lock(&self.health);
            health.probing_since = None;
            match &result {
                Ok(()) => health.write_failure = None,
                Err(error) => health.note_write_failure(error),
            }
            !health.is_tidy
        };

        if is_untidy && result.is_ok() && self.may_delete() {
            let delete_all =
                |backend: &dyn Backend| backend.list(PROBE_FOLDER)?.iter().try_for_each(|left| backend.delete(left));
            let is_tidy = self.with(&self.settings, delete_all).is_ok();
            lock(&self.health).is_tidy = is_tidy;
        }
    }

    /// Renews the ownership of the earlier stores. Their failures show when they are read.
    pub fn probe_earlier(&self) {
        for store in self.earlier() {
            if let Err(error) = self.renew(&store) {
                tracing::debug!(%error, "failed to probe an earlier storage engine");
            }
        }
    }

    /// Reads the marker of the configured store, or writes it.
    fn attach(&self) -> io::Result<()> {
        let found = self.with(&self.settings, read_marker)?;
        let is_new = found.is_none();
        let id = found.unwrap_or_else(|| format!("{:016x}", rand::random::<u64>()));
        if is_new {
            self.with(&self.settings, |backend| backend.put(MARKER, format!("{id}\n").into_bytes()))?;
        }

        self.ownership.add(&id, is_new)?;
        self.record(&id)?;
        adapter_files::mirror::flush(&self.folder.join(STORES_FILE))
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

        round_trip(&store, "probe/object", PROBE_BYTES).expect_err("the object is not listed");
        round_trip(&store, "probe/object", PROBE_BYTES).expect("the folder is back");
    }
}
