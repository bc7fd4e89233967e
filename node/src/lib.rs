//! The `causeway` program. This crate only assembles the feature crates below this folder: `app` starts and stops them, `http`
//! merges their routes, and `cli` parses the command line.

pub mod app;
pub mod cli;
pub mod http;
#[cfg(test)]
mod tests;

/// The commit that the program is built from, or `unknown`.
fn commit() -> &'static str {
    node_portal::stamp::stamp().map_or(env!("BUILT_FROM_COMMIT"), |stamp| stamp.commit)
}
