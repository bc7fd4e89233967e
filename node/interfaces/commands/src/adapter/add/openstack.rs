//! Finds a cloud in clouds.yaml and secure.yaml, or in the `OS_*` variables, as the OpenStack client does.

use super::access::{Access, Environment, absolute, ask_password, boolean, read_yaml, usage};
use crate::exit::CliError;
use clap::Args;
use cpi::text::Node;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

const APPLICATION_CREDENTIAL: &str =
    "create one with `openstack application credential create causeway`, and use its id and secret";

/// The keys of a credential, each followed by its older names.
type Keys = &'static [&'static [&'static str]];
const USER_KEYS: Keys = &[&["username"], &["user_id"], &["user_domain_name"], &["user_domain_id"]];
const APPLICATION_KEYS: Keys =
    &[&["application_credential_id"], &["application_credential_name"], &["application_credential_secret"]];
const PASSWORD_KEYS: Keys = &[
    &["password"],
    &["project_name", "tenant_name"],
    &["project_id", "tenant_id"],
    &["project_domain_name"],
    &["project_domain_id"],
];

#[derive(Debug, Clone, Default, Args)]
pub struct Flags {
    /// The cloud in clouds.yaml. Default: OS_CLOUD, or the OS_* variables, or the file's only cloud.
    #[arg(long, visible_alias = "os-cloud", value_name = "NAME")]
    pub(super) cloud: Option<String>,
    /// The clouds.yaml file. Default: OS_CLIENT_CONFIG_FILE, or the one in this folder, ~/.config/openstack or
    /// /etc/openstack.
    #[arg(long, value_name = "FILE")]
    pub(super) clouds_file: Option<PathBuf>,
    /// The address of Keystone, instead of auth_url.
    #[arg(long, value_name = "URL")]
    pub(super) url: Option<String>,
    /// The cloud's region, instead of region_name.
    #[arg(long, value_name = "NAME")]
    pub(super) os_region: Option<String>,
    /// The image that servers boot, by name or id. It needs cloud-init and curl.
    #[arg(long, value_name = "IMAGE")]
    pub(super) image: Option<String>,
    /// The network of the servers, by name or id.
    #[arg(long, value_name = "NETWORK")]
    pub(super) network: Option<String>,
}

/// A cloud's settings by their names in clouds.yaml, with those of `auth` among them.
#[derive(Default)]
struct Settings(BTreeMap<String, Zeroizing<String>>);

impl Settings {
    fn get(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| self.0.get(*name)).map(|value| value.as_str())
    }

    fn insert(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            self.0.insert(name.to_ascii_lowercase().replace('-', "_"), Zeroizing::new(value.to_owned()));
        }
    }

    fn merge(&mut self, cloud: &Node) {
        // The client takes the first of several regions.
        let region = cloud.get("regions").and_then(|regions| regions.items().first());
        if let Some(name) = region.and_then(|region| region.get("name").unwrap_or(region).text()) {
            self.insert("region_name", name);
        }
        for entry in cloud.entries().iter().chain(cloud.get("auth").map(Node::entries).unwrap_or_default()) {
            self.insert(&entry.key, entry.value.text().unwrap_or_default());
        }
    }

    /// The vault secret. The plugin takes the keys of clouds.yaml.
    fn credential(&self) -> Result<Map<String, Value>, CliError> {
        let method = self.get(&["auth_type"]).unwrap_or_default().trim_start_matches("v3");
        if !matches!(method, "" | "password" | "applicationcredential") {
            let message = format!("the plugin needs a password or an application credential, not auth_type {method}");
            return Err(usage(message, APPLICATION_CREDENTIAL));
        }
        let has_secret = self.get(&["application_credential_secret"]).is_some();
        let is_application = method == "applicationcredential" || (method.is_empty() && has_secret);
        let (own, required): (Keys, Keys) = match is_application {
            true => (
                APPLICATION_KEYS,
                &[&["application_credential_secret"], &["application_credential_id", "application_credential_name"]],
            ),
            false => (
                PASSWORD_KEYS,
                &[&["username", "user_id"], &["project_name", "project_id", "tenant_name", "tenant_id"]],
            ),
        };
        if let Some(names) = required.iter().find(|names| self.get(names).is_none()) {
            return Err(CliError::usage(format!("the cloud's settings have no {}", names[0])));
        }
        let found =
            USER_KEYS.iter().chain(own).filter_map(|names| Some((names[0].to_owned(), json!(self.get(names)?))));
        let mut credential: Map<String, Value> = found.collect();
        for of in ["user", "project"] {
            // A domain for both yields to a specific one, whether that is a name or an id.
            let (name, id) = (format!("{of}_domain_name"), format!("{of}_domain_id"));
            if !credential.contains_key(&name) && !credential.contains_key(&id) {
                credential.extend(self.get(&["domain_name", "default_domain_name"]).map(|it| (name, json!(it))));
                credential
                    .extend(self.get(&["domain_id", "default_domain_id", "default_domain"]).map(|it| (id, json!(it))));
            }
        }
        if !is_application && !credential.contains_key("password") {
            let user = self.get(&["username", "user_id"]).unwrap_or_default();
            let password = ask_password(user, "add it to secure.yaml, or set OS_PASSWORD")?;
            credential.insert("password".to_owned(), json!(password.as_str()));
        }
        Ok(credential)
    }
}

/// The first `STEM.yaml`, `.yml` or `.json` in `first` or the usual folders.
fn search(stem: &str, first: Option<&Path>, environment: &Environment) -> Option<PathBuf> {
    let in_config = environment.get("XDG_CONFIG_HOME").map(|folder| Path::new(folder).join("openstack"));
    let usual = [Some(".".into()), in_config, environment.in_home(".config/openstack"), Some("/etc/openstack".into())];
    let folders = first.map(Path::to_owned).into_iter().chain(usual.into_iter().flatten());
    let mut files = folders.flat_map(|folder| ["yaml", "yml", "json"].map(|end| folder.join(format!("{stem}.{end}"))));
    files.find(|file| file.is_file())
}

impl Flags {
    pub(super) fn find(&self, environment: &Environment) -> Result<Access, CliError> {
        let cloud = self.cloud.as_deref().or_else(|| environment.get("OS_CLOUD"));
        let has_variables = self.url.is_some() || environment.get("OS_AUTH_URL").is_some();
        let (mut settings, source) = if cloud.is_none() && self.clouds_file.is_none() && has_variables {
            let mut settings = Settings::default();
            for (name, short) in environment.0.keys().filter_map(|name| Some((name, name.strip_prefix("OS_")?))) {
                settings.insert(short, environment.get(name).unwrap_or_default());
            }
            (settings, "the OS_* variables".to_owned())
        } else {
            self.read_files(cloud, environment)?
        };
        if settings.get(&["password"]).is_none() {
            settings.insert("password", environment.get("OS_PASSWORD").unwrap_or_default());
        }
        let url = self.url.as_deref().or(settings.get(&["auth_url"]));
        let url = url.ok_or_else(|| usage(format!("found no auth_url in {source}"), "add it, or pass --url"))?;
        let url = url.trim_end_matches('/').trim_end_matches("/v3").trim_end_matches("/v2.0");
        let mut access = Access::new("url", &format!("{url}/v3"))?;
        access.description = format!("with {source}");
        access.secret = Some(Zeroizing::new(Value::Object(settings.credential()?).to_string()));
        let region = self.os_region.as_deref().or_else(|| environment.get("OS_REGION_NAME"));
        access.set_some("region", region.or(settings.get(&["region_name"])));
        access
            .set_some("interface", settings.get(&["interface", "endpoint_type"]).map(|it| it.trim_end_matches("URL")));
        if let Some(file) = settings.get(&["cacert"]) {
            let in_home = file.strip_prefix("~/").and_then(|rest| environment.in_home(rest));
            access.set("ca_file", absolute(&in_home.unwrap_or_else(|| file.into()))?);
        }
        if boolean(settings.get(&["verify"])) == Some(false) || boolean(settings.get(&["insecure"])) == Some(true) {
            access.ignore_skip_verify("`verify: false`");
        }
        access.set_some("image", self.image.as_deref());
        access.set_some("network", self.network.as_deref());
        Ok(access)
    }

    fn read_files(&self, name: Option<&str>, environment: &Environment) -> Result<(Settings, String), CliError> {
        let given = self.clouds_file.clone().or_else(|| environment.get("OS_CLIENT_CONFIG_FILE").map(PathBuf::from));
        let file = given.or_else(|| search("clouds", None, environment)).ok_or_else(|| {
            usage(
                "found no clouds.yaml and no OS_AUTH_URL",
                "pass --clouds-file FILE, or source the project's openrc file",
            )
        })?;
        let root = read_yaml(&file)?;
        let clouds = root.as_ref().and_then(|root| root.get("clouds")).map(Node::entries).unwrap_or_default();
        let cloud =
            clouds.iter().find(|cloud| name.map_or(clouds.len() == 1, |name| cloud.key == name)).ok_or_else(|| {
                let names: Vec<&str> = clouds.iter().map(|cloud| cloud.key.as_str()).collect();
                let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
                let problem = name.map_or("has no single cloud".to_owned(), |name| format!("has no cloud {name:?}"));
                usage(format!("{} {problem}; it has {names}", file.display()), "choose one with --cloud NAME")
            })?;
        let mut settings = Settings::default();
        settings.merge(&cloud.value);
        let secure = environment.get("OS_CLIENT_SECURE_FILE").map(PathBuf::from);
        if let Some(secure) = secure.or_else(|| search("secure", file.parent(), environment))
            && let Some(root) = read_yaml(&secure)?
            && let Some(secrets) = root.get("clouds").and_then(|clouds| clouds.get(&cloud.key))
        {
            settings.merge(secrets);
        }
        Ok((settings, format!("cloud {} of {}", cloud.key, file.display())))
    }
}
