//! The command that runs a `run` script. It is an ordinary command, so every backend and release can execute it.

const LAUNCHER: [&str; 4] = [
    "/bin/sh",
    "-c",
    r#"command -v bash >/dev/null && exec bash -e -o pipefail -c "$1" run; exec /bin/sh -e -c "$1" run"#,
    "run",
];

/// The command that runs `script` with bash, or with sh where there is no bash, and stops at the first failing line.
pub fn script_command(script: &str) -> Vec<String> {
    LAUNCHER.into_iter().chain([script]).map(str::to_owned).collect()
}

/// The script of a command that [`script_command`] made.
pub fn script_of(command: &[String]) -> Option<&str> {
    let (script, launcher) = command.split_last()?;
    launcher.iter().eq(LAUNCHER.iter()).then_some(script.as_str())
}
