//! The ticket and the environment variables with which a platform's job starts `causeway-runner`.

use crate::contract::RunRequest;

/// Variable for the runner gateway's URL.
pub const URL_VARIABLE: &str = "CAUSEWAY_DESK_URL";

/// Variable for the URLs of the gateways that may take over, separated by spaces. The node passes it to a plugin in the
/// run's `env`.
pub const OTHER_URLS_VARIABLE: &str = "CAUSEWAY_DESK_OTHER_URLS";

/// Variable for the run's bearer token.
pub const TOKEN_VARIABLE: &str = "CAUSEWAY_DESK_TOKEN";

/// Variable for the PEM of the gateway's CA.
pub const CA_VARIABLE: &str = "CAUSEWAY_DESK_CA";

/// Variable for the run's name.
pub const RUN_VARIABLE: &str = "CAUSEWAY_RUN";

/// Variable for the platform's name of the job's machine, where that is not its host name.
pub const HOST_VARIABLE: &str = "CAUSEWAY_HOST";

/// Variable for the folder in which the runner creates its own.
pub const DIR_VARIABLE: &str = "CAUSEWAY_RUN_DIR";

/// Variable for an HTTP proxy, `http://[USER:PASSWORD@]HOST:PORT`, through which a job reaches the gateway.
pub const PROXY_VARIABLE: &str = "CAUSEWAY_PROXY";

/// Variable for a relay on a login node, `http://HOST:PORT`. It is a proxy that leads only to the gateway, and takes
/// precedence over [`PROXY_VARIABLE`] for that.
pub const RELAY_VARIABLE: &str = "CAUSEWAY_RELAY";

/// The line that `causeway-runner relay` prints once it listens.
pub const RELAY_READY: &str = "causeway-runner: the relay listens";

/// For a job on several servers: names the variable in which the platform passes each runner's zero-based rank.
pub const RANK_VARIABLE: &str = "CAUSEWAY_RANK_VARIABLE";

/// The time for its runners to gather that adapters add to the time limit of such a job, in ms.
pub const GATHER_MS: u64 = 600_000;

/// For a Slurm job with Ascend chips: a line `NODE=INDEXES` for each node, as in `n1=0-2,5`.
pub const NPUS_VARIABLE: &str = "CAUSEWAY_SLURM_NPUS";

/// The folder with the run's scratch volumes, each under its name.
pub const VOLUMES_VARIABLE: &str = "CAUSEWAY_VOLUMES";

/// The values that a runner needs to connect to the runner gateway.
#[derive(Clone, PartialEq, Eq)]
pub struct RunnerTicket {
    /// The run's name.
    pub run: String,
    /// The gateway's URL, as seen from the platform's machines.
    pub url: String,
    /// Bearer token, valid for this run only.
    pub token: String,
    /// PEM of the CA that signed the gateway's certificate; empty for plain HTTP.
    pub ca_pem: String,
    /// How long the runner tries to report after its command ended, in ms.
    pub linger_ms: u64,
}

impl std::fmt::Debug for RunnerTicket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RunnerTicket").field("run", &self.run).field("url", &self.url).finish_non_exhaustive()
    }
}

impl RunnerTicket {
    /// Returns the ticket as environment variables for the job.
    pub fn variables(&self) -> Vec<(String, String)> {
        let mut variables = vec![
            (URL_VARIABLE.to_owned(), self.url.clone()),
            (TOKEN_VARIABLE.to_owned(), self.token.clone()),
            (RUN_VARIABLE.to_owned(), self.run.clone()),
        ];
        if !self.ca_pem.is_empty() {
            variables.push((CA_VARIABLE.to_owned(), self.ca_pem.clone()));
        }
        variables
    }

    /// Like [`Self::variables`], with the URLs of the other gateways that the node has put into `request`. A job needs
    /// them if the standby takes over while it is queued.
    pub fn variables_for(&self, request: &RunRequest) -> Vec<(String, String)> {
        let mut variables = self.variables();
        variables
            .extend(request.env.get(OTHER_URLS_VARIABLE).map(|urls| (OTHER_URLS_VARIABLE.to_owned(), urls.clone())));
        variables
    }
}
