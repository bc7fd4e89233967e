//! Trees are read, changed and written again.

use super::*;
use crate::projects::ProjectArtifacts;
use crate::store::ArtifactStore;
use adapter_files::folder::Manifest;
use consensus_store::Records;
use cpi::task::job::FolderInput;
use std::io::Read as _;

struct Fixture {
    artifacts: ProjectArtifacts,
    _folder: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let store = ArtifactStore::open(folder.path().join("store"), &folder.path().join("key"), 0).unwrap();
        let records = Records::open(&folder.path().join("records")).unwrap();
        Self { artifacts: ProjectArtifacts::new(store, records), _folder: folder }
    }

    fn tree(&self, files: &[(&str, &str)]) -> Tree {
        let mut tree = Tree::default();
        for (path, text) in files {
            let stored = self.artifacts.store.put_reader(&mut text.as_bytes()).unwrap();
            tree.insert(path, self.artifacts.whole_file(stored.digest, stored.size_bytes, false)).unwrap();
        }
        tree
    }

    /// Writes the tree, and reads it again.
    fn stored(&self, tree: &Tree) -> (Tree, Manifest) {
        let StoredFolder { digest, size_bytes, .. } = self.artifacts.write_tree(tree).unwrap();
        let folder = FolderInput { path: "tree".to_owned(), digest, size_bytes };
        (self.artifacts.read_tree(&folder).unwrap(), self.artifacts.store.folder_parts(&folder).unwrap())
    }

    fn text(&self, tree: &Tree, path: &str) -> String {
        let Some(TreeEntry::File(file)) = tree.get(path) else { panic!("{path} is no file") };
        let mut text = String::new();
        let name = self.artifacts.write_file(file).unwrap();
        self.artifacts.store.reader(&name).unwrap().read_to_string(&mut text).unwrap();
        text
    }
}

#[test]
fn a_changed_tree_keeps_the_parts_that_have_not_changed() {
    let fixture = Fixture::new();
    let long_path = format!("jan/{}", "n".repeat(150));
    let large = "large".repeat(100_000);
    let first = fixture.tree(&[("jan/a", "one"), ("jan/empty", ""), (&long_path, &large[..70_001]), ("large", &large)]);

    let (mut tree, before) = fixture.stored(&first);
    assert_eq!(tree.digest(), first.digest());
    assert_eq!(fixture.text(&tree, &long_path), large[..70_001]);

    tree.replace("jan-2", &fixture.tree(&[("a", "two")])).unwrap();
    let (mut tree, appended) = fixture.stored(&tree);
    assert_eq!((&appended.archives[..1], &appended.files), (&before.archives[..], &before.files));
    assert_eq!(tree.archives_of("jan-2"), [1]);

    tree.replace("jan", &fixture.tree(&[("b", "three")])).unwrap();
    let (tree, replaced) = fixture.stored(&tree);
    assert_eq!(replaced.archives[0], appended.archives[1]);
    assert_eq!(Vec::from_iter(tree.files().map(|(path, _)| path)), ["jan-2/a", "jan/b", "large"]);
    assert_eq!([fixture.text(&tree, "jan-2/a"), fixture.text(&tree.below("jan"), "b")], ["two", "three"]);
}

#[test]
fn only_different_entries_clash() {
    let fixture = Fixture::new();
    let mut tree = fixture.tree(&[("a/b", "same")]);
    let entry = |text| fixture.tree(&[("x", text)]).get("x").unwrap().clone();

    tree.insert("a/b", entry("same")).unwrap();
    for (path, clash) in [("a/b", "a/b"), ("a", "a"), ("a/b/c/d", "a/b")] {
        let error = tree.clone().insert(path, entry("other")).unwrap_err();
        assert!(matches!(error, TreeError::Clash { path } if path == clash), "{path}");
    }
}

#[test]
fn a_link_is_followed_but_cannot_leave_a_part() {
    let fixture = Fixture::new();
    let mut tree = fixture.tree(&[("blobs/1", "one")]);
    tree.insert("names/a", TreeEntry::Link("../blobs/1".to_owned())).unwrap();
    tree.insert("circle", TreeEntry::Link("circle".to_owned())).unwrap();

    let (tree, _) = fixture.stored(&tree);
    assert_eq!((tree.follow("names/a").as_deref(), tree.follow("circle")), (Some("blobs/1"), None));
    assert!(fixture.artifacts.write_tree(&tree.below("names")).unwrap_err().to_string().contains("leaves the folder"));
}
