//! The system call filter of a run: two seccomp programs, compiled by `seccompiler` from the lists in `syscalls`.
//!
//! The first program allows the listed calls, and fails all others with `ENOSYS`, so that programs fall back as on an
//! older kernel. That covers future calls, the x32 ABI, `io_uring`, and `clone3`, whose flags a filter cannot read. The
//! second fails privileged calls and new namespaces with `EPERM`. If both fail a call, the kernel returns the second's
//! error. Both kill a process that uses another architecture's calls, such as those of 32-bit x86.
//!
//! `seccompiler` emits five instructions for each call, and the kernel emulates a program for every call's number when
//! it is applied. That would take a sixth of a short run's start, so calls without rules are matched by ranges.
//!
//! Causeway creates all of a run's namespaces, including that of `user: root`, before it applies the filter. The entry
//! server is forked afterwards, so `exec` and SSH sessions inherit the filter.

use super::{sys, syscalls};
use nix::libc::{self, BPF_JEQ, BPF_JGE, BPF_JGT, BPF_JMP, BPF_RET, c_int, sock_filter};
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

/// A compiled program begins with the check of the architecture, and then loads the call's number.
const PROLOGUE: usize = 4;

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
        Ok(Self { programs: [Rules::allowing(arch).compile(arch)?, Rules::refusing().compile(arch)?] })
    }

    /// Irreversibly filters this thread and its descendants. Set `no_new_privs` first.
    pub fn apply(&self) -> io::Result<()> {
        self.programs.iter().try_for_each(|program| sys::filter_calls(program))
    }
}

/// One program. An action is the errno with which a call fails, or `None` to allow it.
struct Rules {
    /// The calls that match whatever their arguments are.
    calls: Vec<&'static str>,
    by_argument: Vec<Value>,
    on_match: Option<c_int>,
    otherwise: Option<c_int>,
}

impl Rules {
    fn allowing(arch: TargetArch) -> Self {
        let own = (arch == TargetArch::x86_64).then_some(syscalls::ALLOWED_ON_X86_64);
        let calls = syscalls::ALLOWED.iter().copied().chain(own).flat_map(str::split_whitespace).collect();
        let by_argument = vec![
            first_argument("personality", !PERSONALITIES, 0),
            first_argument("personality", u32::MAX, PERSONALITY_QUERY),
        ];

        Self { calls, by_argument, on_match: None, otherwise: Some(libc::ENOSYS) }
    }

    fn refusing() -> Self {
        let with_flag = |call, flag: c_int| first_argument(call, flag.cast_unsigned(), flag.cast_unsigned());

        let mut by_argument = Vec::new();
        for call in ["clone", "unshare"] {
            by_argument.extend(NAMESPACES.map(|flag| with_flag(call, flag)));
        }
        by_argument.push(with_flag("unshare", CLONE_NEWTIME));
        by_argument.extend(CLOSED_FAMILIES.map(|family| first_argument("socket", u32::MAX, family.cast_unsigned())));

        let calls = syscalls::NOT_PERMITTED.split_whitespace().collect();
        Self { calls, by_argument, on_match: Some(libc::EPERM), otherwise: None }
    }

    fn compile(&self, arch: TargetArch) -> io::Result<Vec<sock_filter>> {
        // Only the library knows each architecture's numbers. It compares with them in ascending order.
        let listed = self.program(&self.any_arguments(), arch)?;
        let comparisons = listed[PROLOGUE..].iter().filter(|step| u32::from(step.code) == BPF_JMP | BPF_JEQ);
        let numbers: Vec<u32> = comparisons.map(|step| step.k).collect();

        let result = self.on_match.map_or(libc::SECCOMP_RET_ALLOW, |it| libc::SECCOMP_RET_ERRNO | it.cast_unsigned());
        let step = |code: u32, k, jt, jf| sock_filter { code: code as u16, jt, jf, k };
        let ranges = numbers.chunk_by(|one, next| one + 1 == *next).flat_map(|range| {
            let from_first = step(BPF_JMP | BPF_JGE, range[0], 0, 2);
            let up_to_last = step(BPF_JMP | BPF_JGT, range[range.len() - 1], 1, 0);
            [from_first, up_to_last, step(BPF_RET, result, 0, 0)]
        });

        let mut program = self.program(&self.by_argument, arch)?;
        program.splice(PROLOGUE..PROLOGUE, ranges);
        Ok(program)
    }

    fn any_arguments(&self) -> Vec<Value> {
        self.calls.iter().map(|call| json!({ "syscall": call })).collect()
    }

    fn program(&self, rules: &[Value], arch: TargetArch) -> io::Result<Vec<sock_filter>> {
        let action = |errno: Option<c_int>| errno.map_or(json!("allow"), |errno| json!({ "errno": errno }));
        let filter = json!({ "match_action": action(self.on_match), "mismatch_action": action(self.otherwise), "filter": rules });

        let document = json!({ "run": filter }).to_string();
        let compiled = seccompiler::compile_from_json(document.as_bytes(), arch).map_err(io::Error::other)?;

        let steps = compiled.into_values().flatten();
        Ok(steps.map(|step| sock_filter { code: step.code, jt: step.jt, jf: step.jf, k: step.k }).collect())
    }
}

/// Matches `call` if the bits `mask` of its first argument are `value`. The upper 32 bits are not compared: the kernel
/// ignores or rejects them for these calls, so setting them must not evade the rule.
fn first_argument(call: &str, mask: u32, value: u32) -> Value {
    json!({ "syscall": call, "args": [{ "index": 0, "type": "dword", "op": { "masked_eq": mask }, "val": value }] })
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

    /// Runs a program on the words of a `seccomp_data`.
    fn evaluate(program: &[sock_filter], data: &[u32]) -> u32 {
        let mut at = 0;
        let mut value = 0;

        loop {
            let step = program[at];
            let branch = |holds: bool| usize::from(if holds { step.jt } else { step.jf });
            at += 1;
            match u32::from(step.code) {
                BPF_RET => return step.k,
                code if code == libc::BPF_LD | libc::BPF_ABS => value = data[step.k as usize / 4],
                code if code == libc::BPF_ALU | libc::BPF_AND => value &= step.k,
                BPF_JMP => at += step.k as usize,
                code if code == BPF_JMP | BPF_JEQ => at += branch(value == step.k),
                code if code == BPF_JMP | BPF_JGE => at += branch(value >= step.k),
                code if code == BPF_JMP | BPF_JGT => at += branch(value > step.k),
                code => panic!("unexpected instruction {code:#x}"),
            }
        }
    }

    #[test]
    fn ranges_decide_as_the_full_lists_do_in_a_fraction_of_the_instructions() {
        const X32: u32 = 0x4000_0000;
        let arguments = [0, 8, u32::MAX, libc::CLONE_NEWUSER.cast_unsigned(), libc::AF_VSOCK.cast_unsigned()];

        for (arch, audit_arch) in [(TargetArch::x86_64, 0xC000_003E), (TargetArch::aarch64, 0xC000_00B7)] {
            let mut lengths = (0, 0);
            for rules in [Rules::allowing(arch), Rules::refusing()] {
                let short = rules.compile(arch).unwrap();
                let full = rules.program(&[rules.any_arguments(), rules.by_argument.clone()].concat(), arch).unwrap();
                lengths = (lengths.0 + short.len(), lengths.1 + full.len());

                for number in (0..600).chain(X32..X32 + 600).chain([u32::MAX]) {
                    for data in arguments.map(|argument| [number, audit_arch, 0, 0, argument, 0]) {
                        assert_eq!(evaluate(&short, &data), evaluate(&full, &data), "{arch:?}: {data:?}");
                    }
                }
            }
            assert!(lengths.0 * 4 < lengths.1, "{lengths:?}");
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
