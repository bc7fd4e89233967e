//! Serves the web portal: a single-page application whose compressed build, in `dist`, is part of the program.
//! So is the manual, which is embedded from the repository's Markdown at build time.
//!
//! The files are public and the same for everyone, so they are served ahead of the API's middleware: they need no
//! credentials, and count towards neither rate limits nor the audit log. The application itself uses only `/v1`.

mod files;
mod moved;
pub mod routes;
pub mod stamp;
