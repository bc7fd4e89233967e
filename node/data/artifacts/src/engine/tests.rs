//! Changes of the setting and faults of a store, on folders. The end-to-end tests use a real S3 server.

use super::*;
use adapter_files::chunks::Chunk;
use adapter_files::engine::{get_direct, put_direct};
use adapter_files::store::{ChunkKey, Direct};
use std::fs;
use tempfile::TempDir;

/// Starts the engine of the region in `site` on its folder `name`.
fn start(site: &TempDir, name: &str, lost: &[String]) -> Arc<Engine> {
    let root = site.path();
    fs::create_dir_all(root.join(name)).unwrap();
    let vault = Arc::new(Vault::open(&root.join("vault"), &root.join("key")).unwrap());
    let settings =
        StorageSection { url: root.join(name).display().to_string(), lost: lost.to_vec(), ..Default::default() };

    let engine = Engine::open(root, &settings, "region", vault).unwrap().unwrap();
    engine.probe();
    engine
}

fn site_with_an_object() -> TempDir {
    let site = tempfile::tempdir().unwrap();
    start(&site, "a", &[]).put("ab/1", b"one".to_vec()).unwrap();
    site
}

#[test]
fn objects_follow_the_setting_and_stay_readable_meanwhile() {
    let site = site_with_an_object();
    let engine = start(&site, "b", &[]);
    engine.put("ab/2", b"two".to_vec()).unwrap();
    engine.empty_earlier_stores(&|| true);
    drop(engine);

    let engine = start(&site, "c", &[]);
    assert_eq!(engine.status().moving_from.len(), 2);
    assert_eq!(engine.get("ab/1").unwrap(), b"one");

    engine.empty_earlier_stores(&|| false);
    for name in ["a", "b"] {
        fs::remove_dir(site.path().join(name).join("causeway-region/ab")).unwrap();
    }
    assert!(engine.status().moving_from.is_empty());
    assert_eq!(engine.list("ab").unwrap(), ["ab/1", "ab/2"]);
    assert_eq!(engine.get("ab/2").unwrap(), b"two");
}

#[test]
fn a_store_at_a_new_address_is_not_emptied_into_itself() {
    let site = site_with_an_object();
    std::os::unix::fs::symlink("a", site.path().join("alias")).unwrap();

    let engine = start(&site, "alias", &[]);
    engine.empty_earlier_stores(&|| false);
    assert_eq!(engine.get("ab/1").unwrap(), b"one");
}

#[test]
fn an_unmounted_store_loses_nothing_and_takes_nothing_until_it_returns() {
    let site = site_with_an_object();
    fs::rename(site.path().join("a"), site.path().join("away")).unwrap();

    let engine = start(&site, "a", &[]);
    assert!(engine.status().problem.unwrap().contains("not mounted"));
    assert_eq!(engine.get("ab/1").unwrap_err().kind(), io::ErrorKind::Other);
    assert!(engine.list("ab").is_err());
    assert!(engine.put("ab/2", Vec::new()).is_err());
    assert_eq!(engine.upload_address("ab/2", 1), None);

    fs::rename(site.path().join("away"), site.path().join("a")).unwrap();
    engine.probe();
    assert_eq!(engine.status().problem, None);
    assert_eq!(engine.get("ab/1").unwrap(), b"one");
    assert_eq!(engine.get("ab/2").unwrap_err().kind(), io::ErrorKind::NotFound);
}

#[test]
fn a_broken_earlier_store_holds_up_no_deletion() {
    let site = site_with_an_object();
    fs::rename(site.path().join("a"), site.path().join("away")).unwrap();
    fs::write(site.path().join("a"), "").unwrap();

    let engine = start(&site, "b", &[]);
    engine.put("ab/2", b"two".to_vec()).unwrap();
    assert!(engine.delete("ab/1").is_err());

    engine.empty_earlier_stores(&|| false);
    engine.delete("ab/2").unwrap();
    assert!(!site.path().join("b/causeway-region/ab/2").exists());
}

#[test]
fn a_store_that_is_declared_lost_starts_empty() {
    let site = site_with_an_object();
    fs::remove_dir_all(site.path().join("a")).unwrap();
    let id = start(&site, "a", &[]).current().unwrap().id;

    let engine = start(&site, "a", &[id]);
    assert_eq!(engine.get("ab/1").unwrap_err().kind(), io::ErrorKind::NotFound);
    engine.put("ab/1", b"repaired".to_vec()).unwrap();
}

#[test]
fn a_rank_reads_only_with_the_objects_key_and_writes_only_into_a_store() {
    let site = site_with_an_object();
    let engine = start(&site, "a", &[]);
    let chunk = Chunk::of(b"shard");

    let direct = Direct { address: engine.upload_address("cd/2", 37).unwrap(), key: ChunkKey([1; 32]) };
    put_direct(&direct, b"shard").unwrap();
    assert_eq!(get_direct(&direct, &chunk).unwrap(), b"shard");
    assert!(get_direct(&Direct { key: ChunkKey([2; 32]), ..direct.clone() }, &chunk).is_err());

    let outside = Direct { address: site.path().join("a/file").display().to_string(), ..direct };
    assert!(put_direct(&outside, b"shard").is_err());
}
