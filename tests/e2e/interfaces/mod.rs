//! The API, the command line, the portal and the lab.

mod api;
mod lab;
mod overload;
mod portal;
mod quickstart;
mod terminal;
