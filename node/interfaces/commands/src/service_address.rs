//! The address at which this client reaches a service, and a command that calls it there.

use crate::{Client, Context, Reply};
use node_api::services::ServiceView;
use serde_json::{Value, json};

/// The options that choose a node and a project.
const CONNECTION_OPTIONS: [&str; 7] =
    ["--context", "--addr", "--region", "--data-dir", "--api-key-file", "--ca-file", "--project"];

fn url_of(client: &Client, service: &ServiceView) -> Option<String> {
    let path = if service.spec.model.is_some() { "/openai/v1" } else { service.path.as_str() };
    service.url.clone().or_else(|| (!path.is_empty()).then(|| format!("{}{path}", client.base())))
}

/// Completes what is printed: only the client knows under which name it reaches the API.
pub(crate) fn add_url(client: &Client, service: &mut Reply<ServiceView>) {
    let url = url_of(client, service);
    service.json["url"] = json!(url);
}

fn quoted(text: &str) -> String {
    shlex::try_quote(text).unwrap_or_default().into_owned()
}

/// Those of a command line's arguments that another command needs in order to reach the same project.
fn connection_options(mut arguments: impl Iterator<Item = String>) -> String {
    let mut options = String::new();
    while let Some(argument) = arguments.next() {
        let (name, value) =
            argument.split_once('=').map_or((argument.as_str(), None), |(name, value)| (name, Some(value)));
        if CONNECTION_OPTIONS.contains(&name) {
            let value = value.map(str::to_owned).or_else(|| arguments.next()).unwrap_or_default();
            options.push_str(&format!(" {name} {}", quoted(&value)));
        }
    }
    options
}

/// A route and a body that a model of this name probably serves.
fn sample_request(model: &str) -> (&'static str, Value) {
    let name = model.to_ascii_lowercase();
    if name.contains("rerank") {
        return ("/rerank", json!({ "model": model, "query": "Hello", "documents": ["Hi", "Bye"] }));
    }
    if name.contains("embed") {
        return ("/embeddings", json!({ "model": model, "input": "Hello" }));
    }

    let messages = json!([{ "role": "user", "content": "Hello" }]);
    ("/chat/completions", json!({ "model": model, "messages": messages, "max_tokens": 50 }))
}

/// One line for a shell, which creates a key and calls the service with it.
pub(crate) fn curl_line(context: &Context, client: &Client, service: &ServiceView) -> Option<String> {
    let url = url_of(client, service)?;
    let options = connection_options(std::env::args_os().map(|argument| argument.to_string_lossy().into_owned()));
    let name = quoted(&service.name);
    let key = format!("$(causeway{options} service key create {name} try-$(date +%s) --ttl 1h -q)");

    let mut line = match &service.spec.model {
        Some(model) => {
            let (route, body) = sample_request(model);
            format!("curl {} -H 'Content-Type: application/json' -d {}", quoted(&(url + route)), single_quoted(&body))
        }
        None => format!("curl {}", quoted(&url)),
    };
    if let Some(file) = context.target().ok().and_then(|target| target.ca_file) {
        line.push_str(&format!(" --cacert {}", quoted(&file.to_string_lossy())));
    }
    Some(format!("{line} -H \"Authorization: Bearer {key}\""))
}

/// `shlex` would escape each of JSON's quotes.
fn single_quoted(body: &Value) -> String {
    cpi::text::shell_quote(&body.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_reaches_the_same_project_and_a_models_name_stays_text() {
        let arguments = ["causeway", "--data-dir", "/a b", "service", "up", "s.yaml", "--project=team", "--wait"];
        assert_eq!(connection_options(arguments.map(str::to_owned).into_iter()), " --data-dir '/a b' --project team");

        let (_, body) = sample_request("it's-$(id)");
        assert_eq!(shlex::split(&single_quoted(&body)), Some(vec![body.to_string()]));
    }
}
