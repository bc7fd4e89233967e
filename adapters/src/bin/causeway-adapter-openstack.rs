//! The `openstack` backend as a plugin.

use adapter_platforms::openstack::OpenStackBackend;
use std::process::ExitCode;

fn main() -> ExitCode {
    adapter_protocol::plugin::main(OpenStackBackend)
}
