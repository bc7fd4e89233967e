//! Streams between two folders over a real link.

use super::send::Report;
use super::{Begin, Response, receive, send};
use crate::gate::Gate;
use crate::layout::Layout;
use consensus_registry::pair::{Input, Mode};
use consensus_store::{Format, RecordBatch, Records, Table};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::sync::Arc;

struct Nodes {
    active: Layout,
    standby: Layout,
    records: Records,
    gate: Arc<Gate>,
    _folder: tempfile::TempDir,
}

fn content(layout: &Layout) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut add = |name: &str, _: &std::fs::Metadata| {
        files.insert(name.to_owned(), std::fs::read(layout.path(name)).unwrap_or_default());
        Ok(())
    };
    layout.walk("", &mut add).unwrap();
    files
}

/// Bytes that depend on `seed` and do not repeat.
fn noise(seed: u64, length: usize) -> Vec<u8> {
    let step = |state: &u64| Some(state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
    std::iter::successors(Some(seed), step).skip(2).map(|state| (state >> 56) as u8).take(length).collect()
}

impl Nodes {
    fn new() -> Self {
        Self::with_format(&Format::CURRENT)
    }

    fn with_format(format: &Format) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let [active, standby] = ["a", "b"].map(|name| Layout { root: folder.path().join(name), moved: Vec::new() });
        let (records, gate) = (Records::open_in(&active.path("records"), format).unwrap(), Arc::new(Gate::new()));
        gate.set_mode(Mode::Alone);
        records.replicate_to(gate.clone());
        Self { active, standby, records, gate, _folder: folder }
    }

    fn append(layout: &Layout, name: &str, bytes: &[u8]) {
        let path = layout.path(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::File::options().create(true).append(true).open(path).unwrap().write_all(bytes).unwrap();
    }

    fn put(&self, key: &[u8]) {
        let mut batch = RecordBatch::default();
        batch.put(Table(1), key, b"value");
        self.records.write_blocking(batch).unwrap();
    }

    /// Runs `work` once the standby is in sync, then ends the stream.
    fn in_sync(&self, work: impl FnOnce()) {
        let (from, mut to) = crate::link::connected("secret", "secret").unwrap();
        let (synced, is_synced) = std::sync::mpsc::channel();
        std::thread::scope(|scope| {
            scope.spawn(move || {
                let begin: Begin = to.receive().unwrap().0;
                receive::run(&mut to, &begin, &self.standby, || true)
            });
            let stream = scope.spawn(move || {
                let result = send::run(from, 1, (&self.active, &self.records, &self.gate), |report| match report {
                    Report::Input(Input::CaughtUp) => self.gate.set_mode(Mode::Both),
                    Report::Input(_) => synced.send(()).unwrap(),
                    Report::BacklogBytes(_) => {}
                });
                self.gate.set_mode(Mode::Alone);
                result
            });
            let work = std::panic::AssertUnwindSafe(work);
            let worked = is_synced.recv().map(|()| std::panic::catch_unwind(work));
            self.gate.set_mode(Mode::Alone);
            stream.join().unwrap().unwrap();
            worked.unwrap().unwrap();
        });
    }

    fn assert_equal(&self) {
        let (active, standby) = (content(&self.active), content(&self.standby));
        assert_eq!(active.keys().collect::<Vec<_>>(), standby.keys().collect::<Vec<_>>());
        assert!(active.iter().all(|(name, bytes)| standby[name] == *bytes), "a file differs");
    }

    fn standby_inode(&self, name: &str) -> u64 {
        self.standby.path(name).metadata().unwrap().ino()
    }
}

#[test]
fn a_returning_standby_gets_only_what_differs() {
    let nodes = Nodes::new();
    Nodes::append(&nodes.active, "artifacts/sha256/aa/large", &noise(1, 3 << 20));
    Nodes::append(&nodes.active, "audit.log", &noise(2, 200_000));
    Nodes::append(&nodes.active, "runs/local", b"stays here");
    nodes.put(b"before");
    nodes.in_sync(|| nodes.assert_equal());
    assert!(!nodes.standby.path("runs").exists());
    let inode = nodes.standby_inode("artifacts/sha256/aa/large");

    // Both sides change while they are apart.
    Nodes::append(&nodes.standby, "audit.log", b"never acknowledged");
    Nodes::append(&nodes.standby, "keys/next/old.key", b"stale");
    Nodes::append(&nodes.active, "audit.log", &noise(3, 5000));
    Nodes::append(&nodes.active, "artifacts/sha256/aa/large", &noise(4, 5000));
    nodes.put(b"apart");
    nodes.in_sync(|| nodes.put(b"together"));
    nodes.assert_equal();
    assert_eq!(nodes.standby_inode("artifacts/sha256/aa/large"), inode);
    let rows = Records::open(&nodes.standby.path("records")).unwrap().scan(Table(1), b"", None, 9).unwrap();
    assert_eq!(rows, nodes.records.scan(Table(1), b"", None, 9).unwrap());
    assert_eq!(rows.len(), 3);
}

#[test]
fn the_copy_has_the_format_of_the_active_node_and_none_of_the_standbys_rows() {
    for (active, standby) in [(Format::UNMARKED, Format::CURRENT), (Format::CURRENT, Format::UNMARKED)] {
        let nodes = Nodes::with_format(&active);
        let copy = nodes.standby.path("records");
        let mut batch = RecordBatch::default();
        batch.put(Table(1), b"stale", b"");
        Records::open_in(&copy, &standby).unwrap().write_blocking(batch).unwrap();

        nodes.in_sync(|| nodes.put(b"new"));
        let rows = Records::open_in(&copy, &active).unwrap().scan(Table(1), b"", None, 9).unwrap();
        assert_eq!(rows, [(b"new".to_vec(), b"value".to_vec())]);
    }
}

#[test]
fn a_standby_that_does_not_confirm_the_format_gets_no_rows() {
    let nodes = Nodes::new();
    let (from, mut to) = crate::link::connected("secret", "secret").unwrap();
    to.reply(&Response::Files(Vec::new())).unwrap();

    let error = send::run(from, 1, (&nodes.active, &nodes.records, &nodes.gate), drop).unwrap_err();
    assert!(error.to_string().contains("upgrade the standby to Causeway 0.6"), "{error}");
}

#[test]
fn a_standby_refuses_a_later_format_and_changes_nothing() {
    let nodes = Nodes::new();
    let (_from, mut to) = crate::link::connected("secret", "secret").unwrap();
    let format = Some("format-7-needs-causeway-0.9".to_owned());
    let begin = Begin { generation: 1, data_dir: nodes.active.root.clone(), format };

    let error = receive::run(&mut to, &begin, &nodes.standby, || true).unwrap_err();
    assert!(error.to_string().contains("upgrade the standby to Causeway 0.9"), "{error}");
    assert!(!nodes.standby.root.exists());
}

#[test]
fn a_draft_is_copied_while_it_grows_and_a_small_file_precedes_the_next_write() {
    let nodes = Nodes::new();
    nodes.in_sync(|| {
        let (draft, stored) = ("artifacts/partial/.draft-1", "artifacts/sha256/ab/cd");
        Nodes::append(&nodes.active, draft, &noise(1, 3 << 20));
        Nodes::append(&nodes.active, "artifacts/sha256/ab/other", b"");
        nodes.gate.flush(draft).unwrap();
        let inode = nodes.standby_inode(draft);
        Nodes::append(&nodes.active, draft, &noise(2, 2 << 20));
        let file = std::fs::File::options().write(true).open(nodes.active.path(draft)).unwrap();
        file.write_all_at(b"header", 0).unwrap();
        std::fs::rename(nodes.active.path(draft), nodes.active.path(stored)).unwrap();
        nodes.gate.flush("").unwrap();
        nodes.assert_equal();
        assert_eq!(nodes.standby_inode(stored), inode);

        Nodes::append(&nodes.active, "plugins/desk/run/request.json", b"{}");
        nodes.put(b"lease");
        nodes.assert_equal();
    });
}

#[test]
fn seeded_changes_of_files_are_mirrored() {
    const NAMES: [&str; 6] = ["audit.log", "audit.log.1", "keys/a/b", "keys/a/c", "artifacts/partial/d", "plugins/e"];
    let nodes = Nodes::new();
    nodes.in_sync(|| {
        for (step, draw) in (0..).zip(noise(7, 600).chunks(4)) {
            let [name, other] = [draw[0], draw[1]].map(|draw| NAMES[usize::from(draw) % NAMES.len()]);
            let path = nodes.active.path(name);
            match draw[2] % 8 {
                0..=3 => Nodes::append(&nodes.active, name, &noise(step, [10, 70_000, 1_200_000][step as usize % 3])),
                4 => drop(std::fs::rename(path, nodes.active.path(other))),
                5 => drop(std::fs::write(path, noise(step, 80_000))),
                6 => drop(std::fs::remove_file(path)),
                _ => drop(std::fs::remove_dir_all(nodes.active.path("keys/a"))),
            }
            if draw[3] % 4 == 0 {
                nodes.gate.flush("").unwrap();
                nodes.assert_equal();
            }
        }
    });
}

#[test]
fn a_full_standby_drops_only_incomplete_files_and_catches_up() {
    let nodes = Nodes::new();
    let draft = "artifacts/partial/.draft-1";
    let stored = "artifacts/sha256/ab/cd";
    Nodes::append(&nodes.active, draft, &noise(1, 200_000));
    Nodes::append(&nodes.active, stored, &noise(2, 200_000));
    nodes.in_sync(|| nodes.gate.flush(draft).unwrap());

    let orphan = "artifacts/.incoming/deleted";
    Nodes::append(&nodes.standby, orphan, b"half of a dataset");
    receive::discard_incomplete(&nodes.standby).unwrap();
    assert_eq!([draft, orphan, stored].map(|name| nodes.standby.path(name).exists()), [false, false, true]);

    nodes.in_sync(|| nodes.gate.flush(draft).unwrap());
    nodes.assert_equal();
}
