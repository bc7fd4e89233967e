//! Finds a vCenter in the variables of govc or of Terraform's vSphere provider.

use super::access::{Access, Environment, absolute, ask_password, boolean, usage};
use crate::exit::CliError;
use clap::Args;
use reqwest::Url;
use serde_json::{Value, json};
use std::path::Path;
use zeroize::Zeroizing;

#[derive(Debug, Clone, Default, Args)]
pub struct Flags {
    /// The vCenter's host name or URL. Default: GOVC_URL or VSPHERE_SERVER.
    #[arg(long, value_name = "URL")]
    pub(super) url: Option<String>,
    /// The user. Default: GOVC_USERNAME or VSPHERE_USER. The password is in GOVC_PASSWORD or VSPHERE_PASSWORD, or is
    /// asked for.
    #[arg(long, value_name = "NAME")]
    pub(super) user: Option<String>,
    /// A cluster to share as a pool; may be repeated. Default: GOVC_CLUSTER, or all.
    #[arg(long, value_name = "NAME")]
    pub(super) cluster: Vec<String>,
    /// The template that machines are cloned from. It needs cloud-init and curl.
    #[arg(long, value_name = "NAME")]
    pub(super) template: Option<String>,
}

fn decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

impl Flags {
    pub(super) fn find(&self, environment: &Environment) -> Result<Access, CliError> {
        let address = self.url.as_deref().or_else(|| environment.first(&["GOVC_URL", "VSPHERE_SERVER"]));
        let address =
            address.ok_or_else(|| usage("found no vCenter", "pass --url, or set GOVC_URL or VSPHERE_SERVER"))?;
        let whole =
            Zeroizing::new(if address.contains("://") { address.to_owned() } else { format!("https://{address}") });
        let mut url = Url::parse(&whole)
            .map_err(|error| CliError::usage(format!("the vCenter's address is invalid: {error}")))?;
        let (url_user, url_password) =
            (decoded(url.username()), url.password().map(|text| Zeroizing::new(decoded(text))));
        let _ = (url.set_password(None), url.set_username(""));
        if url.path() == "/" {
            url.set_path("/sdk");
        }
        let mut access = Access::new("url", url.as_str())?;
        let user = self.user.as_deref().or_else(|| environment.first(&["GOVC_USERNAME", "VSPHERE_USER"]));
        let user = user.or(Some(url_user.as_str()).filter(|user| !user.is_empty()));
        let user = user.ok_or_else(|| usage("found no user for the vCenter", "pass --user, or set GOVC_USERNAME"))?;
        access.set("user", user);
        access.description = format!("as user {user}");
        if let Some(files) = environment.get("GOVC_TLS_CA_CERTS") {
            access.set("ca_file", absolute(Path::new(files.split(':').next().unwrap_or(files)))?);
        }
        for name in ["GOVC_INSECURE", "VSPHERE_ALLOW_UNVERIFIED_SSL"] {
            if url.scheme() == "https" && boolean(environment.get(name)) == Some(true) {
                access.ignore_skip_verify(name);
            }
        }
        if let Some(template) = &self.template {
            access.set("classes", self.classes(template, environment));
        } else if !self.cluster.is_empty() {
            return Err(usage("--cluster needs a template", "pass --template NAME"));
        }
        let password =
            environment.first(&["GOVC_PASSWORD", "VSPHERE_PASSWORD"]).map(|it| Zeroizing::new(it.to_owned()));
        access.secret = Some(password.or(url_password).map_or_else(|| ask_password(user, "set GOVC_PASSWORD"), Ok)?);
        Ok(access)
    }

    /// One pool with one class for each cluster.
    fn classes(&self, template: &str, environment: &Environment) -> Vec<Value> {
        let mut clusters: Vec<&str> = self.cluster.iter().map(String::as_str).collect();
        clusters.extend(environment.get("GOVC_CLUSTER").filter(|_| self.cluster.is_empty()));
        if clusters.is_empty() {
            // The node repeats this class for each cluster that it discovers.
            return vec![json!({ "class": "default", "template": template })];
        }
        let class = |path: &str| {
            // govc also takes an inventory path.
            let cluster = path.rsplit('/').next().unwrap_or(path);
            let pool = cluster.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
            json!({ "pool": pool, "class": "default", "cluster": cluster, "template": template })
        };
        clusters.into_iter().map(class).collect()
    }
}
