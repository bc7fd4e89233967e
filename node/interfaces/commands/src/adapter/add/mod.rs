//! `adapter add`: shares an existing cluster with one command.
//!
//! One module for each platform finds the endpoint and credential as the platform's own tools do. The node then tests the
//! platform and registers the adapter. The credential reaches it through the vault, never over HTTP.

mod access;
mod advice;
mod gateway;
mod kubernetes;
mod openstack;
mod options;
mod progress;
mod slurm;
#[cfg(test)]
mod tests;
mod vsphere;

use crate::client::{Client, encode};
use crate::exit::{CliError, Exit};
use crate::{Context, Reply};
use access::{Access, Environment};
use adapter_contract::vault::{Secret, Vault};
use clap::Subcommand;
use node_api::additions::{AddAdapter, AdditionState, AdditionView, PlatformKind, credential_name};
use options::Options;
#[cfg(test)]
pub(crate) use progress::CLASSES;
use serde_json::{Map, Value, json};
use std::path::PathBuf;
use std::time::Duration;

/// How long the test job may take without `--timeout`.
const JOB_TIMEOUT: Duration = Duration::from_secs(300);
/// The configuration keys that supply a credential. An adapter has at most one.
const CREDENTIAL_KEYS: [&str; 3] = ["credential", "token_file", "token_command"];

/// The platforms of `adapter add`.
#[derive(Debug, Subcommand)]
pub enum AddCommand {
    /// Shares a Kubernetes cluster. Reads KUBECONFIG or ~/.kube/config.
    #[command(visible_alias = "k8s", after_help = "Example:\n  causeway adapter add kubernetes --namespace causeway")]
    Kubernetes {
        #[command(flatten)]
        flags: kubernetes::Flags,
        #[command(flatten)]
        options: Options,
    },
    /// Shares a Slurm cluster through an SSH account, the local commands or slurmrestd. For slurmrestd, reads
    /// SLURMRESTD_URL, and SLURM_JWT or else runs `scontrol token`.
    #[command(after_help = "Examples:\n  causeway adapter add slurm --ssh causeway@login1.example.com --pool gpu\n  \
        causeway adapter add slurm --url https://slurm.example.com:6820 --user causeway --pool gpu")]
    Slurm {
        #[command(flatten)]
        flags: slurm::Flags,
        #[command(flatten)]
        options: Options,
    },
    /// Shares an OpenStack project. Reads clouds.yaml and secure.yaml, or the OS_* variables.
    #[command(after_help = "Example:\n  causeway adapter add openstack --cloud campus --image debian-12")]
    Openstack {
        #[command(flatten)]
        flags: openstack::Flags,
        #[command(flatten)]
        options: Options,
    },
    /// Shares vSphere clusters. Reads the GOVC_* or VSPHERE_* variables.
    #[command(
        visible_alias = "vmware",
        after_help = "Example:\n  causeway adapter add vsphere --cluster compute --template debian-12"
    )]
    Vsphere {
        #[command(flatten)]
        flags: vsphere::Flags,
        #[command(flatten)]
        options: Options,
    },
}

pub async fn run(command: AddCommand, context: &Context) -> Result<Exit, CliError> {
    let mut context = context.clone();
    let job_timeout = context.timeout.take().unwrap_or(JOB_TIMEOUT);
    let client = context.client()?;
    let (vault, data_dir) = open_vault(&context)?;
    let environment = Environment::of_process();
    let (kind, mut options, access) = match command {
        AddCommand::Kubernetes { flags, options } => (PlatformKind::Kubernetes, options, flags.find(&environment)),
        AddCommand::Slurm { flags, options } => {
            let access = flags.find(&environment, &data_dir);
            (PlatformKind::Slurm, options, access)
        }
        AddCommand::Openstack { flags, options } => (PlatformKind::Openstack, options, flags.find(&environment)),
        AddCommand::Vsphere { flags, options } => (PlatformKind::Vsphere, options, flags.find(&environment)),
    };
    let prices = options.prices()?;
    let mut access = access?;
    let name = options.name.clone().unwrap_or_else(|| json!(kind).as_str().unwrap_or_default().to_owned());

    if !options.chip.is_empty() {
        crate::active_dictionary::load(&context).await;
    }
    for chip in &mut options.chip {
        if let Some(note) = chip.resolve().map_err(CliError::usage)? {
            context.output.say(format!("note: {note}"));
        }
    }

    context.output.say(format!("connecting to {} {}", access.place, access.description));
    let mut request = AddAdapter {
        kind,
        config: config(&name, &access, &options)?,
        defaults: access.defaults.clone(),
        pools: options.pool.clone(),
        prices,
        gateway: gateway::address(options.listen, options.advertise.as_deref(), || {
            gateway::local_address(&access.url)
        })?,
        exact_gateway: options.advertise.is_some() || options.listen.is_some(),
        dry_run: options.dry_run,
        skip_job: options.skip_job,
        job_timeout_s: job_timeout.as_secs().max(1),
    };
    for warning in &access.warnings {
        context.output.say(format!("warning: {warning}"));
    }

    let secret = access.secret.as_ref().map_or("none", |secret| secret.as_str());
    let attempt = Attempt { context: &context, client: &client, vault: &vault, name: &name, secret };
    let mut ended = attempt.run(&request).await?;

    // Only a job can tell whether the compute nodes reach the gateway.
    if advice::may_need_relay(&ended)
        && let Some(address) = access.remote.as_ref().and_then(|remote| remote.fall_back_to_relay(&mut request.config))
    {
        context
            .output
            .say(format!("the test job cannot reach the gateway; trying a relay on the login node, at {address}"));
        ended = attempt.run(&request).await?;
    }

    if let Some(remote) = access.remote.as_mut().filter(|_| ended.state == AdditionState::Succeeded && !request.dry_run)
    {
        remote.keep_logins();
    }
    progress::report(&context, &request, &ended)
}

/// What it takes to have the node test and register an adapter.
struct Attempt<'a> {
    context: &'a Context,
    client: &'a Client,
    vault: &'a Vault,
    name: &'a str,
    secret: &'a str,
}

impl Attempt<'_> {
    /// Approves and sends the request, and follows the addition to its end.
    async fn run(&self, request: &AddAdapter) -> Result<Reply<AdditionView>, CliError> {
        // From here on, an interruption must clean up.
        let interruptions = progress::Interruptions::catch()?;
        let path = format!("/v1/adapters/{}/addition", encode(self.name));
        let approval = request.approval_name(self.name);
        let secret = Secret::new(self.secret.as_bytes().to_vec());
        self.vault.put(&approval, secret).map_err(|error| CliError::failed(Exit::Failed, &error))?;

        let begun = self.client.post_as::<AdditionView>(&path, request).await;
        if begun.is_err() {
            let _ = self.vault.remove(&approval);
        }
        progress::follow(self.context, self.client, &path, begun?, interruptions).await
    }
}

/// Also returns the node's data folder.
fn open_vault(context: &Context) -> Result<(Vault, PathBuf), CliError> {
    let node = context.target()?.node.ok_or_else(|| CliError::Usage {
        message: "`adapter add` stores the credential in the vault, which is on the node's machine".to_owned(),
        hint: Some("run it there, as the node's user, and select the node with --data-dir if needed".to_owned()),
    })?;
    let vault = Vault::open(&node.vault, &node.vault_key).map_err(|error| CliError::failed(Exit::Failed, &error))?;
    Ok((vault, node.data_dir))
}

/// The plugin's configuration: what was found, and then the flags.
fn config(name: &str, access: &Access, options: &Options) -> Result<Map<String, Value>, CliError> {
    let mut config: Map<String, Value> = CREDENTIAL_KEYS.iter().map(|key| ((*key).to_owned(), Value::Null)).collect();
    config.extend(access.config.clone());
    if access.secret.is_some() {
        config.insert("credential".to_owned(), json!(credential_name(name)));
    }
    if access.url.scheme() == "http" {
        if !options.insecure && !access::is_loopback(&access.url) {
            return Err(CliError::Usage {
                message: format!("{} is plain HTTP, so the credential could be read in transit", access.url),
                hint: Some("use an https address, or add --insecure if you trust the network".to_owned()),
            });
        }
        config.insert("insecure".to_owned(), json!(true));
    }
    options.apply(&mut config)?;
    if let Some(remote) = &access.remote {
        remote.apply(&mut config);
    }
    if config.get("ca_file").is_some_and(|file| !file.is_null()) {
        config.insert("ca_pem".to_owned(), Value::Null);
    }
    Ok(config)
}
