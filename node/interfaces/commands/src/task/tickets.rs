//! Saved tickets: one file for each task in `$XDG_STATE_HOME/causeway/tickets`, readable only by the user.

use crate::installed::user_folder;
use anyhow::Context as _;
use cpi::ids::TaskId;
use node_api::tasks::ticket::TicketView;
use std::io::Write as _;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Minimum interval between searches for expired tickets, so that a submission does not read all files.
const PRUNE_EVERY: Duration = Duration::from_secs(3600);
/// An empty file whose modification time is that of the last search.
const PRUNED: &str = ".pruned";

/// The folder of saved tickets. It has no path if the user has no home.
pub(crate) struct TicketFolder(Option<PathBuf>);

fn age(path: &Path) -> Option<Duration> {
    path.metadata().ok()?.modified().ok()?.elapsed().ok()
}

fn read(path: &Path) -> Option<TicketView> {
    serde_json::from_slice(&std::fs::read(path).ok()?).ok()
}

fn is_expired(ticket: &TicketView) -> bool {
    !ticket.expires_at.parse().is_ok_and(|at: jiff::Timestamp| jiff::Timestamp::now() < at)
}

impl TicketFolder {
    /// This user's folder.
    pub fn of_user() -> Self {
        Self(user_folder("XDG_STATE_HOME", ".local/state").map(|state| state.join("causeway/tickets")))
    }

    /// The unexpired ticket of a task, and how long ago it was saved.
    pub fn load(&self, task: &str) -> Option<(TicketView, Duration)> {
        let path = self.0.as_ref()?.join(format!("{}.json", task.parse::<TaskId>().ok()?));
        Some((read(&path).filter(|ticket| !is_expired(ticket))?, age(&path).unwrap_or(Duration::MAX)))
    }

    /// Saves a ticket atomically, and removes expired ones.
    pub fn save(&self, ticket: &TicketView) -> anyhow::Result<()> {
        let folder = self.0.as_ref().context("neither XDG_STATE_HOME nor HOME is set")?;
        let path = folder.join(format!("{}.json", ticket.task.parse::<TaskId>()?));
        let write = || -> std::io::Result<()> {
            adapter_contract::platform::create_private_folder(folder)?;
            // A temporary file has mode 0600.
            let mut file = tempfile::NamedTempFile::new_in(folder)?;
            file.write_all(&serde_json::to_vec_pretty(ticket)?)?;
            file.persist(&path)?;
            Ok(())
        };
        write().with_context(|| path.display().to_string())?;
        // A failed search is repeated with a later ticket.
        let _ = prune(folder);
        Ok(())
    }
}

fn prune(folder: &Path) -> std::io::Result<()> {
    if age(&folder.join(PRUNED)).is_some_and(|age| age < PRUNE_EVERY) {
        return Ok(());
    }
    std::fs::File::create(folder.join(PRUNED))?.set_modified(std::time::SystemTime::now())?;
    for path in std::fs::read_dir(folder)?.flatten().map(|entry| entry.path()) {
        if read(&path).is_some_and(|ticket| is_expired(&ticket)) {
            std::fs::remove_file(path)?;
        }
    }
    Ok(())
}

fn is_on_this_machine(url: &str) -> bool {
    let url = reqwest::Url::parse(url).ok();
    let host = url.as_ref().and_then(|url| url.host_str()).unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified())
}

/// Whether a ticket from the node at `origin` may be sent to `url`. A loopback URL refers to the origin's machine, and
/// any other must use TLS.
pub(crate) fn is_usable(url: &str, origin: &str) -> bool {
    if is_on_this_machine(url) { is_on_this_machine(origin) } else { url.starts_with("https://") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    fn ticket(number: u8, expires_at: &str) -> TicketView {
        TicketView {
            key: None,
            ticket: "cwt_secret".to_owned(),
            task: TaskId([number; 16]).to_string(),
            origin: "beijing".to_owned(),
            permissions: Default::default(),
            expires_at: expires_at.to_owned(),
            custodians: Vec::new(),
        }
    }

    #[test]
    fn tickets_are_private_and_expired_ones_are_removed() {
        let state = tempfile::tempdir().expect("a folder");
        let path = state.path().join("tickets");
        let folder = TicketFolder(Some(path.clone()));
        let (valid, expired) = (ticket(1, "2999-01-01T00:00:00Z"), ticket(2, "2001-01-01T00:00:00Z"));
        let file = |ticket: &TicketView| path.join(format!("{}.json", ticket.task));
        folder.save(&valid).expect("saved");
        folder.save(&expired).expect("saved");
        let mode = |path: &Path| path.metadata().expect("it exists").permissions().mode() & 0o777;
        assert_eq!((mode(&path), mode(&file(&expired))), (0o700, 0o600));
        assert!(folder.load(&expired.task).is_none());
        std::fs::remove_file(path.join(PRUNED)).expect("removed");
        folder.save(&ticket(3, &valid.expires_at)).expect("saved");
        assert!(!file(&expired).exists());
        assert_eq!(folder.load(&valid.task).map(|(ticket, _)| ticket).as_ref(), Some(&valid));
        assert!(folder.save(&TicketView { task: "../outside".to_owned(), ..valid }).is_err());
    }

    #[test]
    fn a_ticket_travels_in_the_clear_on_the_origins_machine_only() {
        let (local, remote) = ("http://127.0.0.1:1", "https://origin.example.org:1");
        assert!(is_usable("http://127.0.0.1:2", local) && is_usable("http://[::1]:2", "https://0.0.0.0:1"));
        assert!(is_usable("https://custodian.example.org:2", local));
        assert!(!is_usable("http://custodian.example.org:2", local));
        assert!(!is_usable("http://127.0.0.1:2@custodian.example.org", local));
        assert!(!is_usable("http://127.0.0.1:2", remote) && !is_usable("https://localhost:2", remote));
    }
}
