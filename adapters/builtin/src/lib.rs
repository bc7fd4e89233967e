//! The backends that are built into the node: `local` runs processes on this machine, `fake` simulates runs from a script.

pub mod command;
pub mod fake;
pub mod local;
