//! The `causeway` binary: daemon and command line.

mod allocator;
#[cfg(test_build)]
mod flaw;

use std::path::Path;
use std::process::ExitCode;

fn main() -> ExitCode {
    allocator::configure();

    let mut arguments = std::env::args_os();
    let program = arguments.next().unwrap_or_default();
    // `lab up` sends a copy of this program as the job's program if `causeway-demo` is not installed.
    if Path::new(&program).ends_with("causeway-demo") {
        return node_demo::main();
    }
    // Likewise, the runner gateway serves a copy if `causeway-runner` is not installed.
    if Path::new(&program).ends_with("causeway-runner") {
        return adapter_runner::program::main();
    }
    // The run supervisor forks, so it must start before any thread does.
    if arguments.next().is_some_and(|verb| verb == "run-supervisor") {
        return match arguments.next() {
            Some(folder) => adapter_builtin::local::supervisor::main(Path::new(&folder)),
            None => ExitCode::from(2),
        };
    }
    adapter_dial::tls::install_provider();

    #[cfg(test_build)]
    flaw::inject_if_named(Path::new(&program));
    #[cfg(stamped)]
    node_portal::stamp::set_stamp(node_portal::stamp::Stamp {
        commit: include_str!(concat!(env!("CAUSEWAY_STAMP"), "/commit")),
        manual: include!(concat!(env!("CAUSEWAY_STAMP"), "/manual.rs")),
    });

    node::cli::main()
}
