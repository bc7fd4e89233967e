//! The `local` backend as a plugin. With `run-supervisor FOLDER`, acts as the supervisor of its runs instead.

use adapter_builtin::local::{LocalBackend, supervisor};
use std::path::Path;
use std::process::ExitCode;

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    match (arguments.next(), arguments.next()) {
        (Some(verb), Some(folder)) if verb == "run-supervisor" => supervisor::main(Path::new(&folder)),
        _ => adapter_protocol::plugin::main(LocalBackend),
    }
}
