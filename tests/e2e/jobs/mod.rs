//! Jobs as people write them: files, secrets, checkpoints, arrays, logs, containers and accelerators.

mod accelerators;
mod arrays;
mod checkpoints;
mod command;
mod containers;
mod datasets;
mod documents;
mod entering;
mod files;
mod gangs;
mod hosts;
mod hub;
mod lasting_volumes;
mod logs;
mod machines;
mod models;
mod object_storage;
mod python;
mod results;
mod retries;
mod secrets;
mod serving;
mod sizing;
mod storage;
mod transfers;
mod usage;
