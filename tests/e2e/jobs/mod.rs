//! Jobs as people write them: files, secrets, checkpoints, arrays, logs, containers and accelerators.

mod arrays;
mod checkpoints;
mod documents;
mod files;
mod machines;
mod secrets;
