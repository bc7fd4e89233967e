//! The system call filter of a run: two seccomp programs, compiled by `seccompiler` from the lists in `syscalls`.
//!
//! The first program allows the listed calls, and fails all others with `ENOSYS`, so that programs fall back as on an
//! older kernel. That covers future calls, the x32 ABI, `io_uring`, and `clone3`, whose flags a filter cannot read. The
//! second fails privileged calls and new namespaces with `EPERM`. If both fail a call, the kernel returns the second's
//! error. Both kill a process that uses another architecture's calls, such as those of 32-bit x86.
//!
//! Causeway creates all of a run's namespaces, including that of `user: root`, before it applies the filter. The entry
//! server is forked afterwards, so `exec` and SSH sessions inherit the filter.

use super::{sys, syscalls};
use nix::libc::{self, c_int, sock_filter};
use seccompiler::TargetArch;
use serde_json::{Value, json};
use std::io;

const NAMESPACES: [c_int; 7] = [
    libc::CLONE_NEWCGROUP,
    libc::CLONE_NEWIPC,
    libc::CLONE_NEWNET,
    libc::CLONE_NEWNS,
    libc::CLONE_NEWPID,
    libc::CLONE_NEWUSER,
    libc::CLONE_NEWUTS,
];
/// Only `unshare` has this flag. For `clone`, the bit is part of the exit signal.
const CLONE_NEWTIME: c_int = 0x80;

/// The kernel's ciphers, and a virtual machine's channel to its hypervisor, which no network namespace confines.
const CLOSED_FAMILIES: [c_int; 2] = [libc::AF_ALG, libc::AF_VSOCK];

/// The bits that `personality` may set: `PER_LINUX32`, `UNAME26`, and `ADDR_NO_RANDOMIZE` for debuggers and sanitizers.
const PERSONALITIES: u32 = 0x8 | 0x2_0000 | 0x4_0000;
/// The argument with which `personality` only reads.
const PERSONALITY_QUERY: u32 = u32::MAX;

/// The compiled programs, in the order in which they are applied.
pub(super) struct Filter {
    programs: [Vec<sock_filter>; 2],
}

impl Filter {
    /// Compiles the filter for this program's architecture.
    pub fn native() -> io::Result<Self> {
        Self::compile(TargetArch::try_from(std::env::consts::ARCH).map_err(io::Error::other)?)
    }

    fn compile(arch: TargetArch) -> io::Result<Self> {
        let allowing = json!({
            "match_action": "allow",
            "mismatch_action": { "errno": libc::ENOSYS },
            "filter": allowed(arch),
        });
        let refusing = json!({
            "match_action": { "errno": libc::EPERM },
            "mismatch_action": "allow",
            "filter": not_permitted(),
        });

        Ok(Self { programs: [program(&allowing, arch)?, program(&refusing, arch)?] })
    }

    /// Irreversibly filters this thread and its descendants. Set `no_new_privs` first.
    pub fn apply(&self) -> io::Result<()> {
        self.programs.iter().try_for_each(|program| sys::filter_calls(program))
    }
}

fn allowed(arch: TargetArch) -> Vec<Value> {
    let mut rules: Vec<_> = syscalls::ALLOWED.iter().copied().flat_map(any_arguments).collect();
    if arch == TargetArch::x86_64 {
        rules.extend(any_arguments(syscalls::ALLOWED_ON_X86_64));
    }

    rules.push(first_argument("personality", !PERSONALITIES, 0));
    rules.push(first_argument("personality", u32::MAX, PERSONALITY_QUERY));
    rules
}

fn not_permitted() -> Vec<Value> {
    let with_flag = |call, flag: c_int| first_argument(call, flag.cast_unsigned(), flag.cast_unsigned());

    let mut rules: Vec<_> = any_arguments(syscalls::NOT_PERMITTED).collect();
    for call in ["clone", "unshare"] {
        rules.extend(NAMESPACES.map(|flag| with_flag(call, flag)));
    }
    rules.push(with_flag("unshare", CLONE_NEWTIME));
    rules.extend(CLOSED_FAMILIES.map(|family| first_argument("socket", u32::MAX, family.cast_unsigned())));
    rules
}

fn any_arguments(calls: &str) -> impl Iterator<Item = Value> {
    calls.split_whitespace().map(|call| json!({ "syscall": call }))
}

/// Matches `call` if the bits `mask` of its first argument are `value`. The upper 32 bits are not compared: the kernel
/// ignores or rejects them for these calls, so setting them must not evade the rule.
fn first_argument(call: &str, mask: u32, value: u32) -> Value {
    json!({ "syscall": call, "args": [{ "index": 0, "type": "dword", "op": { "masked_eq": mask }, "val": value }] })
}

fn program(filter: &Value, arch: TargetArch) -> io::Result<Vec<sock_filter>> {
    let document = json!({ "run": filter }).to_string();
    let compiled = seccompiler::compile_from_json(document.as_bytes(), arch).map_err(io::Error::other)?;

    let steps = compiled.into_values().flatten();
    Ok(steps.map(|step| sock_filter { code: step.code, jt: step.jt, jf: step.jf, k: step.k }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn the_filter_compiles_for_both_architectures_and_checks_which_one_calls() {
        for (arch, audit_arch) in [(TargetArch::x86_64, 0xC000_003E), (TargetArch::aarch64, 0xC000_00B7)] {
            for program in Filter::compile(arch).unwrap().programs {
                assert_eq!((program[1].k, program[2].k), (audit_arch, libc::SECCOMP_RET_KILL_PROCESS));
            }
        }
    }

    #[test]
    fn no_call_is_listed_twice() {
        let lists = syscalls::ALLOWED.iter().copied().chain([syscalls::ALLOWED_ON_X86_64, syscalls::NOT_PERMITTED]);
        let mut seen = BTreeSet::new();

        for call in lists.flat_map(str::split_whitespace) {
            assert!(seen.insert(call), "{call}");
        }
    }
}
