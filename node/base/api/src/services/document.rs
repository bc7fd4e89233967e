//! The service document: a task document with a `service` block.

use super::{ServiceProbe, ServiceSpec};
use cpi::task::job::CapacityKind;
use cpi::task::{Durability, Format, ParsedTask, TaskDocumentError};
use cpi::text::{Content, Entry, Node, Position};
use cpi::units::DurationText;
use serde_json::{Value, json};
use std::ops::RangeInclusive;

/// The most replicas of one service.
pub const REPLICAS_MAX: u32 = 256;
const NAME_BYTES_MAX: usize = 40;
const MAX_RUNTIME_S: u64 = 7 * 86_400;
const MAX_DURATION_S: u64 = 3650 * 86_400;
const LIST_ITEMS_MAX: usize = 64;
const FIELDS: &str = "model, ready, port, replicas, concurrency, guaranteed, surge, start_timeout, scale_down_after, \
    drain_timeout, stall_timeout, max_duration, cors_origins, engine_key and host_network";

fn malformed(at: Option<Position>, field: &str, message: &str) -> TaskDocumentError {
    let Position { line, column } = at.unwrap_or(Position { line: 1, column: 1 });
    let field: String = field.chars().filter(|c| !c.is_control()).take(64).collect();
    TaskDocumentError::Malformed { message: format!("`{field}`: {message}"), line, column }
}

/// Parses a service document into the task of its replicas, which is still to be validated, and its `service` block.
pub fn parse_service(bytes: &[u8], format: Format) -> Result<(ParsedTask, ServiceSpec), TaskDocumentError> {
    let (mut task, block) = ParsedTask::parse_with_block(bytes, format, Some("service"))?;
    let example = "a service needs this block, as in `service: { model: qwen, ready: /health, replicas: 2 }`";
    let Some(block) = block.filter(|block| matches!(block.content, Content::Map(_))) else {
        return Err(malformed(None, "service", example));
    };
    let mut spec = ServiceSpec::default();
    for Entry { key, at, value } in block.entries().iter().filter(|entry| !entry.value.is_null()) {
        if key == "ready" && matches!(value.content, Content::Map(_)) {
            spec.set_probe(value)?;
            continue;
        }

        let set = spec.set(key, value);
        set.map_err(|message| malformed(Some(*at), &format!("service.{key}"), &message))?;
    }
    if let Some((field, message)) = unsuitable(&task, &spec) {
        return Err(malformed(task.places.locate(field).1, field, message));
    }
    if task.places.locate("max_runtime").1.is_none() {
        task.document.max_runtime = DurationText::from_secs(MAX_RUNTIME_S);
    }
    Ok((task, spec))
}

/// The first field of the task that a service cannot have, and why.
fn unsuitable(task: &ParsedTask, spec: &ServiceSpec) -> Option<(&'static str, &'static str)> {
    const BATCH: &str = "this is for tasks that end; a service runs until `causeway service down`";
    let (task, job) = (&task.document, &task.document.job);
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_name = task.name.starts_with(|first: char| first.is_ascii_lowercase())
        && task.name.len() <= NAME_BYTES_MAX
        && task.name.bytes().all(is_plain);
    let is_spot = job.capacity.is_some_and(|capacity| capacity != CapacityKind::Guaranteed);
    let checks = [
        (!is_name, "name", "a service's name has 1 to 40 of a-z, 0-9 and -, and begins with a letter"),
        (task.env.contains_key("PORT"), "env.PORT", "replicas get this variable; write `service.port` to choose it"),
        (
            task.budget.is_some(),
            "budget",
            "it would limit each replica but not the service; set a budget on the project",
        ),
        (
            task.durability == Some(Durability::Quorum),
            "durability",
            "replicas are `local`: only the origin can use them",
        ),
        (spec.guaranteed > 0 && !is_spot, "capacity", "`service.guaranteed` needs `capacity: spot` or `auto`"),
        (job.stall_timeout.is_some(), "stall_timeout", "an idle replica is silent; write `service.stall_timeout`"),
        (
            spec.engine_key.as_ref().is_some_and(|name| job.secrets.iter().any(|secret| secret == name)),
            "secrets",
            "replicas get a key of their own in the variable of `service.engine_key`; remove that secret",
        ),
        (task.deadline.is_some(), "deadline", BATCH),
        (job.array.is_some(), "array", BATCH),
        (job.each.is_some(), "each", BATCH),
        (!job.after.is_empty(), "after", BATCH),
        (!job.after_any.is_empty(), "after_any", BATCH),
        (job.start.is_some(), "start", BATCH),
        (job.checkpoint.is_some(), "checkpoint", BATCH),
        (job.notify.is_some(), "notify", BATCH),
        (!task.outputs.is_empty() || !job.uploads.is_empty(), "outputs", BATCH),
    ];
    checks.into_iter().find(|(is_wrong, ..)| *is_wrong).map(|(_, field, message)| (field, message))
}

/// Parses a number of replicas, `2`, or a range, `0..8`.
pub fn parse_replicas(text: &str) -> Result<(u32, u32), String> {
    let (min, max) = text.split_once("..").unwrap_or((text, text));
    match (min.trim().parse::<u32>(), max.trim().parse::<u32>()) {
        (Ok(min), Ok(max)) if min <= max && max <= REPLICAS_MAX => Ok((min, max)),
        _ => Err(format!("write a number such as 2, or a range such as 0..8; at most {REPLICAS_MAX}")),
    }
}

pub(super) fn number(text: &str, range: RangeInclusive<u32>) -> Result<u32, String> {
    let number = text.parse::<u32>().ok().filter(|number| range.contains(number));
    number.ok_or_else(|| format!("write a whole number from {} to {}", range.start(), range.end()))
}

pub(super) fn seconds(text: &str) -> Result<u64, String> {
    let seconds = text.parse::<DurationText>().ok().map(|time| time.ms / 1000);
    seconds
        .filter(|seconds| (1..=MAX_RUNTIME_S).contains(seconds))
        .ok_or_else(|| "write 1s to 7d, as in 10m".to_owned())
}

fn max_duration(text: &str) -> Result<u64, String> {
    let seconds = text.parse::<DurationText>().ok().map(|time| time.ms / 1000);
    let seconds = seconds.filter(|seconds| (1..=MAX_DURATION_S).contains(seconds));
    seconds.ok_or_else(|| "write 1s to 3650d, as in 72h".to_owned())
}

fn is_word(text: &str) -> bool {
    (1..=200).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
}

fn is_variable(text: &str) -> bool {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_word(text) && is_plain && !text.starts_with(|first: char| first.is_ascii_digit()) && text != "PORT"
}

/// One word, or a list of words.
fn words(value: &Node) -> Option<Vec<String>> {
    let items = if let Content::List(items) = &value.content { items.as_slice() } else { std::slice::from_ref(value) };
    if items.len() > LIST_ITEMS_MAX {
        return None;
    }

    let word = |item: &Node| item.text().map(str::trim).filter(|text| is_word(text)).map(str::to_owned);
    items.iter().map(word).collect()
}

/// An origin as browsers send it: in lower case, and without a path or a default port.
fn origin(text: &str) -> Option<String> {
    if text == "*" {
        return Some(text.to_owned());
    }

    let text = text.trim_end_matches('/').to_ascii_lowercase();
    let (scheme, host) = text.split_once("://")?;
    let host = match scheme {
        "https" => host.trim_end_matches(":443"),
        "http" => host.trim_end_matches(":80"),
        _ => host,
    };

    let is_plain = |part: &str| part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:[]".contains(&byte));
    [scheme, host].iter().all(|part| !part.is_empty() && is_plain(part)).then(|| format!("{scheme}://{host}"))
}

fn origins(value: &Node) -> Result<Vec<String>, String> {
    let origins = words(value).and_then(|words| words.iter().map(|word| origin(word)).collect());
    origins.ok_or_else(|| format!("write up to {LIST_ITEMS_MAX} origins such as https://chat.example.org, or \"*\""))
}

impl ServiceSpec {
    /// Reads the long form of `ready`.
    fn set_probe(&mut self, map: &Node) -> Result<(), TaskDocumentError> {
        for Entry { key, at, value } in map.entries().iter().filter(|entry| !entry.value.is_null()) {
            let set = if key == "path" { self.set("ready", value) } else { self.probe.set(key, value) };
            set.map_err(|message| malformed(Some(*at), &format!("service.ready.{key}"), &message))?;
        }

        if self.probe.body.is_some() && map.get("method").is_none() {
            "POST".clone_into(&mut self.probe.method);
        }
        Ok(())
    }

    fn set_models(&mut self, value: &Node) -> Result<(), String> {
        let Some(mut names) = words(value).filter(|names| !names.is_empty()) else {
            return Err(
                "write the name that the engine serves, or a list of them, in ASCII and without spaces".to_owned()
            );
        };

        self.model = Some(names.remove(0));
        self.other_models = names;
        Ok(())
    }

    fn set(&mut self, field: &str, value: &Node) -> Result<(), String> {
        let text = value.text().unwrap_or_default().trim();
        match field {
            "model" => self.set_models(value)?,
            "ready" if is_word(text) && text.starts_with('/') => self.ready = text.to_owned(),
            "ready" => return Err("write a path such as /health".to_owned()),
            "cors_origins" => self.cors_origins = origins(value)?,
            "engine_key" if is_variable(text) => self.engine_key = Some(text.to_owned()),
            "engine_key" => return Err("write the name of a variable, such as VLLM_API_KEY".to_owned()),
            "host_network" => self.host_network = text.parse().map_err(|_| "write true or false".to_owned())?,
            "stall_timeout" => self.stall_timeout_s = seconds(text)?,
            "max_duration" => self.max_duration_s = Some(max_duration(text)?),
            "port" => self.port = u16::try_from(number(text, 1..=65_535)?).ok(),
            "replicas" => (self.min_replicas, self.max_replicas) = parse_replicas(text)?,
            "concurrency" => self.concurrency = number(text, 1..=100_000)?,
            "guaranteed" => self.guaranteed = number(text, 0..=REPLICAS_MAX)?,
            "surge" => self.surge = Some(number(text, 0..=REPLICAS_MAX)?),
            "start_timeout" => self.start_timeout_s = seconds(text)?,
            "scale_down_after" => self.scale_down_after_s = seconds(text)?,
            "drain_timeout" => self.drain_timeout_s = seconds(text)?,
            _ => {
                let hint = "`causeway task import` converts the files of SkyPilot and dstack";
                return Err(format!("there is no such field; a service has {FIELDS}. {hint}"));
            }
        }
        Ok(())
    }

    /// The `service` block that has these settings.
    pub fn block(&self) -> Value {
        let mut block = json!({
            "model": self.model,
            "ready": self.ready,
            "port": self.port,
            "replicas": format!("{}..{}", self.min_replicas, self.max_replicas),
            "concurrency": self.concurrency,
            "guaranteed": self.guaranteed,
            "surge": self.surge,
            "start_timeout": self.start_timeout_s,
            "scale_down_after": self.scale_down_after_s,
            "drain_timeout": self.drain_timeout_s,
        });

        // Optional fields are left out unless they are set.
        if !self.other_models.is_empty() {
            block["model"] = self.model.iter().chain(&self.other_models).cloned().collect();
        }
        if self.probe != ServiceProbe::default() {
            block["ready"] = self.probe.block(&self.ready);
        }
        for (field, value, is_set) in [
            ("cors_origins", json!(self.cors_origins), !self.cors_origins.is_empty()),
            ("engine_key", json!(self.engine_key), self.engine_key.is_some()),
            ("host_network", json!(self.host_network), self.host_network),
            ("stall_timeout", json!(self.stall_timeout_s), self.stall_timeout_s != super::stall_timeout_s()),
            ("max_duration", json!(self.max_duration_s), self.max_duration_s.is_some()),
        ] {
            if is_set {
                block[field] = value;
            }
        }
        block
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(rest: &str) -> Result<(ParsedTask, ServiceSpec), String> {
        parse_service(format!("name: qwen\nrun: serve\n{rest}").as_bytes(), Format::Yaml)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn a_document_survives_being_sent_as_json() {
        let (task, spec) =
            parse("service: { model: Qwen/Qwen3, replicas: 0..8, surge: 0, drain_timeout: 2m }").unwrap();
        assert_eq!((spec.min_replicas, spec.max_replicas, spec.surge, spec.drain_timeout_s), (0, 8, Some(0), 120));
        assert_eq!(task.document.max_runtime.ms, MAX_RUNTIME_S * 1000);
        let mut sent = json!(task.document);
        sent["service"] = spec.block();
        let (read, read_spec) = parse_service(sent.to_string().as_bytes(), Format::Json).unwrap();
        assert_eq!((read.document, read_spec), (task.document, spec));
        assert_eq!(parse("max_runtime: 1h\nservice: {}").unwrap().0.document.max_runtime.ms, 3_600_000);
    }

    #[test]
    fn a_probe_and_lists_survive_being_sent_as_json() {
        let block = "service:
  model: [qwen, qwen-legal]
  ready: { path: /v1/completions, headers: { X-Key: a }, body: { n: 1, prompt: '2', stop: [no, true] }, timeout: 1m }
  cors_origins: [HTTPS://Chat.example:443/]
  engine_key: VLLM_API_KEY
  host_network: true
  max_duration: 30d";
        let (task, spec) = parse(block).unwrap();
        assert_eq!(spec.other_models, ["qwen-legal"]);
        assert_eq!(spec.cors_origins, ["https://chat.example"]);
        assert_eq!((spec.probe.method.as_str(), spec.probe.timeout_s), ("POST", 60));
        assert_eq!(spec.probe.body.as_deref(), Some(r#"{"n":1,"prompt":"2","stop":["no",true]}"#));

        let mut sent = json!(task.document);
        sent["service"] = spec.block();
        assert_eq!(parse_service(sent.to_string().as_bytes(), Format::Json).unwrap().1, spec);
    }

    #[test]
    fn errors_name_the_line_and_the_field() {
        for (rest, expected) in [
            ("", "`service`: a service needs this block"),
            ("service:\n  replicas: 8..2", "line 4: `service.replicas`"),
            ("service:\n  replicas: [1]", "line 4: `service.replicas`"),
            ("service: { ready: health }", "`service.ready`: write a path"),
            ("service: { ready: { verb: GET } }", "`service.ready.verb`: there is no such field"),
            ("service: { ready: { headers: { a: \"b\\nc: d\" } } }", "`service.ready.headers`"),
            ("service: { cors_origins: [chat.example] }", "`service.cors_origins`: write up to"),
            ("service: { engine_key: KEY }\nsecrets: [KEY]", "remove that secret"),
            ("service: { readiness_probe: /x }", "`service.readiness_probe`: there is no such field"),
            ("service: { guaranteed: 1 }", "needs `capacity: spot`"),
            ("service: {}\narray: 0-3", "line 4: `array`"),
            ("service: {}\nenv: { PORT: 80 }", "`env.PORT`"),
        ] {
            let error = parse(rest).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
