//! User ids for runs: a range that no other node of this machine uses, and one id of it per run.

use adapter_machine::UidRange;
use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// Where nodes on one machine record their ranges. A reboot clears it, along with all processes in those ranges.
const CLAIMS_DIR: &str = "/run/causeway/uids";
const FIRST: u32 = 2_000_000_000;
const RANGE: u32 = 65_536;
/// This many ranges end below 2^31. Some programs keep user ids in signed integers.
const RANGES: u32 = 2_250;
/// The id of the `nobody` user and group.
const NOBODY: u32 = 65_534;

/// Claims a range for the node that owns `runs_dir`: its previous range, or else a free one.
pub(crate) fn claim(runs_dir: &Path) -> io::Result<UidRange> {
    claim_in(Path::new(CLAIMS_DIR), runs_dir)
}

fn claim_in(claims: &Path, runs_dir: &Path) -> io::Result<UidRange> {
    std::fs::create_dir_all(claims)?;
    std::fs::set_permissions(claims, std::fs::Permissions::from_mode(0o700))?;
    // Serialize nodes, or a second one could remove the claim that the first just wrote over a stale one.
    let alone = std::fs::File::create(claims.join(".lock"))?;
    alone.lock()?;
    let owner = std::fs::canonicalize(runs_dir)?;
    let start = spread(owner.as_os_str().as_encoded_bytes()) % RANGES;
    for step in 0..RANGES {
        let slot = (start + step) % RANGES;
        let range = UidRange { first: FIRST + slot * RANGE, count: RANGE };
        let claim = claims.join(slot.to_string());
        // Link the name only after writing the content, so that no reader sees an empty claim.
        let draft = claims.join(format!(".{slot}.{}", std::process::id()));
        let mut file = std::fs::File::create(&draft)?;
        file.write_all(owner.as_os_str().as_encoded_bytes())?;
        drop(file);
        let linked = std::fs::hard_link(&draft, &claim);
        std::fs::remove_file(&draft)?;
        match linked {
            Ok(()) => return Ok(range),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
        let holder = std::fs::read(&claim).unwrap_or_default();
        if holder == owner.as_os_str().as_encoded_bytes() {
            return Ok(range);
        }
        if holder.is_empty() {
            continue;
        }
        let holder = PathBuf::from(<std::ffi::OsStr as std::os::unix::ffi::OsStrExt>::from_bytes(&holder));
        if !holder.exists() {
            // The claim is stale: its node was removed from the machine.
            std::fs::remove_file(&claim)?;
            if std::fs::write(&claim, owner.as_os_str().as_encoded_bytes()).is_ok() {
                return Ok(range);
            }
        }
    }
    Err(io::Error::other(format!("all {RANGES} ranges of user ids are claimed in {}", claims.display())))
}

fn spread(bytes: &[u8]) -> u32 {
    use sha2::Digest as _;
    let digest = sha2::Sha256::digest(bytes);
    u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
}

/// The ids in use.
#[derive(Debug)]
pub(crate) struct UidPool {
    range: UidRange,
    taken: BTreeSet<u32>,
    next: u32,
}

impl UidPool {
    pub fn new(range: UidRange) -> Self {
        Self { range, taken: BTreeSet::new(), next: 0 }
    }

    /// Returns a free id, or `None` if all are taken. Allocation is round-robin, to delay reuse.
    pub fn take(&mut self) -> Option<u32> {
        for _ in 0..self.range.count {
            let uid = self.range.first + self.next;
            self.next = (self.next + 1) % self.range.count;
            if uid != 0 && uid != NOBODY && self.taken.insert(uid) {
                return Some(uid);
            }
        }
        None
    }

    /// Takes an id outside the range, unless a run has it.
    pub fn take_given(&mut self, uid: u32) -> Option<u32> {
        self.taken.insert(uid).then_some(uid)
    }

    /// Notes that a run of an earlier process has `uid`.
    pub fn note(&mut self, uid: u32) {
        self.taken.insert(uid);
    }

    pub fn free(&mut self, uid: u32) {
        self.taken.remove(&uid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_nodes_never_share_a_range_and_one_keeps_its_own() {
        let dir = tempfile::tempdir().unwrap();
        let (claims, a, b) = (dir.path().join("claims"), dir.path().join("a"), dir.path().join("b"));
        std::fs::create_dir(&a).unwrap();
        std::fs::create_dir(&b).unwrap();
        let first = claim_in(&claims, &a).unwrap();
        let second = claim_in(&claims, &b).unwrap();
        assert_ne!(first, second);
        assert_eq!(claim_in(&claims, &a).unwrap(), first);
        assert_eq!(claim_in(&claims, &b).unwrap(), second);
    }

    #[test]
    fn of_two_nodes_one_takes_over_a_stale_claim() {
        let dir = tempfile::tempdir().unwrap();
        let home = std::fs::canonicalize(dir.path()).unwrap();
        let slot = |owner: &Path| spread(owner.as_os_str().as_encoded_bytes()) % RANGES;
        let a = home.join("a");
        let b = (0..).map(|number| home.join(format!("b{number}"))).find(|b| slot(b) == slot(&a)).unwrap();
        let claims = home.join("claims");
        for folder in [&a, &b, &claims] {
            std::fs::create_dir(folder).unwrap();
        }
        for _ in 0..20 {
            std::fs::write(claims.join(slot(&a).to_string()), "/is/gone").unwrap();
            let (claims, both) = (&claims, &std::sync::Barrier::new(2));
            let ranges = std::thread::scope(|scope| {
                let nodes = [&a, &b].map(|owner| {
                    scope.spawn(move || {
                        both.wait();
                        claim_in(claims, owner).unwrap()
                    })
                });
                nodes.map(|node| node.join().unwrap())
            });
            assert_ne!(ranges[0], ranges[1]);
        }
    }

    #[test]
    fn ids_are_unique_while_taken() {
        let mut pool = UidPool::new(UidRange { first: 10, count: 3 });
        assert_eq!([pool.take(), pool.take(), pool.take(), pool.take()], [Some(10), Some(11), Some(12), None]);
        pool.free(11);
        assert_eq!(pool.take(), Some(11));
    }
}
