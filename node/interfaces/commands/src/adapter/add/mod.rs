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

use crate::Context;
use crate::client::encode;
use crate::exit::{CliError, Exit};
use access::{Access, Environment};
use adapter_contract::vault::{Secret, Vault};
use clap::Subcommand;
use node_api::additions::{AddAdapter, AdditionView, PlatformKind, credential_name};
use options::Options;
#[cfg(test)]
pub(crate) use progress::CLASSES;
use serde_json::{Map, Value, json};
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
    /// Shares a Slurm cluster through slurmrestd. Reads SLURMRESTD_URL, and SLURM_JWT or else runs `scontrol token`.
    #[command(
        after_help = "Example:\n  causeway adapter add slurm --url https://slurm.example.com:6820 --user causeway --pool gpu"
    )]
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
    let (client, vault) = (context.client()?, open_vault(&context)?);
    let environment = Environment::of_process();
    let (kind, mut options, access) = match command {
        AddCommand::Kubernetes { flags, options } => (PlatformKind::Kubernetes, options, flags.find(&environment)),
        AddCommand::Slurm { flags, options } => (PlatformKind::Slurm, options, flags.find(&environment)),
        AddCommand::Openstack { flags, options } => (PlatformKind::Openstack, options, flags.find(&environment)),
        AddCommand::Vsphere { flags, options } => (PlatformKind::Vsphere, options, flags.find(&environment)),
    };
    let (prices, access) = (options.prices()?, access?);
    let name = options.name.clone().unwrap_or_else(|| json!(kind).as_str().unwrap_or_default().to_owned());

    if !options.chip.is_empty() {
        crate::active_dictionary::load(&context).await;
    }
    for chip in &mut options.chip {
        if let Some(note) = chip.resolve().map_err(CliError::usage)? {
            context.output.say(format!("note: {note}"));
        }
    }

    context.output.say(format!("connecting to {} {}", access.url, access.description));
    let request = AddAdapter {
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

    // From here on, an interruption must clean up.
    let interruptions = progress::Interruptions::catch()?;
    let (path, approval) = (format!("/v1/adapters/{}/addition", encode(&name)), request.approval_name(&name));
    let secret = access.secret.as_ref().map_or("none", |secret| secret.as_str());
    vault
        .put(&approval, Secret::new(secret.as_bytes().to_vec()))
        .map_err(|error| CliError::failed(Exit::Failed, &error))?;
    let begun = client.post_as::<AdditionView>(&path, &request).await;
    if begun.is_err() {
        let _ = vault.remove(&approval);
    }
    let ended = progress::follow(&context, &client, &path, begun?, interruptions).await?;
    progress::report(&context, &request, &ended)
}

fn open_vault(context: &Context) -> Result<Vault, CliError> {
    let node = context.target()?.node.ok_or_else(|| CliError::Usage {
        message: "`adapter add` stores the credential in the vault, which is on the node's machine".to_owned(),
        hint: Some("run it there, as the node's user, and select the node with --data-dir if needed".to_owned()),
    })?;
    Vault::open(&node.vault, &node.vault_key).map_err(|error| CliError::failed(Exit::Failed, &error))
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
    if config.get("ca_file").is_some_and(|file| !file.is_null()) {
        config.insert("ca_pem".to_owned(), Value::Null);
    }
    Ok(config)
}
