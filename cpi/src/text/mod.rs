//! Reads text files as editors and shells save them: their encoding, and YAML or JSON as a tree with positions.

mod encoding;
mod json;
mod lookalike;
mod tree;
mod yaml;

pub use encoding::{DecodeError, decode};
pub(crate) use lookalike::{full_width_hint, is_odd_space};
pub use tree::{Content, Documents, Entry, Node, Position, SyntaxError, parse_json, parse_yaml};
