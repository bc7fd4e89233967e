//! The `slurm` backend as a plugin.

use std::process::ExitCode;

fn main() -> ExitCode {
    adapter_protocol::plugin::main(adapter_platforms::slurm::SlurmBackend)
}
