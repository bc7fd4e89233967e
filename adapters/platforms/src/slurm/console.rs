//! Reads the tail of a failed job's output file, the only evidence about a run whose runner never reported.
//!
//! The path comes from the configuration, never from Slurm. A job can put anything at that path, so only a regular file
//! with a single hard link is read.

use super::config::SlurmConfig;
use super::convert::JobStatus;
use adapter_contract::contract::{RunEnd, RunState};
use cpi::reason::Reason;
use nix::fcntl::{OFlag, open, openat};
use nix::sys::stat::Mode;
use std::fs::File;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Bytes of output that fit in a reason alongside its own text.
const TAIL_BYTES: usize = 240;
/// If a shared file system takes longer than this, the result is reported without the output.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct Console {
    pattern: String,
    /// Held while reading, so that a hung file system blocks only one thread.
    reading: Arc<tokio::sync::Mutex<()>>,
}

impl Console {
    pub fn new(config: &SlurmConfig) -> Self {
        Self { pattern: config.job_output.clone(), reading: Arc::default() }
    }

    /// Appends the tail of each failed job's output to its reason, if the file is readable.
    pub async fn explain(&self, jobs: &mut [JobStatus], user: &str) {
        let (mut reasons, mut paths) = (Vec::new(), Vec::new());
        for job in jobs {
            if let RunState::Ended(RunEnd { reason: Some(reason), .. }) = &mut job.state
                && let Some(path) = self.path(job.job_id, user)
            {
                reasons.push(reason);
                paths.push(path);
            }
        }
        if paths.is_empty() {
            return;
        }
        let read = async {
            let reading = Arc::clone(&self.reading).lock_owned().await;
            let read = move || {
                let _reading = reading;
                paths.iter().map(|path| tail(path)).collect::<Vec<_>>()
            };
            tokio::task::spawn_blocking(read).await
        };
        let Ok(Ok(tails)) = tokio::time::timeout(READ_TIMEOUT, read).await else { return };
        for (reason, tail) in reasons.into_iter().zip(tails) {
            if let Some(tail) = tail {
                *reason = Reason::new(reason.code, format!("{}; its output ends: {tail}", reason.detail));
            }
        }
    }

    /// The path of a job's output file. Returns `None` if jobs share the file or the pattern has a placeholder that
    /// only Slurm can expand.
    fn path(&self, job_id: i64, user: &str) -> Option<String> {
        let (mut path, mut own, mut pattern) = (String::new(), false, self.pattern.chars());
        while let Some(c) = pattern.next() {
            if c != '%' {
                path.push(c);
                continue;
            }
            match pattern.next()? {
                '%' => path.push('%'),
                'u' => path.push_str(user),
                'j' => {
                    path.push_str(&job_id.to_string());
                    own = true;
                }
                _ => return None,
            }
        }
        own.then_some(path)
    }
}

/// Opens `path` one component at a time, because a job may have replaced any of them with a symlink.
fn open_without_links(path: &Path) -> Option<File> {
    let flags = OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let through = flags | OFlag::O_PATH | OFlag::O_DIRECTORY;
    let mut folder = open(if path.is_absolute() { "/" } else { "." }, through, Mode::empty()).ok()?;
    for name in path.parent()? {
        folder = openat(&folder, name, through, Mode::empty()).ok()?;
    }
    openat(&folder, path.file_name()?, flags | OFlag::O_RDONLY | OFlag::O_NONBLOCK, Mode::empty()).ok().map(File::from)
}

/// The tail of a file, as one line.
fn tail(path: &str) -> Option<String> {
    let file = open_without_links(Path::new(path))?;
    let about = file.metadata().ok().filter(|about| about.is_file() && about.nlink() == 1)?;
    let mut bytes = [0; TAIL_BYTES];
    let count = file.read_at(&mut bytes, about.len().saturating_sub(TAIL_BYTES as u64)).ok()?;
    let line = String::from_utf8_lossy(&bytes[..count]).replace(char::is_control, " ");
    Some(line.trim().to_owned()).filter(|line| !line.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_is_known_only_for_per_job_files() {
        let path = |pattern: &str| Console { pattern: pattern.into(), reading: Arc::default() }.path(7, "me");
        assert_eq!(path("/%u/%%-%j").as_deref(), Some("/me/%-7"));
        assert_eq!(["/dev/null", "/%%j", "/%j-%N", "/%j%"].map(path), [None, None, None, None]);
    }

    #[test]
    fn tail_reads_regular_files_but_not_links_or_pipes() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().canonicalize().unwrap().join(name).display().to_string();
        std::fs::write(at("plain"), format!("{}\x1blast\n", "x".repeat(1000))).unwrap();
        assert_eq!(tail(&at("plain")), Some(format!("{} last", "x".repeat(TAIL_BYTES - 6))));
        std::os::unix::fs::symlink(at("plain"), at("soft")).unwrap();
        nix::unistd::mkfifo(at("pipe").as_str(), Mode::S_IRWXU).unwrap();
        assert_eq!((tail(&at("soft")), tail(&at("pipe"))), (None, None));
        std::os::unix::fs::symlink(dir.path(), at("folder")).unwrap();
        assert_eq!(tail(&at("folder/plain")), None);
        std::fs::hard_link(at("plain"), at("hard")).unwrap();
        assert_eq!(tail(&at("hard")), None);
    }
}
