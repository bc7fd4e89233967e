//! The `local` backend's supervisor as a small program, which is cheaper to fork than `causeway run-supervisor`.

use std::path::Path;
use std::process::ExitCode;

fn main() -> ExitCode {
    match std::env::args_os().nth(1) {
        Some(flag) if flag == "--version" => {
            println!("{}", adapter_builtin::SUPERVISOR_VERSION);
            ExitCode::SUCCESS
        }
        Some(runs_dir) if !runs_dir.as_encoded_bytes().starts_with(b"-") => {
            adapter_builtin::local::supervisor::main(Path::new(&runs_dir))
        }
        _ => {
            eprintln!("causeway-run-supervisor is started by a node or a worker; see `causeway --help`");
            ExitCode::from(2)
        }
    }
}
