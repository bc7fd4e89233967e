//! The runner's part in a shared folder. See [`adapter_files::shared`].
//!
//! On rank 0, `work` is a link to the shared file system. On the others, the shared folder is a link while the command runs.
//!
//! Each run has its own folder on that file system, and programs resolve links before they store a path. The runner
//! therefore mounts it inside its own folder if it can, where it has the same path in every run of the job.

use super::Setting;
use super::processes::pids;
use crate::proto;
use adapter_builtin::local::folder::is_inside;
use adapter_contract::gang::RANKS_VARIABLE;
use adapter_contract::job::RunOptions;
use adapter_contract::sync::lock;
use adapter_contract::{SHARED_DIR_VARIABLE, SHARED_FOLDER_VARIABLE, shares_checkpoint};
use adapter_files::checkpoint::Ending;
use adapter_files::shared::{Member, SharedRun, remove_tree};
use cpi::reason::{Reason, ReasonCode};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Where the run's folder on the shared file system is mounted, in the runner's folder.
const MOUNT_POINT: &str = "shared";

/// A rank's shared folder.
pub(super) struct SharedFolder {
    /// The run's folder on the shared file system, as the command sees it.
    pub run: SharedRun,
    /// The same, as the platform has named it.
    source: SharedRun,
    pub is_first: bool,
    /// The task's `shared_folder`.
    path: String,
    /// The rank's own working folder.
    work: PathBuf,
    /// Held during calls to the file system. `None` once the runner exits.
    member: Mutex<Option<Member>>,
    is_busy: AtomicBool,
}

impl SharedFolder {
    /// Joins the run's shared folder, if it has one and has not yet. Call this before `work` is created.
    pub fn join(setting: &Setting, order: &proto::Order) -> Result<(), Reason> {
        let Some(path) = order.env.get(SHARED_FOLDER_VARIABLE).filter(|_| setting.shared.get().is_none()) else {
            return Ok(());
        };
        if !is_inside(path) {
            return Err(Reason::new(ReasonCode::InvalidTask, format!("{path:?} leaves the run's folder")));
        }
        let source = std::env::var_os(SHARED_DIR_VARIABLE).map(|folder| SharedRun(folder.into())).ok_or_else(|| {
            Reason::new(
                ReasonCode::BackendUnsupported,
                "shared_folder: the platform gave the job no shared file system",
            )
        })?;

        let rank = setting.rank.unwrap_or(0);
        let ranks = order.env.get(RANKS_VARIABLE).and_then(|ranks| ranks.parse().ok()).unwrap_or(1);
        let run = mount(setting, &source).unwrap_or_else(|| source.clone());
        let member = Member::join(run.clone(), path, rank, ranks).inspect_err(|_| unmount(setting))?;
        let shared = Arc::new(Self {
            run,
            source,
            is_first: rank == 0,
            path: path.clone(),
            work: setting.folder().join("work"),
            member: Mutex::new(Some(member)),
            is_busy: AtomicBool::new(false),
        });
        let _ = setting.shared.set(Arc::clone(&shared));

        if shared.is_first {
            shared.run.create_work(&shared.work, None)?;
        }
        std::thread::spawn(move || shared.keep_beating());
        Ok(())
    }

    fn keep_beating(&self) {
        loop {
            std::thread::sleep(POLL_INTERVAL);
            let mut member = lock(&self.member);
            let Some(member) = member.as_mut() else { return };

            member.beat(&|| pids().list());
            self.is_busy.store(member.is_busy(), Ordering::Relaxed);
        }
    }

    pub fn has_checkpoint(&self, options: &RunOptions) -> bool {
        shares_checkpoint(Some(&self.path), options)
    }

    /// Whether this rank restores and saves only its outputs, because rank 0 has the checkpoint's folder.
    pub fn leaves_checkpoint_to_first(&self, options: &RunOptions) -> bool {
        !self.is_first && self.has_checkpoint(options)
    }

    /// Whether another rank is writing into the folder.
    pub fn is_busy(&self) -> bool {
        self.is_busy.load(Ordering::Relaxed)
    }

    /// Creates the folder or, on the other ranks, replaces it by the link. Call this after placing the inputs. Blocking.
    pub fn create(&self) -> Result<(), Reason> {
        let point = adapter_files::cache::mount_point(&self.work, &self.path, None).map_err(|error| error.reason())?;
        if self.is_first {
            return Ok(());
        }

        let source = self.run.work().join(&self.path);
        let linked = remove_tree(&point).and_then(|()| std::os::unix::fs::symlink(source, &point));
        linked.map_err(|error| Reason::new(ReasonCode::StartFailed, format!("{}: {error}", self.path)))
    }

    /// Calls the member on another thread, because a rank that stops serving its connection is taken for lost.
    async fn call<T: Send + 'static>(
        self: &Arc<Self>,
        call: impl FnOnce(&mut Member) -> T + Send + 'static,
    ) -> Option<T> {
        let shared = Arc::clone(self);
        tokio::task::spawn_blocking(move || lock(&shared.member).as_mut().map(call)).await.ok()?
    }

    /// Call this after the barrier. Returns when the command may start.
    pub async fn until_startable(self: &Arc<Self>) -> Result<(), Reason> {
        while self.call(Member::may_start).await.transpose()? == Some(false) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Call this once the folder's contents have been recorded.
    pub async fn set_running(self: &Arc<Self>) {
        self.call(Member::set_running).await;
    }

    /// Call this when the rank has no processes left. Rank 0 alone returns the folder's files, so the others' link goes.
    pub async fn set_ended(self: &Arc<Self>, ending: Ending) {
        self.call(move |member| member.set_ended(ending)).await;
        if !self.is_first {
            let _ = self.replace_link();
        }
    }

    fn replace_link(&self) -> io::Result<()> {
        let link = self.work.join(&self.path);
        std::fs::remove_file(&link)?;
        std::fs::create_dir(link)
    }

    /// For rank 0: the worst ending of the other ranks, once all have ended.
    pub async fn others_ending(self: &Arc<Self>) -> Option<Ending> {
        self.call(Member::others_ending).await?
    }

    /// Deletes the run's folder, unless that is left to rank 0. Blocking.
    pub fn remove(&self, setting: &Setting) {
        lock(&self.member).take();
        unmount(setting);

        if self.is_first || !self.source.has_first_rank() {
            let _ = self.source.remove();
        }
    }
}

/// Mounts `source` in the runner's folder, if that has the same path on all ranks.
fn mount(setting: &Setting, source: &SharedRun) -> Option<SharedRun> {
    let mounts = setting.mounts.as_ref().filter(|_| setting.folder() != setting.own_folder)?;
    let point = setting.folder().join(MOUNT_POINT);

    // Another rank may have created it. Any other failure is reported when this one joins.
    let _ = std::fs::DirBuilder::new().mode(0o700).create(&source.0);
    std::fs::create_dir_all(&point).and_then(|()| mounts.bind(&source.0, &point)).ok()?;
    Some(SharedRun(point))
}

/// Must precede the removal of the runner's folder, which would otherwise delete the files of all ranks.
fn unmount(setting: &Setting) {
    if let Some(mounts) = &setting.mounts {
        let _ = mounts.unbind(&setting.folder().join(MOUNT_POINT));
    }
}
