//! What the commands need from each operating system: terminals, signals, disks and other programs.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub(crate) use unix::*;
#[cfg(windows)]
pub(crate) use windows::*;

/// What Ctrl-C types.
pub(crate) const INTERRUPT: u8 = 3;
