//! The fake backend as a plugin. `--protocol 1` restricts it to that protocol version, and `--version 2.0` sets the
//! version it reports.

use adapter_builtin::fake::FakeBackend;
use std::process::ExitCode;

fn main() -> ExitCode {
    let mut backend = FakeBackend::default();
    let mut rest = Vec::new();
    let mut arguments = std::env::args_os().skip(1);
    while let Some(argument) = arguments.next() {
        let value = match argument.to_str() {
            Some("--protocol" | "--version") => arguments.next().and_then(|value| value.into_string().ok()),
            _ => {
                rest.push(argument);
                continue;
            }
        };
        match (argument.to_str(), value) {
            (Some("--version"), Some(version)) => backend.version = version,
            (_, Some(number)) if number.parse::<u32>().is_ok() => {
                let number = number.parse().expect("the number was parsed above");
                backend.protocols = (number, number);
            }
            _ => {
                eprintln!("expected --protocol NUMBER, or --version TEXT");
                return ExitCode::from(2);
            }
        }
    }
    adapter_protocol::plugin::main_with(backend, rest)
}
