//! Records which image each name last stood for, so that a stored image starts while its registry is down.
//!
//! A record is named by a hash of the image's name and the task's login. A task therefore gets only an image that the
//! registry has given to the same login.

use super::reference::Reference;
use super::{IMAGES, Image};
use crate::local::folder;
use adapter_contract::vault::Secret;
use cpi::ids::ContentDigest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// How long the elements of an array rely on the registry's response to one of them.
const CONFIRMATION_TTL: Duration = Duration::from_secs(300);

/// When the registry last confirmed a name to each array. A new task always asks, so it sees a tag that has moved.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Confirmations(BTreeMap<String, SystemTime>);

impl Confirmations {
    pub fn add(&mut self, array: &str, now: SystemTime) {
        self.0.retain(|_, confirmed| is_recent(*confirmed, now));
        self.0.insert(array.to_owned(), now);
    }

    pub fn is_current(&self, array: &str, now: SystemTime) -> bool {
        self.0.get(array).is_some_and(|confirmed| is_recent(*confirmed, now))
    }
}

fn is_recent(confirmed: SystemTime, now: SystemTime) -> bool {
    now.duration_since(confirmed).is_ok_and(|age| age < CONFIRMATION_TTL)
}

/// The record of one name and login.
pub(super) struct NameRecord(PathBuf);

impl NameRecord {
    pub fn of(runs_dir: &Path, reference: &Reference, login: Option<&Secret>) -> Self {
        let login = login.map(|login| login.expose().trim_ascii()).unwrap_or_default();
        let digest = ContentDigest::of(&[format!("{reference}\n").as_bytes(), login].concat());
        Self(runs_dir.join(IMAGES).join("names").join(data_encoding::HEXLOWER.encode(&digest.0)))
    }

    pub fn read(&self) -> Option<Image> {
        folder::read_json(&self.0).ok()
    }

    /// Replaces the record atomically. The draft is in `own_folder`, because other runs may write the same record.
    pub fn write(&self, image: &Image, own_folder: &Path) -> io::Result<()> {
        self.0.parent().map(std::fs::create_dir_all).transpose()?;
        let draft = own_folder.join("name.json");
        std::fs::write(&draft, serde_json::to_vec(image)?)?;
        std::fs::rename(draft, &self.0)
    }

    pub fn remove(&self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_confirmation_serves_its_array_for_a_limited_time() {
        let now = SystemTime::now();
        let mut confirmations = Confirmations::default();
        confirmations.add("a", now);

        assert!(confirmations.is_current("a", now + CONFIRMATION_TTL / 2));
        assert!(!confirmations.is_current("b", now));
        assert!(!confirmations.is_current("a", now + CONFIRMATION_TTL));
        assert!(!confirmations.is_current("a", now - Duration::from_secs(1)), "the clock was set back");

        confirmations.add("b", now + CONFIRMATION_TTL);
        assert_eq!(confirmations.0.len(), 1);
    }

    #[test]
    fn a_record_serves_only_its_name_and_login() {
        let dir = tempfile::tempdir().unwrap();
        let record = |name: &str, login: Option<&str>| {
            let login = login.map(|text| Secret::new(text.as_bytes().to_vec()));
            NameRecord::of(dir.path(), &Reference::parse(name).unwrap(), login.as_ref())
        };
        let image = Image { id: "a".to_owned(), ..Image::default() };
        record("app", Some("ada:1")).write(&image, dir.path()).unwrap();
        assert_eq!(record("docker.io/library/app:latest", Some("ada:1\n")).read().unwrap().id, "a");
        for (name, login) in [("app", None), ("app", Some("ada:2")), ("app:2", Some("ada:1"))] {
            assert!(record(name, login).read().is_none(), "{name} {login:?}");
        }
        record("app", Some("ada:1")).remove();
        assert!(record("app", Some("ada:1")).read().is_none());
    }
}
