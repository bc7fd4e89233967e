//! Secrets of projects, and their delivery to the region that runs a task.
