//! The npm package `oidc-provider` as a real identity provider, and enough of a browser to log in at it.

use reqwest::{Response, Url, header};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// The node's public URL. [`Browser`] stands in for the proxy at which its TLS ends.
pub const PUBLIC_URL: &str = "https://node.invalid";

pub struct Provider {
    pub issuer: String,
    pub folder: tempfile::TempDir,
    child: Child,
}

fn packages() -> PathBuf {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/npm.sh");
    let output = Command::new(script).arg(env!("CARGO_TARGET_TMPDIR")).output().unwrap();
    assert!(output.status.success(), "run `scripts/setup.sh test`: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().into()
}

impl Provider {
    /// With an empty secret, the node is a public client.
    pub fn start(client_secret: &str) -> Self {
        Self::accepting_only("", client_secret)
    }

    /// Like [`Self::start`], with the one method by which the client may authenticate. Empty: any.
    pub fn accepting_only(auth_method: &str, client_secret: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new("node");
        command
            .args(["--input-type=module", "--eval", include_str!("../../../counterparts/oidc/provider.js")])
            .current_dir(packages());
        command.env("ACCOUNTS", folder.path().join("accounts.json")).env("CLIENT_SECRET", client_secret);
        command.env("REDIRECT_URI", format!("{PUBLIC_URL}/v1/sso/callback")).env("AUTH_METHOD", auth_method);
        let log = folder.path().join("provider.log");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(std::fs::File::create(&log).unwrap());
        let mut child = command.spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.as_mut().unwrap()).lines().map_while(Result::ok);
        let issuer = lines.find_map(|line| line.strip_prefix("issuer ").map(str::to_owned)).unwrap_or_default();
        let provider = Self { issuer, folder, child };
        assert!(!provider.issuer.is_empty(), "{}", std::fs::read_to_string(log).unwrap());
        provider
    }

    /// Sets the claims of each subject.
    pub fn set_accounts(&self, accounts: &Value) {
        std::fs::write(self.folder.path().join("accounts.json"), accounts.to_string()).unwrap();
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub struct Browser {
    http: reqwest::Client,
    node_url: String,
    /// By origin and name.
    cookies: BTreeMap<String, BTreeMap<String, String>>,
}

fn attribute<'a>(tag: &'a str, name: &str) -> Option<&'a str> {
    tag.split('>').next()?.split_once(&format!(" {name}=\""))?.1.split('"').next()
}

pub fn location(response: &Response) -> Option<&str> {
    response.headers().get(header::LOCATION).map(|value| value.to_str().unwrap())
}

impl Browser {
    pub fn new(node_url: &str) -> Self {
        let http = reqwest::Client::builder().no_proxy().tls_certs_only([]).redirect(reqwest::redirect::Policy::none());
        Self { http: http.build().unwrap(), node_url: node_url.to_owned(), cookies: BTreeMap::new() }
    }

    /// Gets a URL, or posts a form to it, without following a redirect.
    pub async fn send(&mut self, url: &str, form: Option<String>) -> Response {
        let url =
            Url::parse(&url.replacen(PUBLIC_URL, &self.node_url, usize::from(url.starts_with(PUBLIC_URL)))).unwrap();
        let jar = self.cookies.entry(url.origin().ascii_serialization()).or_default();
        let request = match form {
            Some(form) => self.http.post(url).header("content-type", "application/x-www-form-urlencoded").body(form),
            None => self.http.get(url),
        };
        let cookies: Vec<_> = jar.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let response = request.header("cookie", cookies.join("; ")).header("accept", "text/html").send().await.unwrap();
        for line in response.headers().get_all(header::SET_COOKIE) {
            let (name, value) = line.to_str().unwrap().split(';').next().unwrap().split_once('=').unwrap();
            jar.insert(name.to_owned(), value.to_owned());
        }
        jar.retain(|_, value| !value.is_empty());
        response
    }

    /// Follows redirects and submits the provider's forms as `subject`. Returns the callback's URL, or the page without a
    /// form at which a device login ends.
    pub async fn approve(&mut self, start: &str, subject: &str) -> String {
        let (mut url, mut form) = (Url::parse(start).unwrap(), None);
        for _ in 0..20 {
            let response = self.send(url.as_str(), form.take()).await;
            if let Some(next) = location(&response) {
                url = url.join(next).unwrap();
                if url.as_str().starts_with(PUBLIC_URL) {
                    return url.into();
                }
                continue;
            }
            let (status, page) = (response.status(), response.text().await.unwrap());
            assert!(status.is_success(), "{url}: {page}");
            let Some((_, fields)) = page.split_once("<form") else { return page };
            url = url.join(attribute(fields, "action").unwrap()).unwrap();
            let inputs = fields.split("<input").skip(1).filter_map(|tag| {
                let value = node_cli::encode(attribute(tag, "value").unwrap_or(subject));
                Some(format!("{}={value}", attribute(tag, "name")?))
            });
            form = Some(inputs.collect::<Vec<_>>().join("&"));
        }
        panic!("the login does not end: {url}");
    }
}
