//! Explains why a task's program did not start, and what to change.

use std::io::{self, Read as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

const CRLF: &str = "convert its Windows line ends (CRLF) to LF, for example with dos2unix";
const MODE: &str = "set `executable: true` on its input, or start it through its interpreter";
const PYTHON: &str = "many systems have Python only as `python3`";
/// ELF machine numbers, with the names of `std::env::consts::ARCH`.
const MACHINES: [(u16, &str); 8] = [
    (3, "x86"),
    (21, "powerpc64"),
    (22, "s390x"),
    (40, "arm"),
    (62, "x86_64"),
    (183, "aarch64"),
    (243, "riscv64"),
    (258, "loongarch64"),
];

/// Describes the `error` from executing `program`, the first word of a command that starts in `folder`.
pub fn explain(program: &str, folder: &Path, error: &io::Error) -> String {
    let path = folder.join(program);
    let advice = if program.contains('/') && path.exists() {
        examine(&path)
    } else if path.is_file() {
        Some(format!("for the file in the run's folder, write `./{program}`"))
    } else if program == "python" {
        Some(PYTHON.to_owned())
    } else if program.contains(char::is_whitespace) {
        Some("`command` is a list of words; put a shell command line in `run`".to_owned())
    } else {
        path.is_symlink().then(|| "it is a link whose target is missing".to_owned())
    };
    match advice {
        Some(advice) => format!("{program}: {error}; {advice}"),
        None => format!("{program}: {error}"),
    }
}

/// Recognises a script that a shell or `env` could not start, from the exit code and the end of the run's output.
pub fn hint(exit_code: i32, output: &str) -> Option<String> {
    let carriage_returns = ["\\r': ", "\\r’: ", "\r: not found", "^M: bad interpreter", "\r: invalid option"];
    if carriage_returns.iter().any(|text| output.contains(text)) {
        Some(format!("a script cannot be read: {CRLF}"))
    } else if exit_code == 127
        && [" python: command not found", " python: not found"].iter().any(|text| output.contains(text))
    {
        Some(PYTHON.to_owned())
    } else if exit_code == 126 && output.contains("Permission denied") {
        Some(format!("a program is not executable: {MODE}"))
    } else {
        None
    }
}

fn examine(path: &Path) -> Option<String> {
    let meta = path.metadata().ok()?;
    if !meta.is_file() {
        return Some(format!("it is {}", if meta.is_dir() { "a folder" } else { "not a regular file" }));
    }
    let mut head = Vec::new();
    let file = std::fs::File::options().read(true).custom_flags(nix::libc::O_NONBLOCK).open(path);
    let content = file.and_then(|file| file.take(4096).read_to_end(&mut head)).ok().and_then(|_| content(&head));
    let mode = (meta.permissions().mode() & 0o111 == 0).then(|| format!("it is not executable: {MODE}"));
    [mode, content].into_iter().flatten().reduce(|mode, content| format!("{mode}; also {content}"))
}

fn content(head: &[u8]) -> Option<String> {
    Some(match head {
        [b'#', b'!', rest @ ..] => return interpreter(rest.split(|byte| *byte == b'\n').next()?),
        [0x7f, b'E', b'L', b'F', ..] => return elf(head),
        [] => "the file is empty".to_owned(),
        [0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
            "it starts with a byte order mark: save it as UTF-8 without BOM".to_owned()
        }
        [b'M', b'Z', ..] => "it is a Windows program: build it for Linux".to_owned(),
        [0xcf, 0xfa, 0xed, 0xfe, ..] | [0xca, 0xfe, 0xba, 0xbe, ..] => {
            "it is a macOS program: build it for Linux".to_owned()
        }
        _ if head.contains(&0) => "it is neither a script nor a Linux program".to_owned(),
        _ => "its first line names no interpreter: add a shebang such as `#!/bin/sh`".to_owned(),
    })
}

fn interpreter(line: &[u8]) -> Option<String> {
    if line.ends_with(b"\r") {
        return Some(format!("its `#!` line ends with a carriage return: {CRLF}"));
    }
    let line = String::from_utf8_lossy(line);
    let name = line.split_whitespace().next().unwrap_or_default();
    (!Path::new(name).is_file()).then(|| {
        format!("its interpreter {name:?} is not installed here: change the `#!` line, or use an `image` that has it")
    })
}

fn elf(head: &[u8]) -> Option<String> {
    let number = [*head.get(18)?, *head.get(19)?];
    let number = if head[5] == 2 { u16::from_be_bytes(number) } else { u16::from_le_bytes(number) };
    let built_for = MACHINES.iter().find(|(known, _)| *known == number).map_or("another CPU", |(_, name)| name);
    let own = std::env::consts::ARCH;
    if built_for != own {
        return Some(format!("it was built for {built_for}, and this machine's architecture is {own}"));
    }
    // The path of the dynamic loader is among the first strings.
    let mut strings = head.split(|byte| *byte == 0).filter_map(|text| std::str::from_utf8(text).ok());
    let loader = strings.find(|text| text.starts_with('/') && text.contains("/ld"))?;
    (!Path::new(loader).exists())
        .then(|| format!("its loader {loader} is not installed here: link it statically, or use an `image`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let mut own = std::fs::read("/bin/sh").unwrap();
        own.truncate(64);
        let mut foreign = own.clone();
        foreign[18..20].copy_from_slice(&258_u16.to_le_bytes());
        let musl = [&own[..], b"\0/lib/ld-none.so.1\0"].concat();
        let cases: [(&[u8], u32, &str); 8] = [
            (b"#!/bin/sh\n", 0o644, "`executable: true`"),
            (b"#!/bin/sh\r\n", 0o644, "also its `#!` line ends with a carriage return"),
            (b"#! /opt/none/python -u\n", 0o755, "\"/opt/none/python\" is not installed"),
            (b"echo\n", 0o755, "shebang"),
            (b"\xef\xbb\xbf#!/bin/sh\n", 0o755, "byte order mark"),
            (b"MZ\0", 0o755, "Windows program"),
            (&foreign, 0o755, "built for loongarch64"),
            (&musl, 0o755, "/lib/ld-none.so.1 is not installed"),
        ];
        let explained = |program| explain(program, dir.path(), &io::ErrorKind::NotFound.into());
        for (content, mode, cause) in cases {
            std::fs::write(dir.path().join("x"), content).unwrap();
            std::fs::set_permissions(dir.path().join("x"), std::fs::Permissions::from_mode(mode)).unwrap();
            assert!(explained("./x").contains(cause), "{}", explained("./x"));
        }
        assert!(explained("x").contains("write `./x`") && explained("python x").contains("`run`"));
        assert!(hint(127, "/usr/bin/env: ‘bash\\r’: No such file").is_some_and(|hint| hint.contains("CRLF")));
        assert!(explained("python").contains("`python3`"));
        assert_eq!(hint(127, "run: line 1: python: command not found").as_deref(), Some(PYTHON));
        assert_eq!(hint(1, "Permission denied"), None);
    }
}
