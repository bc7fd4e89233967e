//! Removes secrets from the files of a debug bundle: by the field that holds them, by their known value, and by shape.

use percent_encoding::percent_decode_str;
use serde_json::Value;
use std::collections::BTreeSet;

const REDACTED: &str = "[redacted]";
/// Shorter values are not searched for in other text, where they would match ordinary words.
const KNOWN_CHARS_MIN: usize = 6;
/// From this length, base64 text in both cases counts as a secret. Ids and digests are written in one case.
const RANDOM_CHARS_MIN: usize = 40;
/// How API tokens, tickets, invitations and JSON Web Tokens begin.
const TOKEN_PREFIXES: [&str; 5] = ["cwk_", "cwt_", "causeway-join-", "causeway-worker-", "eyJ"];
/// How libp2p's peer ids begin. They look random, but are public.
const PEER_ID_PREFIX: &str = "12D3KooW";
/// How the names of secrets end, without separators and in lower case.
const SECRET_ENDINGS: [&str; 12] = [
    "password",
    "passwd",
    "passphrase",
    "pwd",
    "secret",
    "token",
    "key",
    "keydata",
    "authorization",
    "cookie",
    "jwt",
    "signature",
];
/// The keys of a plugin's configuration whose text is kept. Any other may hold a secret under an unknown name.
const PLAIN_PLUGIN_KEYS: [&str; 12] = [
    "url",
    "server",
    "namespace",
    "image",
    "runner",
    "runner_image",
    "user",
    "account",
    "qos",
    "credential",
    "ca_file",
    "token_file",
];

fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase().replace(['_', '-'], "");
    SECRET_ENDINGS.iter().any(|ending| name.ends_with(ending))
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '-' || c == '_'
}

#[derive(Default)]
pub(super) struct Redactor {
    known: BTreeSet<String>,
}

impl Redactor {
    /// Makes [`Self::text`] remove each line of `secret`, also where JSON quotes it.
    pub(super) fn learn(&mut self, secret: &str) {
        for line in secret.lines().map(str::trim).filter(|line| line.len() >= KNOWN_CHARS_MIN) {
            let quoted = Value::from(line).to_string();
            self.known.extend([line.to_owned(), quoted[1..quoted.len() - 1].to_owned()]);
        }
    }

    /// Replaces the fields that may hold secrets, and learns their values.
    pub(super) fn remove_fields(&mut self, value: &mut Value) {
        self.remove_below("", value, false);
    }

    fn remove_below(&mut self, key: &str, value: &mut Value, is_plugins: bool) {
        let is_plugins = is_plugins || key == "config" || key == "args";
        match value {
            Value::Object(fields) => fields.iter_mut().for_each(|(key, one)| self.remove_below(key, one, is_plugins)),
            Value::Array(items) => items.iter_mut().for_each(|item| self.remove_below(key, item, is_plugins)),
            Value::Number(_) if is_plugins && is_secret_name(key) => *value = REDACTED.into(),
            Value::String(text) if !text.is_empty() => {
                let url = reqwest::Url::parse(text).ok().filter(reqwest::Url::has_host);
                if let Some(password) = url.as_ref().and_then(reqwest::Url::password) {
                    self.learn(password);
                    self.learn(&percent_decode_str(password).decode_utf8_lossy());
                }
                if is_plugins && !PLAIN_PLUGIN_KEYS.contains(&key) {
                    // A plain word, such as `default`, would also be removed from the names of pools and projects.
                    if is_secret_name(key) || !text.chars().all(|c| c.is_ascii_lowercase()) {
                        // Of `--flag=VALUE` and `Bearer VALUE`, a log may quote only the value.
                        self.learn(text.split_once(['=', ' ']).unwrap_or_default().1);
                        self.learn(text);
                    }
                    *text = REDACTED.to_owned();
                } else if let Some(url) = url.filter(|_| key.contains("webhook")) {
                    // The path of a webhook is often its only credential.
                    self.learn(url.path());
                    *text = format!("{}/{REDACTED}", url.origin().ascii_serialization());
                } else if is_secret_name(key) {
                    *text = REDACTED.to_owned();
                }
            }
            _ => {}
        }
    }

    /// Applies [`Self::text`] to every string.
    pub(super) fn value(&self, value: Value) -> Value {
        match value {
            Value::Object(fields) => {
                Value::Object(fields.into_iter().map(|(key, one)| (key, self.value(one))).collect())
            }
            Value::Array(items) => Value::Array(items.into_iter().map(|item| self.value(item)).collect()),
            Value::String(text) => Value::String(self.text(&text)),
            other => other,
        }
    }

    /// Removes known secrets, and whatever has the shape of one.
    pub(super) fn text(&self, text: &str) -> String {
        let mut known: Vec<&String> = self.known.iter().filter(|secret| text.contains(secret.as_str())).collect();
        known.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        let text = without_private_keys(text);
        let text = known.into_iter().fold(text, |text, secret| text.replace(secret.as_str(), REDACTED));
        let lines = text.split('\n').map(|line| without_tokens(&without_named_values(&without_url_secrets(line))));
        lines.collect::<Vec<_>>().join("\n")
    }
}

/// Removes the content of PEM blocks with private keys. One that never ends takes the rest of the text.
fn without_private_keys(text: &str) -> String {
    let (mut out, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("PRIVATE KEY-----") {
        out.extend([before, "PRIVATE KEY-----"]);
        rest = after;
        if before.rsplit("-----").next().is_some_and(|label| label.starts_with("BEGIN")) {
            out.push_str(REDACTED);
            rest = after.find("-----END").map_or("", |end| &after[end..]);
        }
    }
    out + rest
}

/// Removes the user, password and query of each URL.
fn without_url_secrets(line: &str) -> String {
    let (mut out, mut rest) = (String::new(), line);
    while let Some((before, after)) = rest.split_once("://") {
        out.extend([before, "://"]);
        let (mut url, following) = after.split_at(after.find([' ', '\t', '"']).unwrap_or(after.len()));
        // An `@` in the path may belong to a password with an unescaped slash.
        if let Some((_, host)) = url.rsplit_once('@') {
            out.extend([REDACTED, "@"]);
            url = host;
        }
        match url.split_once('?') {
            Some((path, _)) => out.extend([path, "?", REDACTED]),
            None => out.push_str(url),
        }
        rest = following;
    }
    out + rest
}

/// Removes the value in `password=VALUE`, `"token": "VALUE"`, `--secret VALUE`, `Bearer VALUE` and the like. A value
/// without quotes takes the rest of the line.
fn without_named_values(line: &str) -> String {
    let (mut out, mut rest) = (String::new(), line);
    while let Some(start) = rest.find(is_word) {
        let end = rest[start..].find(|c| !is_word(c)).map_or(rest.len(), |length| start + length);
        let (name, after) = (&rest[start..end], &rest[end..]);
        // A log line names its module, as in `node_access::token: message`.
        let is_module = rest[..start].ends_with("::") || after.starts_with("::");
        out.push_str(&rest[..end]);
        rest = after;
        let is_scheme = matches!(name, "Bearer" | "Basic");
        if is_module || !(is_scheme || is_secret_name(name)) {
            continue;
        }
        let value = match after.trim_start_matches(['\\', '"', '\'', ' ']).strip_prefix(['=', ':']) {
            Some(value) => value.trim_start(),
            None if after.starts_with(' ') && (is_scheme || name.starts_with("--")) => after.trim_start(),
            None => continue,
        };
        out.extend([&after[..after.len() - value.len()], REDACTED]);
        let quoted = value.strip_prefix('"').and_then(|quoted| quoted.split_once('"'));
        rest = quoted.filter(|(inside, _)| !inside.contains('\\')).unwrap_or_default().1;
    }
    out + rest
}

/// Removes words that begin like tokens or look random.
fn without_tokens(line: &str) -> String {
    let is_part = |c: char| is_word(c) || c == '.' || c == '+';
    let is_random = |run: &str| {
        run.len() >= RANDOM_CHARS_MIN
            && !run.starts_with(PEER_ID_PREFIX)
            && run.contains(|c: char| c.is_ascii_lowercase())
            && run.contains(|c: char| c.is_ascii_uppercase())
    };
    let mut out = String::new();
    for piece in line.split_inclusive(|c| !is_part(c)) {
        let word = piece.trim_end_matches(|c| !is_part(c));
        let is_secret = TOKEN_PREFIXES.iter().any(|prefix| word.contains(prefix)) || word.split('.').any(is_random);
        out.extend([if is_secret { REDACTED } else { word }, &piece[word.len()..]]);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn secrets_are_removed_from_text_by_their_shape() {
        for line in [
            "login failed password=two PLANTED words",
            r#"{"client_secret":"a\"PLANTED","next":1}"#,
            r#"{"message":"sent {\"apiKey\": \"PLANTED\"}"}"#,
            "X-Auth-Token: PLANTED",
            "算力 Bearer PLANTED",
            "run --password PLANTED",
            "GET https://ann:a/b@PLANTED@example.org/x",
            "GET https://example.org/x?sig=PLANTED failed",
            "pasted (cwk_01.PLANTED) and eyJhbGciOi.PLANTED.c2ln",
            "-----BEGIN EC PRIVATE KEY-----\r\nPLANTED\r\n-----END EC PRIVATE KEY-----",
        ] {
            let redacted = Redactor::default().text(line);
            assert!(!redacted.contains("PLANTED") && redacted.contains(REDACTED), "{redacted}");
        }
    }

    #[test]
    fn ordinary_text_is_kept() {
        let text = "INFO node_access::token: the key was rotated 算力 task_id=01JF8ZK3V5XW9Q2M4N6P8R0T2A\r\n\
            http://127.0.0.1:7480/v1 /p2p/12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN\n\
            causeway_http_requests_total{route=\"/v1/tokens\",code=\"200\"} 1\n";
        assert_eq!(Redactor::default().text(text), text);
    }

    #[test]
    fn a_secret_in_a_field_is_removed_wherever_it_is_quoted() {
        let mut config = json!({
            "webhook_url": "https://example.org/hooks/PLANTED-1",
            "password_failures": 5,
            "plugin": [{
                "args": ["--pin=PLANTED-2"],
                "config": { "url": "https://ann:PLANTED-3@example.org", "headers": { "x": "PLANTED-4" }, "qos": "high" },
            }],
        });
        let mut redactor = Redactor::default();
        redactor.remove_fields(&mut config);
        let config = redactor.value(config);
        assert!(!config.to_string().contains("PLANTED"), "{config}");
        assert!(config["plugin"][0]["config"]["qos"] == "high" && config["password_failures"] == 5, "{config}");
        assert!(!redactor.text("/hooks/PLANTED-1 PLANTED-2 PLANTED-3 PLANTED-4").contains("PLANTED"));
    }
}
