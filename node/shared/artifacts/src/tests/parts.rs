//! The parts that ranks deliver before their checkpoint is committed.

use super::folders::run;
use crate::{ArtifactStore, PinOwner};
use adapter_contract::chunks::StoreMessage;
use adapter_contract::job::RunCheckpoint;
use adapter_files::checkpoint::{Attempt, Checkpoints, Outcome};
use adapter_files::delivery::{Descriptor, send};
use adapter_files::store::{Content, Entry, FolderManifest, Naming};
use serde_json::json;

#[test]
fn a_ranks_last_two_parts_survive_a_restart_and_go_with_their_run() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let open = || ArtifactStore::open(root.join("artifacts"), &root.join("key"), 0).unwrap();
    let checkpoint = RunCheckpoint { path: "ck".to_owned(), every_ms: 1000 };
    let checkpoints = Checkpoints::new(root, &checkpoint, root, u64::MAX).in_chunks(true);
    std::fs::create_dir(root.join("ck")).unwrap();

    let [first, _, last] = ["1", "22", "333"].map(|step| {
        std::fs::write(root.join("ck/step"), step).unwrap();
        let Ok(Outcome::Saved(found)) = checkpoints.save(Attempt::Forced, &Vec::new) else { panic!("not saved") };
        let descriptor = Descriptor::read(&found.source).unwrap().unwrap();
        send(root, descriptor.header.parts[0], open().link_for(run(1)).as_ref()).unwrap();
        descriptor
    });

    let store = open();
    assert_eq!(store.stats().count, 2);
    assert!(store.age_of_parts(run(1), &first.header.parts).is_none());
    assert!(store.age_of_parts(run(1), &last.header.parts).is_some());
    assert!(store.run_store(run(2)).commit_folder(&last.manifest, Naming::Manifest).is_err());
    let (digest, _) = store.run_store(run(1)).commit_folder(&last.manifest, Naming::Manifest).unwrap();

    store.unpin(PinOwner::Run(run(1))).unwrap();
    assert_eq!(store.stats().count, 1);
    assert!(store.verify(&digest).unwrap());
}

#[test]
fn a_rank_gets_the_manifest_that_every_release_reads() {
    let folder = tempfile::tempdir().unwrap();
    let store = ArtifactStore::open(folder.path().join("artifacts"), &folder.path().join("key"), 0).unwrap();

    let mut manifest = FolderManifest::default();
    manifest.push(&Entry::new("step-1".into(), 0o755, 1_700_000_000, Content::Folder)).unwrap();
    let (digest, _) = store.run_store(run(1)).commit_folder(&manifest, Naming::Manifest).unwrap();
    store.pin(PinOwner::Run(run(1)), [digest], []).unwrap();

    let head = json!({ "manifest": { "digest": digest, "offset": 0 } }).to_string().into_bytes();
    let body = store.link_for(run(1)).call(StoreMessage { head, body: Vec::new() }).unwrap().body;

    assert!(body.starts_with(b"\0CWTREE1"));
    assert!(FolderManifest::parse(body).unwrap().entries().eq(manifest.entries()));
}
