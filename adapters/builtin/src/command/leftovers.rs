//! Names the processes that outlive a command, as after `nohup PROGRAM &`. The run ends with its command, so they are
//! killed, and its owner must learn why their work is missing.

use adapter_contract::job::RunSecrets;
use adapter_files::outputs::report::KilledProcesses;
use std::time::{Duration, Instant};

/// How long after the command its helpers may take to exit by themselves, as `tee` and Python's resource tracker do.
const SETTLE: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// As in logs, shorter secrets are not masked, because they occur in ordinary text.
const MASKED_BYTES_MIN: usize = 4;

/// Describes the processes that remain of a command that exited at `exited_at`. Call this just before killing them.
/// Blocks for up to a second, and not at all if there are none.
pub fn find(list: impl Fn() -> Vec<i32>, exited_at: Instant, secrets: &RunSecrets) -> Option<KilledProcesses> {
    // Causeway's own helpers, such as the entry server, are forks of this process.
    let own = std::fs::read("/proc/self/cmdline").unwrap_or_default();

    loop {
        let mut pids = list();
        pids.sort_unstable();
        let remaining: Vec<Vec<u8>> = pids.into_iter().filter_map(arguments_of).filter(|it| *it != own).collect();
        if remaining.is_empty() {
            return None;
        }

        if exited_at.elapsed() >= SETTLE {
            let mut killed = KilledProcesses::default();
            killed.add(remaining.len() as u64, remaining.iter().map(|arguments| shown(arguments, secrets)).collect());
            return Some(killed);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// `None` if the process has exited.
fn arguments_of(pid: i32) -> Option<Vec<u8>> {
    let arguments = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    if !arguments.is_empty() {
        return Some(arguments);
    }

    // A zombie has no arguments, and neither has a process in the middle of an exec. Its name stands in for them.
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    if field("State:")?.starts_with(['Z', 'X']) {
        return None;
    }
    Some(field("Name:")?.as_bytes().to_vec())
}

/// A command line on one line, without the run's secrets.
fn shown(arguments: &[u8], secrets: &RunSecrets) -> String {
    let mut secrets: Vec<_> = secrets.values().map(|secret| String::from_utf8_lossy(secret.expose())).collect();
    // One secret may contain another.
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));

    let mut line = String::from_utf8_lossy(arguments).into_owned();
    for word in
        secrets.iter().flat_map(|secret| secret.split_whitespace()).filter(|word| word.len() >= MASKED_BYTES_MIN)
    {
        line = line.replace(word, "***");
    }
    line.replace(char::is_control, " ").trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use adapter_contract::vault::Secret;
    use std::process::Command;

    #[test]
    fn a_process_that_stays_is_named_without_secrets() {
        let mut secrets = RunSecrets::default();
        secrets.env.insert("TOKEN".to_owned(), Secret::new(b"654321\n".to_vec()));
        let mut stays = Command::new("sleep").args(["600", "654321"]).spawn().unwrap();
        let mut exits = Command::new("true").spawn().unwrap();
        let pids = [stays.id(), exits.id(), std::process::id()].map(u32::cast_signed);
        let has_begun = || std::fs::read(format!("/proc/{}/cmdline", pids[0])).unwrap().starts_with(b"sleep");
        while !has_begun() {
            std::thread::yield_now();
        }
        exits.wait().unwrap();

        let killed = find(|| pids.to_vec(), Instant::now(), &secrets);
        stays.kill().unwrap();
        stays.wait().unwrap();
        assert_eq!(killed, Some(KilledProcesses { count: 1, commands: vec!["sleep 600 ***".to_owned()] }));
        assert_eq!(find(|| pids.to_vec(), Instant::now(), &secrets), None);
    }
}
