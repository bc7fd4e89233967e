//! Gives the standby consistent copies of the registry's databases, through the mirror.
//!
//! Their files go into one mirrored pool under names that identify their content, so an unchanged table file is sent once.
//! A list, which is written after the standby has them all, turns them into a folder again.

use crate::gate::Gate;
use crate::layout::{Layout, REGISTRY_POOL, child, create_folder, found, remove, sync};
use adapter_contract::vault::replace_file;
use node_membership::witness::{COPY, MOVED};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// A compaction or a newer snapshot can change the folder while it is copied.
const ATTEMPTS: u32 = 20;

/// The pool's name of each file, by its path in the folder.
type List = BTreeMap<String, String>;

fn list_path(layout: &Layout, copy: &str) -> PathBuf {
    layout.path(&child(REGISTRY_POOL, &format!("{copy}.json")))
}

fn read_list(layout: &Layout, copy: &str) -> io::Result<Option<List>> {
    Ok(found(std::fs::read(list_path(layout, copy)))?.map(|bytes| serde_json::from_slice(&bytes)).transpose()?)
}

fn list_folder(root: &Path, folder: &str, list: &mut List) -> io::Result<()> {
    for entry in std::fs::read_dir(root.join(folder))? {
        let entry = entry?;
        let (name, file) = (entry.file_name().to_string_lossy().into_owned(), entry.metadata()?);
        if file.is_dir() {
            list_folder(root, &child(folder, &name), list)?;
        } else if !name.starts_with("LOG") && name != "LOCK" {
            let id = format!("{}-{}-{}-{}", file.ino(), file.len(), file.mtime(), file.mtime_nsec());
            list.insert(child(folder, &name), id);
        }
    }
    Ok(())
}

/// Table files never change, so they are linked. The others are copied, with their length at that moment.
fn duplicate(name: &str, from: &Path, to: &Path) -> io::Result<()> {
    if name.ends_with(".sst") && std::fs::hard_link(from, to).is_ok() {
        return Ok(());
    }
    let draft = to.with_file_name(".draft");
    std::fs::copy(from, &draft)?;
    std::fs::rename(draft, to)
}

/// Makes `folder` the standby's `copy`, which is [`COPY`] or [`MOVED`]. Blocking; one call at a time.
pub(crate) fn publish(layout: &Layout, gate: &Gate, copy: &str, folder: &Path) -> io::Result<()> {
    let pool = layout.path(REGISTRY_POOL);
    create_folder(&pool)?;
    let attempt = || -> io::Result<Option<List>> {
        let (mut list, mut after) = (List::new(), List::new());
        list_folder(folder, "", &mut list)?;
        for (name, id) in &list {
            if !pool.join(id).exists() {
                duplicate(name, &folder.join(name), &pool.join(id))?;
            }
        }
        list_folder(folder, "", &mut after)?;
        Ok((list == after).then_some(list))
    };
    let list = (0..ATTEMPTS).find_map(|_| found(attempt()).map(Option::flatten).transpose());
    let list = list.ok_or_else(|| io::Error::other(format!("{} keeps changing, or is gone", folder.display())))??;
    gate.flush(REGISTRY_POOL)?;
    replace_file(&list_path(layout, copy), &serde_json::to_vec(&list)?)?;
    gate.flush(REGISTRY_POOL)?;
    let mut used = BTreeSet::new();
    for copy in [COPY, MOVED] {
        used.insert(list_path(layout, copy));
        used.extend(read_list(layout, copy)?.unwrap_or_default().into_values().map(|id| pool.join(id)));
    }
    for entry in std::fs::read_dir(&pool)? {
        let path = entry?.path();
        if !used.contains(&path) {
            remove(&path)?;
        }
    }
    Ok(())
}

/// On a standby that takes over: creates the folders [`COPY`] and [`MOVED`], each complete or not at all.
pub(crate) fn assemble(layout: &Layout) -> io::Result<()> {
    for copy in [COPY, MOVED] {
        let Some(list) = read_list(layout, copy)? else { continue };
        let (pool, draft) = (layout.path(REGISTRY_POOL), layout.own("registry.draft"));
        remove(&draft)?;
        remove(&layout.path(copy))?;
        // A standby that was catching up may have a list without its files.
        if list.values().all(|id| pool.join(id).exists()) {
            let mut folders: BTreeSet<PathBuf> = BTreeSet::new();
            for (name, id) in &list {
                let to = draft.join(name);
                create_folder(to.parent().unwrap_or(&draft))?;
                duplicate(name, &pool.join(id), &to)?;
                sync(&to)?;
                folders.extend(to.ancestors().skip(1).take_while(|at| at.starts_with(&draft)).map(Path::to_owned));
            }
            folders.iter().try_for_each(|folder| sync(folder))?;
            found(std::fs::rename(&draft, layout.path(copy)))?;
            sync(&layout.root)?;
        }
    }
    // It belongs to one handover only.
    remove(&list_path(layout, MOVED))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_published_folder_is_assembled_again_and_unused_files_leave_the_pool() {
        let root = tempfile::tempdir().unwrap();
        let (layout, gate) = (Layout { root: root.path().to_owned(), moved: Vec::new() }, Gate::new());
        gate.set_mode(consensus_registry::pair::Mode::Alone);
        let source = layout.path("registry");
        create_folder(&source.join("log")).unwrap();
        for table in ["log/1.sst", "log/2.sst"] {
            remove(&source.join("log/1.sst")).unwrap();
            std::fs::write(source.join(table), table).unwrap();
            std::fs::write(source.join("CURRENT"), "current").unwrap();
            publish(&layout, &gate, MOVED, &source).unwrap();
        }
        assert_eq!(std::fs::read_dir(layout.path(REGISTRY_POOL)).unwrap().count(), 3);
        assemble(&layout).unwrap();
        let read = |name: &str| std::fs::read_to_string(layout.path(MOVED).join(name)).ok();
        assert_eq!([read("log/1.sst"), read("log/2.sst")], [None, Some("log/2.sst".to_owned())]);
        assert_eq!(read("CURRENT").as_deref(), Some("current"));
        assert!(!layout.path(COPY).exists());
    }
}
