//! Watches whether the command uses up the inodes of its folder's disk, or of a volume's.

use crate::program::platform::is_slurm;
use crate::proto;
use adapter_contract::sync::lock;
use adapter_files::space::{InodeWatch, TooManyFiles};
use adapter_protocol::wire::{MOUNTS_VARIABLE, read_mounts};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

struct Watches {
    own: InodeWatch,
    /// With their paths in the run's folder.
    volumes: Vec<(String, InodeWatch)>,
}

impl Watches {
    fn new(folder: &Path, volumes: Vec<(String, PathBuf)>) -> Self {
        let mut own = InodeWatch::new(folder, vec![folder.join("work"), folder.join("tmp")]);
        // Only in a pod is /tmp the run's own.
        if std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() && !is_slurm() {
            let mut folders = vec![folder.join("work"), folder.join("tmp")];
            folders.extend(Some(PathBuf::from("/tmp")).filter(|tmp| !folder.starts_with(tmp)));
            own = InodeWatch::new(folder, folders).ahead_of_kubelet();
        }

        let watch = |(path, source): (String, PathBuf)| (path, InodeWatch::new(&source, vec![source.clone()]));
        Self { own, volumes: volumes.into_iter().map(watch).collect() }
    }

    fn find(&mut self, check: fn(&mut InodeWatch) -> Option<TooManyFiles>) -> Option<String> {
        let in_volume = |(path, watch): &mut (String, InodeWatch)| {
            check(watch).map(|finding| format!("in the volume at {path}, {finding}"))
        };
        check(&mut self.own).map(|finding| finding.to_string()).or_else(|| self.volumes.iter_mut().find_map(in_volume))
    }
}

/// A command that has used up the inodes.
pub(super) struct Settlement {
    /// For the run's reason.
    pub why: String,
    /// Files were deleted in the checkpoint's folder, which must not be saved again.
    pub is_checkpoint_damaged: bool,
}

/// A thread polls, because a shared file system may block.
pub(super) struct RunInodes {
    watches: Arc<Mutex<Option<Watches>>>,
    /// Receives why the command must be killed.
    pub findings: mpsc::Receiver<String>,
}

impl RunInodes {
    pub fn watch(order: &proto::Order, folder: &Path) -> Self {
        let mounts = read_mounts(order.env.get(MOUNTS_VARIABLE).cloned()).unwrap_or_default();
        let volumes = mounts.into_iter().filter(|mount| mount.writable && mount.size_bytes.is_some());
        let volumes = volumes.map(|mount| (mount.path, mount.source)).collect();

        let (sender, findings) = mpsc::channel(1);
        let watches = Arc::new(Mutex::new(None));
        let polled = Arc::clone(&watches);
        let folder = folder.to_owned();
        std::thread::spawn(move || {
            let created = Watches::new(&folder, volumes);
            *lock(&polled) = Some(created);

            while !sender.is_closed() {
                let found = lock(&polled).as_mut().and_then(|watches| watches.find(InodeWatch::poll));
                if let Some(why) = found {
                    let _ = sender.try_send(why);
                    return;
                }
                std::thread::sleep(POLL_INTERVAL);
            }
        });
        Self { watches, findings }
    }

    /// Call this once the processes have ended. If the run must fail, deletes its newest files, but none in a volume.
    pub async fn settle(self, has_succeeded: bool, checkpoint: Option<PathBuf>) -> Option<Settlement> {
        let Self { watches, findings } = self;
        drop(findings);

        let settle = move || {
            let mut watches = lock(&watches).take()?;
            let why = watches.find(InodeWatch::conclude)?;
            if has_succeeded && !watches.own.is_exhausted() {
                return None;
            }

            let mut is_checkpoint_damaged = false;
            if watches.own.conclude().is_some() {
                watches.own.delete_new_files(checkpoint.as_slice());
                is_checkpoint_damaged = watches.own.is_exhausted();
            }
            if is_checkpoint_damaged {
                watches.own.delete_new_files(&[]);
            }
            Some(Settlement { why, is_checkpoint_damaged })
        };
        tokio::task::spawn_blocking(settle).await.ok().flatten()
    }
}
