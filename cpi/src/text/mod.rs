//! Reads text files as editors and shells save them: their encoding, and YAML or JSON as a tree with positions.

mod encoding;
mod json;
mod lookalike;
mod shell;
mod tree;
mod yaml;

pub use encoding::{DecodeError, decode, decode_or_western};
pub(crate) use lookalike::{full_width_hint, is_odd_space};
pub use shell::shell_quote;
pub use tree::{Content, Documents, Entry, Node, Position, SyntaxError, parse_json, parse_yaml};
