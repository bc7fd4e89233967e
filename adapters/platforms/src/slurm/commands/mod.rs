//! The transport through Slurm's commands, on the plugin's machine or on a login node. It needs only an ordinary account.
//!
//! ```text
//!  Commands -- sbatch (a job as a script), output (what the commands print)
//!     |------- Shell (runs a script) -- Login (ssh's shared connection)
//!     `------- Relay (leads runners through the login node) ---'
//! ```

pub mod fuzzing;
mod output;
mod relay;
mod sbatch;
mod settings;
mod shell;
mod ssh;
#[cfg(test)]
mod tests;

pub(super) use settings::CommandSettings;

use super::answers::{Handle, Job, Node, Partition, Reservation};
use super::config::SlurmConfig;
use super::convert::Converter;
use super::limits::Accounting;
use super::listing::Listing;
use super::table::is_live;
use super::transport::{CoreMemory, Reply, SubmitOutcome, Transport};
use adapter_contract::contract::AdapterError;
use adapter_contract::sync::lock;
use async_trait::async_trait;
use cpi::text::shell_quote;
use relay::Relay;
use shell::{Output, Shell, down, last_line};
use ssh::Login;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// How long the cluster's configuration is cached.
const FACTS_AGE_MAX: Duration = Duration::from_secs(600);

/// What the cluster's configuration says.
#[derive(Clone)]
struct Facts {
    hides_jobs: bool,
    has_accounting: bool,
    srun: Option<String>,
    core_memory: CoreMemory,
}

pub(super) struct Commands {
    shell: Shell,
    converter: Arc<Converter>,
    poll_interval: Duration,
    user: Mutex<String>,
    /// The other users whose jobs this one lists.
    listed_users: Vec<String>,
    /// The users that had live jobs in the last list.
    busy_users: Mutex<BTreeSet<String>>,
    facts: Mutex<Option<(Instant, Facts)>>,
    relay: Option<Relay>,
}

impl Commands {
    /// The main account, which also lists the jobs of `users`. Starts the relay, if there is one.
    pub fn new(
        settings: &CommandSettings,
        config: &SlurmConfig,
        users: &BTreeSet<&str>,
        converter: Arc<Converter>,
    ) -> Self {
        let login = Login::new(settings, None);
        let relay = settings.relay.clone().zip(login.clone());
        Self {
            shell: Shell { login, sudo: None, setup: settings.setup.clone() },
            converter,
            poll_interval: Duration::from_millis(config.poll_ms),
            user: Mutex::default(),
            listed_users: users.iter().map(|user| (*user).to_owned()).collect(),
            busy_users: Mutex::default(),
            facts: Mutex::default(),
            relay: relay.map(|(relay, login)| Relay::start(relay, login, &config.runner)),
        }
    }

    /// Another user of the same cluster.
    pub fn as_user(&self, settings: &CommandSettings, user: &str) -> Self {
        let mut shell = self.shell.clone();
        if settings.sudo || shell.login.is_none() {
            shell.sudo = Some(user.to_owned());
        } else {
            shell.login = Login::new(settings, Some(user));
        }
        Self {
            shell,
            converter: Arc::clone(&self.converter),
            poll_interval: self.poll_interval,
            user: Mutex::new(user.to_owned()),
            listed_users: Vec::new(),
            busy_users: Mutex::default(),
            facts: Mutex::default(),
            relay: None,
        }
    }

    /// The output of a command that succeeded, or Slurm's refusal.
    fn reply(&self, output: Output) -> Reply<Output> {
        if output.code == 0 {
            return Ok(Ok(output));
        }
        // `scontrol` prints some errors to standard output.
        let messages = if output.stderr.trim().is_empty() { &output.stdout } else { &output.stderr };
        let last = last_line(messages);
        match output.code {
            126 | 127 => Err(down(format!("{last}; set commands.setup to code that puts Slurm's commands in PATH"))),
            // The command was killed, perhaps after it sent its request.
            129..=159 => Err(down(format!("a command of Slurm got signal {}", output.code - 128))),
            _ if output::is_connection_error(&last) => Err(down(last)),
            _ => {
                // A site's own explanation precedes Slurm's error.
                let lines =
                    messages.lines().map(|line| line.split_once("error: ").map_or(line, |(_, text)| text).trim());
                let text = lines.filter(|line| !line.is_empty()).collect::<Vec<_>>().join("; ");
                Ok(Err(self.converter.refusal(output::error_number(&last), &text)))
            }
        }
    }

    async fn call(&self, script: &str) -> Reply<Output> {
        self.reply(self.shell.run(script).await?)
    }

    async fn facts(&self) -> Result<Facts, AdapterError> {
        if let Some((_, facts)) = lock(&self.facts).clone().filter(|(at, _)| at.elapsed() < FACTS_AGE_MAX) {
            return Ok(facts);
        }

        let text = self.call(r#"id -un && echo "srun=$(command -v srun)" && scontrol show config"#).await??.stdout;
        let value = |key: &str| {
            let mut pairs = text.lines().filter_map(|line| line.split_once('='));
            pairs.find(|(name, _)| name.trim() == key).map_or("", |(_, value)| value.trim())
        };
        let facts = Facts {
            hides_jobs: value("PrivateData").contains("jobs"),
            has_accounting: value("AccountingStorageType").contains("slurmdbd"),
            srun: Some(value("srun")).filter(|path| path.starts_with('/')).map(str::to_owned),
            core_memory: CoreMemory {
                default_mib: value("DefMemPerCPU").parse().ok(),
                max_mib: value("MaxMemPerCPU").parse().ok(),
            },
        };

        self.converter.answered_by(value("SLURM_VERSION"));
        *lock(&self.user) = text.lines().next().unwrap_or_default().to_owned();
        *lock(&self.facts) = Some((Instant::now(), facts.clone()));
        Ok(facts)
    }

    async fn list(&self) -> Result<Vec<Job>, AdapterError> {
        self.facts().await?;
        let users = [&[self.user()], &self.listed_users[..]].concat().join(",");
        let script = format!(
            "squeue --all --states=all --user={} --Format={}",
            shell_quote(&users),
            shell_quote(output::JOB_FORMAT)
        );
        // Whatever the cause, a list that cannot be read says nothing about the jobs.
        let listed = self.call(&script).await?.map_err(|refused| down(refused.reason.detail))?;

        // `squeue` leaves out a user that it cannot resolve, and succeeds. That is harmless only if the user has no jobs.
        let mut unknown = listed.stderr.lines().filter_map(|line| Some(line.split_once("Invalid user: ")?.1.trim()));
        if let Some(user) = unknown.find(|user| *user == self.user() || lock(&self.busy_users).contains(*user)) {
            return Err(down(format!("squeue does not know the user {user}")));
        }

        let unreadable = || down(format!("cannot read the output of squeue: {}", last_line(&listed.stderr)));
        let jobs = output::jobs(&listed.stdout).ok_or_else(unreadable)?;
        *lock(&self.busy_users) = jobs.iter().filter(|job| is_live(job)).map(|job| job.user_name.clone()).collect();
        Ok(jobs)
    }
}

#[async_trait]
impl Transport for Commands {
    fn label(&self) -> Option<String> {
        Some(if self.shell.login.is_some() { "ssh" } else { "commands" }.to_owned())
    }

    fn user(&self) -> String {
        lock(&self.user).clone()
    }

    fn outage(&self) -> Option<AdapterError> {
        self.shell.login.as_ref()?.outage().or_else(|| self.relay.as_ref()?.outage())
    }

    async fn renew_login(&self) {
        if let Some(login) = &self.shell.login {
            let _ = login.connect().await;
        }
    }

    fn notes(&self) -> Vec<String> {
        self.shell.login.iter().filter_map(|login| login.advice()).collect()
    }

    fn lists_all_users(&self) -> bool {
        false
    }

    fn poll_interval_min(&self) -> Duration {
        self.poll_interval
    }

    async fn version(&self) -> Result<u32, AdapterError> {
        // The rules depend on Slurm's release.
        self.facts().await.map(|_| sbatch::API)
    }

    async fn hides_jobs(&self) -> Result<bool, AdapterError> {
        Ok(self.facts().await?.hides_jobs)
    }

    async fn jobs(&self, _: Duration) -> Result<Listing, AdapterError> {
        let jobs = self.list().await?;
        Ok(Listing { records: jobs.len(), jobs })
    }

    async fn job(&self, number: i64) -> Result<Vec<Job>, AdapterError> {
        Ok(self.list().await?.into_iter().filter(|job| [job.job_id, job.array_job_id].contains(&number)).collect())
    }

    async fn probe(&self) -> Result<(), AdapterError> {
        self.list().await.map(drop)
    }

    async fn nodes(&self) -> Reply<Vec<Node>> {
        let shown = self.call("scontrol --all --details --oneliner show nodes").await?;
        Ok(shown.map(|shown| output::nodes(&shown.stdout)))
    }

    async fn partitions(&self) -> Reply<Vec<Partition>> {
        let shown = self.call("scontrol --all --oneliner show partitions").await?;
        let mut partitions = shown.map(|shown| output::partitions(&shown.stdout));

        let of_cluster = self.facts().await?.core_memory.max_mib;
        for partition in partitions.iter_mut().flatten() {
            partition.core_mib_max = partition.core_mib_max.or(of_cluster);
        }
        Ok(partitions)
    }

    async fn reservations(&self) -> Result<Vec<Reservation>, AdapterError> {
        Ok(output::reservations(&self.call("scontrol --oneliner show reservations").await??.stdout))
    }

    async fn accounting(&self) -> Result<Accounting, AdapterError> {
        if !self.facts().await?.has_accounting {
            return Ok(Accounting::default());
        }
        let shown = self.call(output::ACCOUNTING_SCRIPT).await??;
        output::accounting(&shown.stdout).ok_or_else(|| down("cannot read the output of sacctmgr"))
    }

    async fn submit(&self, document: &serde_json::Value) -> SubmitOutcome {
        let script = match sbatch::script(document) {
            Ok(script) => script,
            Err(unsupported) => return Ok(Err(unsupported)),
        };
        let ran = self.shell.run(&script).await?;

        // `ID` or `ID;CLUSTER`, which a site's wrapper may surround with its own lines.
        let id = ran.stdout.lines().rev().find_map(|line| line.split(';').next()?.trim().parse::<i64>().ok());
        match id {
            Some(number) if number > 0 => Ok(Ok(Handle { number, element: None })),
            _ if ran.code == sbatch::EXIT_IN_DOUBT => Err(down(last_line(&ran.stderr))),
            _ => match self.reply(ran)? {
                Ok(_) => Err(down("sbatch printed no job ID")),
                Err(refused) => Ok(Err(refused)),
            },
        }
    }

    async fn try_job(&self, document: &serde_json::Value) -> Reply<()> {
        match sbatch::trial_script(document) {
            Ok(script) => Ok(self.call(&script).await?.map(drop)),
            Err(unsupported) => Ok(Err(unsupported)),
        }
    }

    fn has_dry_run(&self) -> bool {
        true
    }

    async fn set_excluded(&self, job: Handle, nodes: &[String]) -> Reply<()> {
        let script = format!("scontrol update JobId={job} ExcNodeList={}", shell_quote(&nodes.join(",")));
        Ok(self.call(&script).await?.map(drop))
    }

    async fn core_memory(&self, partition: &str) -> Result<CoreMemory, AdapterError> {
        let of_cluster = self.facts().await?.core_memory;
        let shown = self.call(&format!("scontrol --oneliner show partition {}", shell_quote(partition))).await?;
        Ok(output::core_memory(&shown.map(|shown| shown.stdout).unwrap_or_default(), of_cluster))
    }

    fn srun(&self) -> Option<String> {
        lock(&self.facts).as_ref()?.1.srun.clone()
    }

    async fn delete(&self, job: Handle) -> Result<(), AdapterError> {
        let mut ran = self.shell.run(&format!("scancel {job}")).await?;
        if ran.stderr.contains("Invalid job id") || ran.stderr.contains("already") {
            return Ok(());
        }
        // Some releases succeed after a refusal.
        if ran.code == 0 && ran.stderr.contains("Kill job error") {
            ran.code = 1;
        }
        self.reply(ran)?.map(drop)
    }
}
