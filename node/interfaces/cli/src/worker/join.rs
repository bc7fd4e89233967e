//! `worker join`: enrols this machine, writes its files and starts it.

use super::daemon::{self, CA, CERTIFICATE, CONFIG, Folder, KEY, LINEAGE, WorkerConfig};
use crate::Context;
use crate::exit::{CliError, Exit};
use crate::output::{bytes, thousandths};
use adapter_contract::vault::replace_file;
use adapter_host::enrolment::{EnrolError, WorkerToken, enrol};
use anyhow::Context as _;
use clap::Args;
use node_commands::installed::ProxyEnvironment;
use node_commands::worker::{hardware, systemd};
use node_import::values;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

const TOKEN_BYTES_MAX: u64 = 4096;

/// Arguments of `worker join`.
#[derive(Debug, Args)]
pub struct JoinArgs {
    /// The token from `causeway worker invite`, or - to read it from standard input.
    token: String,
    /// The worker's name: 1 to 32 lower-case letters, digits and hyphens. Default: from the host name.
    #[arg(long)]
    name: Option<String>,
    /// Cores for runs. Default: all.
    #[arg(long, value_name = "N", value_parser = values::milli)]
    cores: Option<u64>,
    /// Memory for runs. Default: all but a reserve for the system.
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| values::memory(text, ""))]
    memory: Option<u64>,
    /// Scratch space for runs. Default: most of the folder's free space.
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| values::storage(text, ""))]
    storage: Option<u64>,
    /// Stay in the foreground, and install no systemd unit.
    #[arg(long)]
    foreground: bool,
    #[command(flatten)]
    folder: Folder,
}

pub(super) fn run(arguments: &JoinArgs, context: &Context) -> Result<Exit, CliError> {
    let token = match arguments.token.as_str() {
        "-" => crate::read_text("-", TOKEN_BYTES_MAX)?,
        token => token.to_owned(),
    };
    let token = WorkerToken::decode(&token).map_err(|error| CliError::usage(error.to_string()))?;
    let name = arguments.name.clone().unwrap_or_else(hardware::host_name);
    if !adapter_host::is_name(&name) {
        return Err(CliError::usage("--name: expected 1 to 32 lower-case letters, digits and hyphens"));
    }
    if arguments.cores == Some(0) || arguments.memory == Some(0) {
        return Err(CliError::usage("--cores and --memory must be above 0"));
    }

    // Whatever can fail on this machine comes before the token is used up.
    let folder = arguments.folder.path(context)?;
    let created = std::fs::create_dir_all(&folder)
        .and_then(|()| std::fs::set_permissions(&folder, std::fs::Permissions::from_mode(0o700)));
    created.with_context(|| format!("cannot create {}", folder.display()))?;
    let as_service = !arguments.foreground && systemd::is_usable();
    let lock = if as_service { None } else { Some(daemon::lock(&folder)?) };
    let detected = hardware::detect(&folder).context("cannot measure this machine")?;
    let earlier = if folder.join(CONFIG).exists() { Some(WorkerConfig::read(&folder)?) } else { None };
    let config = WorkerConfig {
        node: token.address.clone(),
        cpu_milli: arguments.cores.unwrap_or(detected.cpu_milli),
        memory_bytes: arguments.memory.unwrap_or(detected.memory_bytes),
        storage_bytes: arguments.storage.unwrap_or(detected.storage_bytes),
        local: earlier.map(|earlier| earlier.local).unwrap_or_default(),
    };
    let text = toml::to_string(&config).map_err(anyhow::Error::new)?;

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (enrolled, proxy) = runtime.block_on(enrol(&token, &name)).map_err(|error| {
        let exit = if matches!(error, EnrolError::Connection { .. }) { Exit::Unavailable } else { Exit::Denied };
        CliError::failed(exit, &error)
    })?;
    drop(runtime);

    // The folder may be a copy of another worker's.
    let _ = std::fs::remove_file(folder.join(LINEAGE));
    let files = [(KEY, &*enrolled.key_pem), (CA, &enrolled.ca_pem), (CERTIFICATE, &enrolled.cert_pem), (CONFIG, &text)];
    for (file, content) in files {
        replace_file(&folder.join(file), content.as_bytes())
            .with_context(|| format!("cannot write {}; remove worker {name} and join again", folder.display()))?;
    }
    context.output.say(format!(
        "joined pool {} as {name}, with {} cores, {} of memory and {} of scratch space; the settings are in {}",
        enrolled.pool,
        thousandths(config.cpu_milli),
        bytes(config.memory_bytes),
        bytes(config.storage_bytes),
        folder.join(CONFIG).display()
    ));
    if let Some(proxy) = proxy {
        context.output.say(format!(
            "connected through proxy {proxy}, which hides this machine's address; for tasks with several ranks, run \
             `causeway worker change {name} --address IP` on the node"
        ));
    }

    let again =
        format!("causeway worker run --dir {}", shlex::try_quote(&folder.to_string_lossy()).unwrap_or_default());
    let Some(lock) = lock else {
        install_service(&folder, context)
            .with_context(|| format!("the machine has joined; start it with `{again}`"))?;
        context.output.say(format!("started {0}.service; `journalctl -u {0}` shows its log", systemd::UNIT));
        return Ok(Exit::Ok);
    };
    context.output.say(format!("running in the foreground; `{again}` starts it again"));
    daemon::run(&folder, lock)
}

/// Installs and starts the systemd unit, with this command's proxy. Without one, that of an earlier join is kept.
fn install_service(folder: &Path, context: &Context) -> anyhow::Result<()> {
    if let Some(proxy) = ProxyEnvironment::current() {
        proxy.write(Path::new(systemd::PROXY_FILE))?;
        context.output.say(format!(
            "saved {} in {}; to change the proxy, edit that file and restart {}.service",
            proxy.variable(),
            systemd::PROXY_FILE,
            systemd::UNIT
        ));
    }
    systemd::install(folder)
}
