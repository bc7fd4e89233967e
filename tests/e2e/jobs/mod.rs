//! Jobs as people write them: files, secrets, checkpoints, arrays, logs, containers and accelerators.

mod accelerators;
mod arrays;
mod checkpoints;
mod containers;
mod documents;
mod files;
mod machines;
mod secrets;
mod logs;
mod object_storage;
