//! The runner, which a platform's job executes for each run. See `adapters/proto/causeway/run/v1/run.proto`.

use std::process::ExitCode;

fn main() -> ExitCode {
    adapter_runner::program::main()
}
