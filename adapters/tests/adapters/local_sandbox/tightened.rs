//! The optional parts of the sandbox: the system call filter, and closed private addresses.

use super::machine::{self, Machine, OTHER_MACHINE, User, on_machine, python};
use crate::common::request;
use adapter_builtin::local::{Network, SandboxOptions};
use nix::libc::{SYS_clone3, SYS_io_uring_setup};
use nix::mount::{MsFlags, mount};
use std::net::TcpListener;

for_both_users!(the_filter_refuses_only_what_it_should, private_addresses_are_closed_but_for_exceptions);

async fn the_filter_refuses_only_what_it_should(machine: Machine) {
    let unfiltered = machine.open(Network::Host, |_| {}).await;
    let advice = "warning: the system calls of runs are not filtered";
    assert!(unfiltered.notes().iter().any(|note| note.starts_with(advice)), "{:?}", unfiltered.notes());
    drop(unfiltered);

    let sandbox = SandboxOptions { filter_syscalls: true, ..SandboxOptions::default() };
    let adapter = machine.open_with(Network::Host, sandbox, |_| {}).await;
    assert!(adapter.notes().iter().any(|note| note == "system calls are filtered (seccomp)"), "{:?}", adapter.notes());

    let [clone3, io_uring_setup] = [SYS_clone3, SYS_io_uring_setup].map(|number| number.to_string());
    let checks = request(&["python3", "-c", include_str!("filtered.py"), &clone3, &io_uring_setup]);
    assert_eq!(machine::stdout(&adapter, checks).await, "filtered\n");
}

async fn private_addresses_are_closed_but_for_exceptions(machine: Machine) {
    let _own_service = TcpListener::bind("0.0.0.0:7000").unwrap();
    machine::serve_dns();
    let hosts = machine.home.join("hosts");
    std::fs::write(&hosts, "10.9.0.3 mirror.test\n").unwrap();
    mount(Some(&hosts), "/etc/hosts", None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();

    let script = format!(
        "assert socket.gethostbyname('other.test') == '{OTHER_MACHINE}'\n\
        for host in (1, 2, 3, 4, 5): attempt(host, lambda: socket.create_connection((f'10.9.0.{{host}}', 7000)))\n\
        attempt('public', lambda: socket.create_connection(('{OTHER_MACHINE}', 7000)))"
    );
    // The machine's own address, a name, another port, and a range.
    let exceptions = ["10.9.0.1", "mirror.test:7000", "10.9.0.4:7001", "10.9.0.5/32"].map(|text| text.parse().unwrap());

    for (close_private_addresses, expected) in [(false, "2\n3\n4\n5\npublic\n"), (true, "3\n5\npublic\n")] {
        let sandbox =
            SandboxOptions { filter_syscalls: true, close_private_addresses, private_exceptions: exceptions.to_vec() };
        let adapter = machine.open_with(Network::Outbound, sandbox, |_| {}).await;
        assert_eq!(machine::stdout(&adapter, python(&script)).await, expected);
    }
}
