//! `adapter invite|passes|revoke`: client certificates for remote plugins. These commands work directly on the node's
//! files, so a private key never travels over HTTP.

use crate::Context;
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, column};
use adapter_host::{Authority, AuthorityError, ClientCertificate};
use clap::Args;
use serde_json::{Value, json};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

const COLUMNS: &[Column] = &[
    column("PLUGIN", "plugin", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("ISSUED", "issued_at", Kind::Text),
    column("EXPIRES", "expires_at", Kind::Text),
    column("FINGERPRINT", "fingerprint", Kind::Text),
];

/// Arguments of `adapter invite`.
#[derive(Debug, Clone, Args)]
pub struct InviteArgs {
    /// Name of the plugin, as in an `[[adapters.plugin]]` entry with `remote = true`.
    plugin: String,
    /// Folder for `ca.pem`, `cert.pem` and `key.pem`. Default: `PLUGIN-pass` in the current folder.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Validity of the certificate in days, 1 to 3650.
    #[arg(long, default_value_t = 90, value_name = "N")]
    days: u16,
    #[command(flatten)]
    which: WhichPasses,
}

/// Selects the node whose client certificates are managed.
#[derive(Debug, Clone, Args)]
pub struct WhichPasses {
    /// The node's configuration. Default: the node that runs on this machine.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

impl WhichPasses {
    /// Opens the certificate authority. Also returns the address of the plugin listener, if there is one.
    fn open(&self, context: &Context) -> Result<(Authority, Option<String>), CliError> {
        let (folder, address) = match &self.config {
            Some(file) => {
                let config = node_config::load(Some(file), &[])?.config;
                context.check_local()?;
                context.check_selected(&config.data.dir, config.region.name.as_str())?;
                (config.passes_dir(), config.plugin_address())
            }
            None => {
                let node = context.target()?.node.ok_or_else(|| CliError::Usage {
                    message: "client certificates are stored on the node's machine".to_owned(),
                    hint: Some(
                        "run this on the node's machine, or pass its configuration with --config FILE".to_owned(),
                    ),
                })?;
                (node.passes_dir, node.plugin_address)
            }
        };
        Ok((Authority::open(&folder).map_err(failed)?, address))
    }
}

fn failed(error: AuthorityError) -> CliError {
    CliError::failed(Exit::Failed, &error)
}

/// Issues a client certificate and writes its files.
pub fn invite(args: &InviteArgs, context: &Context) -> Result<Exit, CliError> {
    let (authority, address) = args.which.open(context)?;
    let folder = args.out.clone().unwrap_or_else(|| PathBuf::from(format!("{}-pass", args.plugin)));
    std::fs::create_dir_all(&folder)?;
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|name| folder.join(name));
    let new = authority.issue(&args.plugin, args.days).map_err(failed)?;
    let written = write(&key, 0o600, new.key_pem.as_bytes())
        .and_then(|()| write(&ca, 0o644, authority.cert_pem().as_bytes()))
        .and_then(|()| write(&cert, 0o644, new.cert_pem.as_bytes()));
    if let Err(error) = written {
        // Nobody received the certificate, so revoke it.
        authority.revoke(&new.pass.fingerprint.to_string()).map_err(failed)?;
        return Err(error.into());
    }
    let mut view = view(&new.pass);
    view["folder"] = json!(folder);
    view["dial"] = json!(address);
    context.output.one(&view, COLUMNS, "fingerprint")?;
    if matches!(context.output.format, Format::Table | Format::Wide) {
        let dial = address.unwrap_or_else(|| "HOST:PORT".to_owned());
        context.output.say(format!(
            "copy these files to the plugin's machine and start it there:\n  causeway-adapter-… --dial {dial} --ca {} --cert {} --key {}",
            ca.display(),
            cert.display(),
            key.display()
        ));
    }
    Ok(Exit::Ok)
}

/// Lists all client certificates.
pub fn list(which: &WhichPasses, context: &Context) -> Result<Exit, CliError> {
    let (authority, _) = which.open(context)?;
    let passes: Vec<Value> = authority.passes().map_err(failed)?.iter().map(view).collect();
    context.output.list(&Value::Array(passes), COLUMNS, "fingerprint")?;
    Ok(Exit::Ok)
}

/// Revokes the certificates of the plugin `wanted`, or the one with that fingerprint.
pub fn revoke(which: &WhichPasses, wanted: &str, yes: bool, context: &Context) -> Result<Exit, CliError> {
    let (authority, _) = which.open(context)?;
    crate::confirm(
        &format!("revoke the client certificates of {wanted} and disconnect the plugins that use them"),
        yes,
    )?;
    let revoked = authority.revoke(wanted).map_err(failed)?;
    if revoked.is_empty() {
        return Err(CliError::Usage {
            message: format!("no valid client certificate matches {wanted}"),
            hint: Some("`causeway adapter passes` lists them".to_owned()),
        });
    }
    let revoked: Vec<Value> = revoked.iter().map(view).collect();
    context.output.list(&Value::Array(revoked), COLUMNS, "fingerprint")?;
    Ok(Exit::Ok)
}

/// Replaces the file atomically. The new file has `mode` from its creation.
fn write(path: &Path, mode: u32, content: &[u8]) -> std::io::Result<()> {
    let draft = path.with_extension("new");
    let _ = std::fs::remove_file(&draft);
    let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(&draft)?;
    file.write_all(content)?;
    file.sync_all()?;
    std::fs::rename(&draft, path)
}

fn view(pass: &ClientCertificate) -> Value {
    let time = |seconds: u64| {
        i64::try_from(seconds)
            .ok()
            .and_then(|seconds| jiff::Timestamp::from_second(seconds).ok())
            .map(|at| at.to_string())
    };
    let now = jiff::Timestamp::now().as_second();
    let state = match pass {
        ClientCertificate { revoked_at: Some(_), .. } => "revoked",
        ClientCertificate { expires_at, .. } if i64::try_from(*expires_at).is_ok_and(|at| at <= now) => "expired",
        ClientCertificate { .. } => "valid",
    };
    json!({
        "plugin": pass.plugin,
        "state": state,
        "issued_at": time(pass.issued_at),
        "expires_at": time(pass.expires_at),
        "revoked_at": pass.revoked_at.and_then(time),
        "fingerprint": pass.fingerprint.to_string(),
    })
}
