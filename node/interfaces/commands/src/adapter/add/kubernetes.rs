//! Finds a cluster in kubeconfig files, as kubectl does.

use super::access::{Access, Environment, absolute, boolean, output_of, read_file, read_yaml, text, usage};
use crate::exit::CliError;
use clap::Args;
use cpi::text::Node;
use node_config::certificate::Validity;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

const DEFAULT_IMAGE: &str = "docker.io/library/debian:12-slim";
const LASTING_TOKEN: &str = "for a lasting credential, create a service account and its token Secret as in \
    docs/platforms/kubernetes.md, and repeat this command with --token-from FILE";
/// The variables that credential plugins usually need. None is a secret.
const EXEC_VARIABLES: &[&str] = &[
    "HOME",
    "PATH",
    "AWS_PROFILE",
    "AWS_REGION",
    "AWS_CONFIG_FILE",
    "AWS_SHARED_CREDENTIALS_FILE",
    "AZURE_CONFIG_DIR",
    "CLOUDSDK_CONFIG",
    "GOOGLE_APPLICATION_CREDENTIALS",
];

#[derive(Debug, Clone, Default, Args)]
pub struct Flags {
    /// The kubeconfig file. Default: the files in KUBECONFIG, or ~/.kube/config.
    #[arg(long, value_name = "FILE")]
    pub(super) kubeconfig: Option<PathBuf>,
    /// The kubeconfig's context. Default: its current one.
    #[arg(long, value_name = "NAME")]
    pub(super) kube_context: Option<String>,
    /// The namespace of the jobs. Default: the context's, or `default`.
    #[arg(short, long, value_name = "NAME")]
    pub(super) namespace: Option<String>,
    /// The API server, instead of the context's. With a token flag, no kubeconfig is needed.
    #[arg(long, visible_alias = "server", value_name = "URL")]
    pub(super) url: Option<String>,
    /// Store the token in this file, instead of the context's credential; `-` for standard input.
    #[arg(long, value_name = "FILE", conflicts_with = "token_file")]
    pub(super) token_from: Option<String>,
    /// Let the plugin read its token from this file, which something else keeps current.
    #[arg(long, value_name = "FILE")]
    pub(super) token_file: Option<PathBuf>,
    /// The image of tasks that name none. Default: docker.io/library/debian:12-slim.
    #[arg(long, value_name = "IMAGE")]
    pub(super) image: Option<String>,
}

/// The parsed files, in order of precedence.
struct Kubeconfig(Vec<(PathBuf, Node)>);

/// A cluster, user or context, and the file that defines it.
#[derive(Clone, Copy)]
struct Item<'a> {
    node: &'a Node,
    file: &'a Path,
}

impl Kubeconfig {
    fn load(flag: Option<&Path>, environment: &Environment) -> Result<Self, CliError> {
        let paths: Vec<PathBuf> = match (flag, environment.get("KUBECONFIG")) {
            (Some(file), _) => vec![file.to_owned()],
            (None, Some(list)) => std::env::split_paths(list).collect(),
            (None, None) => environment.in_home(".kube/config").into_iter().collect(),
        };
        let mut files = Vec::new();
        for path in paths.iter().filter(|path| flag.is_some() || path.exists()) {
            files.extend(read_yaml(path)?.map(|root| (path.clone(), root)));
        }
        if files.is_empty() {
            let paths: Vec<String> = paths.iter().map(|path| path.display().to_string()).collect();
            let hint = "pass --kubeconfig FILE; sudo does not pass on your home folder or KUBECONFIG";
            return Err(usage(format!("found no kubeconfig in {}", paths.join(", ")), hint));
        }
        Ok(Self(files))
    }

    /// The named entries of the list for `kind`: cluster, user or context.
    fn all(&self, kind: &str) -> Vec<(&str, &Path, Option<&Node>)> {
        let mut all = Vec::new();
        for (file, root) in &self.0 {
            let items = root.get(&format!("{kind}s")).map(Node::items).unwrap_or_default();
            all.extend(items.iter().filter_map(|item| Some((text(item, "name")?, file.as_path(), item.get(kind)))));
        }
        all
    }

    fn names(&self, kind: &str) -> String {
        let names: Vec<&str> = self.all(kind).into_iter().map(|(name, ..)| name).collect();
        if names.is_empty() { "none".to_owned() } else { names.join(", ") }
    }

    fn find(&self, kind: &str, name: &str) -> Result<Item<'_>, CliError> {
        match self.all(kind).into_iter().find(|(found, ..)| *found == name) {
            Some((_, file, Some(node))) => Ok(Item { node, file }),
            Some((_, file, None)) => Err(CliError::usage(format!("{}: {kind} {name:?} is empty", file.display()))),
            None => Err(CliError::usage(format!("the kubeconfig has no {kind} {name:?}; it has {}", self.names(kind)))),
        }
    }

    /// The current context, or the only one.
    fn current_context(&self) -> Result<&str, CliError> {
        let contexts = self.all("context");
        let only = contexts.first().filter(|_| contexts.len() == 1).map(|(name, ..)| *name);
        self.0.iter().find_map(|(_, root)| text(root, "current-context")).or(only).ok_or_else(|| {
            let hint = format!("pass --kube-context NAME; it has {}", self.names("context"));
            usage("the kubeconfig has no current context", &hint)
        })
    }
}

impl Item<'_> {
    /// Paths are relative to the file that names them.
    fn resolve(&self, path: &str) -> PathBuf {
        self.file.parent().unwrap_or(Path::new("")).join(path)
    }

    /// The PEM in `KEY-data`, or in the file that `KEY` names.
    fn pem(&self, key: &str) -> Result<Option<Zeroizing<String>>, CliError> {
        let Some(data) = text(self.node, &format!("{key}-data")) else {
            return text(self.node, key).map(|path| read_file(&self.resolve(path))).transpose();
        };
        let digits: String = data.split_whitespace().collect();
        let pem =
            data_encoding::BASE64.decode(digits.as_bytes()).ok().and_then(|pem| node_config::decode_text(&pem).ok());
        let hint = "`kubectl config view` hides it unless you add --raw";
        let invalid = || usage(format!("{}: {key}-data is not PEM in base64", self.file.display()), hint);
        pem.filter(|pem| pem.contains("-----BEGIN")).map(|pem| Some(Zeroizing::new(pem))).ok_or_else(invalid)
    }
}

impl Flags {
    pub(super) fn find(&self, environment: &Environment) -> Result<Access, CliError> {
        let has_token = self.token_from.is_some() || self.token_file.is_some();
        let mut access = match &self.url {
            Some(url) if has_token && self.kubeconfig.is_none() && self.kube_context.is_none() => {
                let mut access = Access::new("server", url)?;
                access.set("namespace", self.namespace.as_deref().unwrap_or("default"));
                access.description = "with the given token".to_owned();
                access
            }
            _ => self.find_in_kubeconfig(environment, has_token)?,
        };
        if let Some(file) = &self.token_from {
            access.set_token(&Zeroizing::new(crate::read_text(file, 1 << 16)?), LASTING_TOKEN)?;
        }
        if let Some(file) = &self.token_file {
            access.set("token_file", absolute(file)?);
        }
        access.set_some("image", self.image.as_deref());
        access.defaults.insert("image".to_owned(), json!(DEFAULT_IMAGE));
        Ok(access)
    }

    fn find_in_kubeconfig(&self, environment: &Environment, has_token: bool) -> Result<Access, CliError> {
        let files = Kubeconfig::load(self.kubeconfig.as_deref(), environment)?;
        let name = self.kube_context.as_deref().map_or_else(|| files.current_context(), Ok)?;
        let context = files.find("context", name)?;
        let required = |item: Item<'_>, key: &str| {
            let missing = || CliError::usage(format!("{}: context {name} has no {key}", item.file.display()));
            text(item.node, key).map(str::to_owned).ok_or_else(missing)
        };
        let cluster = files.find("cluster", &required(context, "cluster")?)?;
        let server = self.url.clone().map_or_else(|| required(cluster, "server"), Ok)?;
        let mut access =
            Access::new("server", &if server.contains("://") { server } else { format!("https://{server}") })?;
        let namespace = self.namespace.as_deref().or_else(|| text(context.node, "namespace")).unwrap_or("default");
        access.set("namespace", namespace);
        if let Some(pem) = cluster.pem("certificate-authority")? {
            access.set("ca_pem", pem.as_str());
            access.set("ca_file", Value::Null);
        }
        if boolean(text(cluster.node, "insecure-skip-tls-verify")) == Some(true) {
            access.ignore_skip_verify("insecure-skip-tls-verify");
        }
        for key in ["proxy-url", "tls-server-name"].into_iter().filter(|key| text(cluster.node, key).is_some()) {
            access.warnings.push(format!("{key} is ignored: pass an address that works without it with --url"));
        }
        let identity = if has_token {
            "with the given token".to_owned()
        } else {
            let user = required(context, "user")?;
            credential(&mut access, files.find("user", &user)?, environment)?;
            format!("as the kubeconfig's user {user}")
        };
        let file = context.file.display();
        access.description = format!("in namespace {namespace}, {identity} (context {name} of {file})");
        Ok(access)
    }
}

fn credential(access: &mut Access, user: Item<'_>, environment: &Environment) -> Result<(), CliError> {
    if text(user.node, "as").is_some() {
        return Err(usage("the kubeconfig's user impersonates another, which the plugin cannot do", LASTING_TOKEN));
    }
    // The API server prefers a client certificate to a token.
    if let Some(certificate) = user.pem("client-certificate")? {
        let key = user.pem("client-key")?.ok_or_else(|| CliError::usage("the kubeconfig's user has no client-key"))?;
        return client_certificate(access, &certificate, &key);
    }
    if let Some(file) = text(user.node, "tokenFile") {
        access.set("token_file", absolute(&user.resolve(file))?);
        return Ok(());
    }
    let id_token = || text(user.node.get("auth-provider")?.get("config")?, "id-token");
    match (text(user.node, "token").or_else(id_token), user.node.get("exec")) {
        (Some("REDACTED"), _) => Err(usage("the kubeconfig's token is redacted", "use `kubectl config view --raw`")),
        (Some(token), _) => access.set_token(token, LASTING_TOKEN),
        (None, Some(exec)) => exec_plugin(access, Item { node: exec, ..user }, environment),
        (None, None) => {
            Err(usage("the kubeconfig's user has no token, client certificate or exec plugin", LASTING_TOKEN))
        }
    }
}

fn client_certificate(access: &mut Access, certificate: &str, key: &str) -> Result<(), CliError> {
    let validity = Validity::of(certificate.as_bytes());
    let validity = validity.map_err(|error| CliError::usage(format!("the client certificate is invalid: {error}")))?;
    access.secret = Some(Zeroizing::new(format!("{}\n{}\n", certificate.trim(), key.trim())));
    access.check_expiry("client certificate", validity.not_after, LASTING_TOKEN)
}

/// Whether an argument or a `NAME=VALUE` of an exec plugin looks like a secret or its flag.
fn is_secret(word: &str) -> bool {
    let name = word.split('=').next().unwrap_or_default().to_ascii_lowercase();
    let is_named = word.starts_with('-') || word.contains('=');
    is_named && ["secret", "password", "passwd", "token", "key", "credential"].iter().any(|end| name.ends_with(end))
}

/// Runs the credential plugin once. The adapter then runs it for each new token, unless its command line holds a secret,
/// which the registration must not.
fn exec_plugin(access: &mut Access, exec: Item<'_>, environment: &Environment) -> Result<(), CliError> {
    let name = text(exec.node, "command").ok_or_else(|| CliError::usage("the kubeconfig's exec has no command"))?;
    let program = if name.contains('/') { Some(exec.resolve(name)) } else { environment.program(name) };
    let program =
        program.ok_or_else(|| usage(format!("the credential plugin {name} is not in PATH"), LASTING_TOKEN))?;
    let list = |key: &str| exec.node.get(key).map(Node::items).unwrap_or_default();
    let variable = |item: &Node| Some(format!("{}={}", text(item, "name")?, text(item, "value").unwrap_or_default()));
    let mut variables: Vec<String> = list("env").iter().filter_map(variable).collect();
    let arguments: Vec<String> = list("args").iter().map(|item| item.text().unwrap_or_default().to_owned()).collect();
    let has_secret = variables.iter().chain(&arguments).any(|word| is_secret(word));
    let version = text(exec.node, "apiVersion").unwrap_or("client.authentication.k8s.io/v1");
    let mut info = json!({ "apiVersion": version, "kind": "ExecCredential", "spec": { "interactive": false } });
    if boolean(text(exec.node, "provideClusterInfo")) == Some(true) {
        info["spec"]["cluster"] = json!({ "server": access.config["server"] });
    }
    variables.push(format!("KUBERNETES_EXEC_INFO={info}"));
    let command = [environment.command(EXEC_VARIABLES, variables, Path::new(&absolute(&program)?)), arguments].concat();
    let failed = |why: String| usage(format!("the credential plugin {name} failed: {why}"), LASTING_TOKEN);
    let output = output_of(&command).map_err(failed)?;
    let status = serde_json::from_str::<Value>(&output).unwrap_or_default()["status"].clone();
    match (status["token"].as_str(), status["clientCertificateData"].as_str().zip(status["clientKeyData"].as_str())) {
        (Some(_), _) if !has_secret => access.set("token_command", command),
        (Some(token), _) => {
            access.secret = Some(Zeroizing::new(token.to_owned()));
            let why = "its command line holds a secret, so the adapter cannot run it again when this token expires";
            access.warnings.push(format!("one token of {name} is stored: {why}; {LASTING_TOKEN}"));
        }
        (None, Some((certificate, key))) => client_certificate(access, certificate, key)?,
        (None, None) => return Err(failed("it printed no ExecCredential".to_owned())),
    }
    Ok(())
}
