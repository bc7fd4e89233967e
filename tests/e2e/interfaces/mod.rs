//! The API, the command line, the portal, the lab and the manual.

mod api;
mod docs;
mod lab;
mod overload;
mod portal;
mod terminal;
