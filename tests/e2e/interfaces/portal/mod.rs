//! The node's side of the web portal: its files, login links, and the routes that its pages need.

mod files;
mod links;
mod policy;
mod tasks;

use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, ended};
use node_cli::{CliError, Client};
use reqwest::{Method, RequestBuilder, Response};
use serde_json::{Value, json};

async fn one_node() -> Ring {
    Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap()
}

/// A request without credentials.
fn request(node: &Client, method: Method, path: &str) -> RequestBuilder {
    let http = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
    http.request(method, format!("{}{path}", node.base()))
}

fn header<'a>(response: &'a Response, name: &str) -> &'a str {
    response.headers().get(name).map_or("", |value| value.to_str().unwrap())
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}"))
}

/// The problem details of a refused request.
fn problem(response: Result<Value, CliError>) -> Value {
    match response {
        Err(CliError::Problem(problem)) => json!(problem),
        other => panic!("expected a refusal: {other:?}"),
    }
}

/// Submits a task and returns it once it has ended.
async fn run(node: &Client, document: Value) -> Value {
    let task = node.post("/v1/tasks", document).await.unwrap();
    ended(node, text(&task["id"]), WAIT_TIMEOUT).await.unwrap()
}

/// A browser's session.
struct Browser {
    cookie: String,
    csrf_token: String,
}

impl Browser {
    /// Opens a login link. Returns the status if it is refused.
    async fn redeem(node: &Client, link: &Value) -> Result<Self, u16> {
        let login = request(node, Method::POST, "/v1/sessions:redeem").json(&json!({ "code": link["code"] }));
        let response = login.send().await.unwrap();
        if response.status() != 201 {
            return Err(response.status().as_u16());
        }
        let set_cookie = header(&response, "set-cookie").to_owned();
        assert!(
            set_cookie.ends_with("; HttpOnly; SameSite=Lax"),
            "plain HTTP needs a cookie without `Secure`: {set_cookie}"
        );
        let session: Value = response.json().await.unwrap();
        assert!(session["token"].is_null());
        Ok(Self {
            cookie: set_cookie.split(';').next().unwrap().to_owned(),
            csrf_token: text(&session["csrf_token"]).to_owned(),
        })
    }

    /// Logs in as the holder of `node`'s credential.
    async fn log_in(node: &Client) -> Self {
        Self::redeem(node, &node.post("/v1/login-links", json!({})).await.unwrap()).await.unwrap()
    }

    fn request(&self, node: &Client, method: Method, path: &str) -> RequestBuilder {
        request(node, method, path).header("cookie", &self.cookie).header("x-csrf-token", &self.csrf_token)
    }

    /// Follows a link, which sends only the cookie.
    async fn open(&self, node: &Client, path: &str) -> Response {
        request(node, Method::GET, path).header("cookie", &self.cookie).send().await.unwrap()
    }
}

/// A client that presents `token` to `node`.
fn with_token(node: &Client, token: &Value) -> Client {
    let key = Some(text(&token["token"]).to_owned().into());
    Client::new(node_cli::Target { url: node.base().to_owned(), key, ca_file: None, node: None }, WAIT_TIMEOUT).unwrap()
}
