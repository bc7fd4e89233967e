//! The `rest` backend as a plugin: any HTTP API that a rule file describes.

use std::process::ExitCode;

fn main() -> ExitCode {
    adapter_protocol::plugin::main(adapter_platforms::rest::RestBackend)
}
