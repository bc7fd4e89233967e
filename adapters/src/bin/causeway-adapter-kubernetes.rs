//! The `kubernetes` backend as a plugin.

use std::process::ExitCode;

fn main() -> ExitCode {
    adapter_protocol::plugin::main(adapter_kubernetes::KubernetesBackend)
}
