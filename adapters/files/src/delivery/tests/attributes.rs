//! A restored folder equals the one that was saved.

use super::*;
use crate::checkpoint::{RESTORED_ASIDE, Selection};
use crate::store::{ChunkSource, read_archive};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, symlink};

impl ChunkSource for Store {
    fn get(&self, chunk: &Chunk) -> io::Result<Vec<u8>> {
        Ok(lock(&self.0).chunks[chunk].clone())
    }
}

#[test]
fn links_holes_modes_and_times_are_restored_from_chunks_and_from_an_archive() {
    let store = Store::default();
    let server = Server::new();
    let saved = server.path("work/ck");
    server.write("large", random(1 << 20));
    server.write("small", "1");
    fs::create_dir(saved.join("empty")).unwrap();
    fs::set_permissions(saved.join("empty"), fs::Permissions::from_mode(0o550)).unwrap();
    fs::hard_link(saved.join("large"), saved.join("large-too")).unwrap();
    fs::hard_link(saved.join("small"), saved.join("small-too")).unwrap();
    symlink("large", saved.join("last")).unwrap();

    let sparse = fs::File::create(saved.join("sparse")).unwrap();
    sparse.set_len(20 << 20).unwrap();
    sparse.write_all_at(b"data", 9_000_000).unwrap();
    sparse.sync_all().unwrap();

    let manifest = server.save(&store).manifest;
    let next = Server::new().restore(&store, 0, 1);
    let marked = manifest.with_attributes_in_headers().unwrap();
    read_archive(&marked, &store, 1, |tar| crate::archive::unpack(tar, &next.path("work"), "tar", &Default::default()))
        .unwrap();
    assert!(restore::disk_bytes(&manifest) < 2 << 20);

    let describe = |path: PathBuf| {
        let meta = path.symlink_metadata().unwrap();
        (meta.mode(), meta.modified().unwrap(), meta.nlink(), fs::read(path).ok())
    };
    for restored in [next.path("work/ck"), next.path("work/tar")] {
        for name in ["empty", "large", "large-too", "last", "small", "small-too", "sparse"] {
            assert!(describe(saved.join(name)) == describe(restored.join(name)), "{name}");
        }
        assert!(restored.join("sparse").metadata().unwrap().blocks() < 1000);
    }
}

#[test]
fn links_that_leave_the_folder_are_restored() {
    let store = Store::default();
    let server = Server::new();
    server.write("step-1/model", "1");
    symlink("/usr/bin/env", server.path("work/ck/tool")).unwrap();
    symlink(server.path("work/base"), server.path("work/ck/step-1/base")).unwrap();
    server.save(&store);

    let next = Server::new().restore(&store, 0, 1);
    Monitor::new(next.checkpoints.clone(), true, 0);
    assert_eq!(fs::read_link(next.path("work/ck/tool")).unwrap(), Path::new("/usr/bin/env"));
    assert_eq!(fs::read_link(next.path("work/ck/step-1/base")).unwrap(), Path::new("../../base"));

    let modified = |server: &Server| server.path("work/ck/step-1").metadata().unwrap().modified().unwrap();
    assert_eq!(modified(&next), modified(&server));
    assert_eq!(next.checkpoints.save(Attempt::Forced, &Vec::new).unwrap(), Outcome::Unchanged);
}

/// A run that has the inputs `code` and `a/old`, after its checkpoint was restored, if `store` has one.
fn start(store: Option<&Store>, variable: &str) -> Server {
    let mut server = Server::new();
    let work = server.path("work");
    let spools = server.folder.path().to_owned();
    fs::create_dir(work.join("a")).unwrap();
    fs::write(work.join("a/old"), "input").unwrap();
    fs::write(work.join("code"), "input").unwrap();
    if let Some(store) = store {
        let checkpoint = Restore { digest: ContentDigest([0; 32]), ranks: 1, own_shards: false, is_shared: false };
        restore::stage(&server.path("staging"), 0, &checkpoint, store).unwrap();
        restore::adopt(&server.path("staging"), &work, RESTORED_ASIDE, &spools, None).unwrap();
    }

    let checkpoint = RunCheckpoint { path: ".".to_owned(), every_ms: 1000 };
    let options = RunOptions { checkpoint: Some(checkpoint.clone()), ..Default::default() };
    let selection = Selection::of_run(&options, Some(&variable.to_owned())).unwrap();
    selection.as_ref().unwrap().prepare(&work, &spools).unwrap();

    server.checkpoints = Checkpoints::new(&work, &checkpoint, &spools, u64::MAX).in_chunks(true).selecting(selection);
    server
}

fn saved_files(server: &Server, store: &Store) -> Vec<String> {
    let manifest = server.save(store).manifest;
    let files = manifest.entries().filter(|entry| entry.content != Content::Folder);
    files.map(|entry| entry.path.display().to_string()).collect()
}

#[test]
fn the_whole_folder_is_saved_without_its_inputs_in_every_run() {
    let store = Store::default();
    let server = start(None, "{}");
    fs::write(server.path("work/a/new"), "1").unwrap();
    symlink("/usr/bin/env", server.path("work/tool")).unwrap();
    assert_eq!(saved_files(&server, &store), ["a/new", "tool"]);

    let next = start(Some(&store), "{}");
    assert_eq!(fs::read_link(next.path("work/tool")).unwrap(), Path::new("/usr/bin/env"));
    assert!(next.path("work/a/old").exists() && !next.path("work").join(RESTORED_ASIDE).exists());

    fs::write(next.path("work/code"), "changed").unwrap();
    assert_eq!(saved_files(&next, &store), ["a/new", "code", "tool"]);
}

#[test]
fn named_paths_get_exactly_what_was_saved() {
    let variable = r#"{ "paths": ["a", "ck/step"] }"#;
    let store = Store::default();
    let server = start(None, variable);
    fs::rename(server.path("work/a/old"), server.path("work/a/new")).unwrap();
    server.write("step", "7");
    server.write("other", "x");
    assert_eq!(saved_files(&server, &store), ["a/new", "ck/step"]);

    let next = start(Some(&store), variable);
    assert_eq!(next.texts(), ["step:7"]);
    assert!(next.path("work/a/new").exists() && !next.path("work/a/old").exists() && next.path("work/code").exists());
}
