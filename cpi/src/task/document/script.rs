//! The command that runs a `run` script. It is an ordinary command, so every backend and release can execute it.

/// Passes the script as an argument. Bash replaces itself with the script's last program, so the run ends with that
/// program's own exit status or signal.
const LAUNCHER: &str =
    r#"command -v bash >/dev/null && exec bash -e -o pipefail -c "$1" run; exec /bin/sh -e -c "$1" run"#;

/// Passes the script in a variable, which keeps its text out of the process list.
const HIDING_LAUNCHER: &str = concat!(
    r#"export CAUSEWAY_SCRIPT="$1"; set -- -c 'eval "unset CAUSEWAY_SCRIPT; $CAUSEWAY_SCRIPT"' run; "#,
    r#"command -v bash >/dev/null && exec bash -e -o pipefail "$@"; exec /bin/sh -e "$@""#,
);

/// Programs and libraries that search the arguments of all processes, and would find the script's own words there.
const PROCESS_SEARCHES: [&str; 5] = ["ps", "pgrep", "pkill", "psutil", "cmdline"];

/// The command that runs `script` with bash, or with sh where there is no bash, and stops at the first failing line.
pub fn script_command(script: &str) -> Vec<String> {
    let mut words = script.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let searches_processes = words.any(|word| PROCESS_SEARCHES.contains(&word));
    let launcher = if searches_processes { HIDING_LAUNCHER } else { LAUNCHER };

    ["/bin/sh", "-c", launcher, "run", script].map(str::to_owned).into()
}

/// The script of a command that [`script_command`] made.
pub fn script_of(command: &[String]) -> Option<&str> {
    let [shell, option, launcher, name, script] = command else { return None };
    let is_launcher = [LAUNCHER, HIDING_LAUNCHER].contains(&launcher.as_str());

    (shell == "/bin/sh" && option == "-c" && is_launcher && name == "run").then_some(script.as_str())
}
