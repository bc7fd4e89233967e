//! The machine's accelerators.

mod options;

pub use options::AcceleratorOptions;
