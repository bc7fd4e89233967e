//! The build's commit and its manual.

use std::sync::OnceLock;

/// The parts of a build that change most often. `scripts/cargo.py` has them compiled into the program instead of its
/// libraries, so that a commit or an edit of the manual only links the program again. With plain cargo there is no
/// stamp, and the libraries contain both.
#[derive(Debug)]
pub struct Stamp {
    /// The commit that the program is built from, or `unknown`.
    pub commit: &'static str,
    /// Path in the repository and content of each file of the manual.
    pub manual: &'static [(&'static str, &'static [u8])],
}

static STAMP: OnceLock<Stamp> = OnceLock::new();

/// The program calls this before it starts a node. Only the first call has an effect.
pub fn set_stamp(stamp: Stamp) {
    let _ = STAMP.set(stamp);
}

pub fn stamp() -> Option<&'static Stamp> {
    STAMP.get()
}
