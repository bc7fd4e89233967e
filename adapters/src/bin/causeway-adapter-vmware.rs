//! The `vmware` backend as a plugin: one vCenter.

use std::process::ExitCode;

fn main() -> ExitCode {
    adapter_protocol::plugin::main(adapter_platforms::vmware::VmwareBackend)
}
