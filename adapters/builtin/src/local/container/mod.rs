//! Container images.

mod options;

pub use options::ImageOptions;
