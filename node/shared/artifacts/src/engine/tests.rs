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

    // This spares the test the wait after a restart. The second probe confirms the ownership.
    engine.take_over();
    for _ in 0..2 {
        engine.probe();
        engine.probe_earlier();
    }
    engine
}

fn objects_in(site: &TempDir, name: &str) -> usize {
    fs::read_dir(site.path().join(name).join("causeway-region/ab")).unwrap().count()
}

fn site_with_an_object() -> TempDir {
    let site = tempfile::tempdir().unwrap();
    start(&site, "a", &[]).put("ab/1", b"one".to_vec()).unwrap();
    site
}

#[test]
fn a_changed_setting_copies_the_objects_and_only_a_command_deletes_the_earlier_ones() {
    let site = site_with_an_object();
    let engine = start(&site, "b", &[]);
    engine.put("ab/2", b"two".to_vec()).unwrap();
    engine.move_earlier_stores(&|| true);
    drop(engine);

    let engine = start(&site, "c", &[]);
    assert_eq!(engine.status().moving_from.len(), 2);
    assert_eq!(engine.get("ab/1").unwrap(), b"one");
    assert!(engine.empty_earlier().is_err(), "they are not copied yet");

    for _ in 0..2 {
        engine.move_earlier_stores(&|| false);
    }
    assert!(engine.status().moving_from.is_empty());
    assert_eq!(["a", "b", "c"].map(|name| objects_in(&site, name)), [1, 1, 2]);
    assert_eq!(Vec::from_iter(engine.plan_emptying().unwrap().iter().map(|store| store.chunks)), [1, 1]);

    // What the new store has lost meanwhile is copied again.
    fs::remove_file(site.path().join("c/causeway-region/ab/2")).unwrap();
    engine.empty_earlier().unwrap();
    engine.move_earlier_stores(&|| false);
    assert_eq!(["a", "b", "c"].map(|name| objects_in(&site, name)), [0, 0, 2]);
    assert!(engine.status().earlier.is_empty());
    drop(engine);

    assert!(start(&site, "a", &[]).is_owner(), "an emptied store can be used again");
}

#[test]
fn a_restored_node_reads_and_writes_and_deletes_nothing() {
    let site = site_with_an_object();
    fs::remove_file(site.path().join("ownership.json")).unwrap();
    fs::write(site.path().join("restored"), "").unwrap();

    let engine = start(&site, "a", &[]);
    engine.put("ab/2", b"two".to_vec()).unwrap();
    assert!(!engine.is_owner() && !engine.may_delete() && engine.delete_all(&["ab/1".to_owned()]).is_err());
    drop(engine);

    // It owns a scratch store, but not the one that it has copied from.
    let engine = start(&site, "scratch", &[]);
    engine.move_earlier_stores(&|| false);
    engine.delete_all(&["ab/1".to_owned()]).unwrap();
    assert!(!engine.is_owner() && engine.empty_earlier().is_err());
    assert_eq!(["a", "scratch"].map(|name| objects_in(&site, name)), [2, 1]);
}

#[test]
fn the_next_probe_reveals_a_rollback_and_a_restart_does_not_forget_it() {
    let site = site_with_an_object();
    let record = site.path().join("a/causeway-region").join(ownership::RECORD_NAME);
    let earlier = fs::read(&record).unwrap();

    let engine = start(&site, "a", &[]);
    assert_eq!(engine.doubts(), 0);
    fs::remove_file(&record).unwrap();
    fs::write(&record, earlier).unwrap();
    engine.probe();
    assert_eq!((engine.doubts(), engine.take_rollbacks().len()), (1, 1));
    drop(engine);

    let engine = start(&site, "a", &[]);
    assert!(engine.status().needs_check);
    engine.checked(engine.doubts());
    assert!(!engine.status().needs_check);
}

#[test]
fn a_store_at_a_new_address_is_not_emptied_into_itself() {
    let site = site_with_an_object();
    std::os::unix::fs::symlink("a", site.path().join("alias")).unwrap();

    let engine = start(&site, "alias", &[]);
    engine.move_earlier_stores(&|| false);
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
    assert_eq!(engine.doubts(), 1, "it may have been emptied");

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

    engine.move_earlier_stores(&|| false);
    engine.delete_all(&["ab/2".to_owned()]).unwrap();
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
