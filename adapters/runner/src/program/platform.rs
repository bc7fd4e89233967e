//! What the runner learns from the job that wraps it: the machine's name, and the platform's signals.

use adapter_contract::ticket::HOST_VARIABLE;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The variables that name the machine as its platform does. A pod's host name is not its node's.
const HOST_VARIABLES: [&str; 2] = [HOST_VARIABLE, "SLURMD_NODENAME"];
const HOST_CHARS_MAX: usize = 253;

/// The prefixes of the variables with which Slurm and its MPI plugins describe a job.
const JOB_PREFIXES: [&str; 6] = ["SLURM_", "SLURMD_", "SRUN_", "SBATCH_", "PMI_", "PMIX_"];
/// Slurm sets these to make `mpirun` start its processes with `srun`.
const MPI_VARIABLES: [&str; 6] = [
    "HYDRA_BOOTSTRAP",
    "HYDRA_LAUNCHER_EXTRA_ARGS",
    "I_MPI_HYDRA_BOOTSTRAP",
    "I_MPI_HYDRA_BOOTSTRAP_EXEC_EXTRA_ARGS",
    "OMPI_MCA_plm_slurm_args",
    "PRTE_MCA_plm_slurm_args",
];
/// The prefixes of variables that only describe the machine or the site.
const KEPT_PREFIXES: [&str; 5] = ["SLURMD_NODENAME", "SLURM_TASK_PID", "SLURM_CONF", "SLURM_TMPDIR", "PMIX_MCA_"];

pub(super) fn is_slurm() -> bool {
    std::env::var_os("SLURM_JOB_ID").is_some()
}

/// Whether the job is a pod with a network of its own. One with `hostNetwork` has its node's host name.
pub(super) fn has_pod_network() -> bool {
    let Ok(node) = std::env::var(HOST_VARIABLE) else { return false };
    let own = nix::unistd::gethostname().unwrap_or_default().to_string_lossy().to_lowercase();
    own.split('.').next() != node.split('.').next()
}

/// Whether the job is a Kubernetes pod, and not one of a Slurm that runs in pods.
pub(super) fn is_pod() -> bool {
    std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() && !is_slurm()
}

pub(super) fn host_name() -> String {
    let given = HOST_VARIABLES.into_iter().find_map(|name| std::env::var(name).ok());
    let name = given.or_else(|| nix::unistd::gethostname().ok()?.into_string().ok()).unwrap_or_default();
    name.chars().filter(|c| c.is_ascii_alphanumeric() || ".-_".contains(*c)).take(HOST_CHARS_MAX).collect()
}

/// Whether a variable describes the wrapper job, which has one task on each server. Lightning, JAX and MPI would take that
/// for the program's own layout, and use one chip of each server.
pub(super) fn describes_wrapper(name: &str) -> bool {
    let has_prefix = |prefixes: &[&str]| prefixes.iter().any(|prefix| name.starts_with(prefix));
    MPI_VARIABLES.contains(&name) || (has_prefix(&JOB_PREFIXES) && !has_prefix(&KEPT_PREFIXES))
}

/// How the platform announces the end of the job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Notice {
    /// SIGTERM.
    Terminate,
    /// SIGURG, which the job has asked Slurm for. Slurm signals every process, and the command's ignore this one, so the
    /// runner can stop them in order.
    Warning,
}

impl Notice {
    /// The runner's exit code after this notice. The Slurm adapter recognises a time limit by it.
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Terminate => 128 + 15,
            Self::Warning => 128 + 23,
        }
    }
}

/// Listens for a [`Notice`].
pub(super) struct Notices {
    terminate: Option<Signal>,
    warning: Option<Signal>,
}

impl Notices {
    pub fn listen() -> Self {
        Self { terminate: signal(SignalKind::terminate()).ok(), warning: listen_on_slurm(nix::libc::SIGURG) }
    }

    /// Cancel safe.
    pub async fn recv(&mut self) -> Notice {
        tokio::select! {
            () = received(self.terminate.as_mut()) => Notice::Terminate,
            () = received(self.warning.as_mut()) => Notice::Warning,
        }
    }
}

/// Listens for the job's suspension. Slurm sends SIGTSTP two seconds before SIGSTOP, which leaves time to report it.
pub(super) struct Suspensions {
    suspend: Option<Signal>,
    resume: Option<Signal>,
}

impl Suspensions {
    pub fn listen() -> Self {
        Self { suspend: listen_on_slurm(nix::libc::SIGTSTP), resume: listen_on_slurm(nix::libc::SIGCONT) }
    }

    /// Waits for either signal, and returns whether the job is now suspended. Cancel safe.
    pub async fn recv(&mut self) -> bool {
        tokio::select! {
            // If both are pending, this process was stopped before it could react.
            biased;
            () = received(self.suspend.as_mut()) => true,
            () = received(self.resume.as_mut()) => false,
        }
    }
}

/// Elsewhere these signals mean nothing, and some container runtimes pass on a SIGURG of their own.
fn listen_on_slurm(number: i32) -> Option<Signal> {
    if is_slurm() { signal(SignalKind::from_raw(number)).ok() } else { None }
}

async fn received(signal: Option<&mut Signal>) {
    if let Some(signal) = signal
        && signal.recv().await.is_some()
    {
        return;
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_jobs_layout_is_hidden_but_not_the_machine_or_the_site() {
        for name in ["SLURM_NTASKS", "SLURM_JOB_ID", "SLURM_PROCID", "PMI_SIZE", "PMIX_RANK", "HYDRA_BOOTSTRAP"] {
            assert!(describes_wrapper(name), "{name}");
        }
        for name in ["SLURMD_NODENAME", "SLURM_TASK_PID", "CUDA_VISIBLE_DEVICES", "PMIX_MCA_gds", "HYDRA_FULL_ERROR"] {
            assert!(!describes_wrapper(name), "{name}");
        }
    }
}
