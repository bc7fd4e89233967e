//! The parts of a `service` block that both tools have: the port, the probe and the engine's own key.

use super::needs::Needs;
use super::{expand, is_name_character};
use crate::task::import::draft::{Draft, scalar};

/// The request that shows whether a replica is ready. Its texts may refer to variables as `$NAME`.
#[derive(Default)]
pub(super) struct Probe {
    pub line: u64,
    pub path: String,
    pub headers: Vec<(String, String)>,
    /// The other fields of `service.ready`, with their values as YAML.
    pub fields: Vec<(&'static str, String)>,
}

/// Adds the port to the `service` block. Replicas get it in `PORT`, which the document may not set itself.
pub(super) fn set_port(draft: &mut Draft, port: Option<&str>) {
    let port = port.map(|port| expand(port, &draft.env));
    let variable = draft.env.iter().position(|(name, _)| name == "PORT").map(|at| draft.env.remove(at).1);

    match port.or(variable) {
        Some(port) => {
            draft.service.push(("port", port.parse::<u16>().map_or_else(|_| scalar(&port), |port| port.to_string())));
        }
        None => draft.remark("no port is given: the program must listen on $PORT"),
    }
}

pub(super) fn set_replicas(draft: &mut Draft, min: u64, max: u64) {
    draft.service.push(("replicas", if min == max { min.to_string() } else { format!("{min}..{max}") }));
}

/// Adds `ready`, and `engine_key` if the engine expects a key. Clients' keys end at the gateway.
pub(super) fn finish(mut probe: Probe, needs: &Needs, exports: &mut Vec<(String, String)>, draft: &mut Draft) {
    let is_authorization = |(name, _): &(String, String)| name.eq_ignore_ascii_case("authorization");
    let header = probe.headers.iter().find(|header| is_authorization(header));
    let key = header.and_then(|(_, value)| value.strip_prefix("Bearer ")).or(needs.option("--api-key"));

    let has_default_key =
        draft.secrets.iter().chain(draft.env.iter().map(|(name, _)| name)).any(|it| it == "VLLM_API_KEY");
    let key = key.or(has_default_key.then_some("$VLLM_API_KEY")).map(str::to_owned);

    match key.as_deref().map(|key| (key, variable_of(key))) {
        Some((_, Some(name))) => {
            probe.headers.retain(|header| !is_authorization(header));
            exports.retain(|(other, _)| other != name);
            draft.secrets.retain(|secret| secret != name);
            draft.notes.retain(|(_, note)| !note.starts_with(&format!("{name}: ")));

            draft.service.push(("engine_key", scalar(name)));
            draft
                .remark(&format!("only the gateway uses {name}; give clients keys with `causeway service key create`"));
        }
        Some((key, None)) if !probe.headers.iter().any(is_authorization) => {
            probe.headers.push(("Authorization".to_owned(), format!("Bearer {key}")));
        }
        _ => {}
    }

    let path = scalar(&expand(&probe.path, &draft.env));
    let headers: Vec<String> = probe
        .headers
        .iter()
        .map(|(name, value)| format!("{}: {}", scalar(name), scalar(&expand(value, &draft.env))))
        .collect();
    if !headers.is_empty() {
        probe.fields.push(("headers", format!("{{ {} }}", headers.join(", "))));
    }

    let fields: String = probe.fields.iter().map(|(name, value)| format!(", {name}: {value}")).collect();
    let ready = if fields.is_empty() { path } else { format!("{{ path: {path}{fields} }}") };

    let is_used = |name: &&String| ready.contains(&format!("${name}")) || ready.contains(&format!("${{{name}}}"));
    let secret = draft.secrets.iter().chain(exports.iter().map(|(name, _)| name)).find(is_used).cloned();
    if let Some(secret) = secret {
        draft.block(Some(probe.line), &secret, "a probe can use a secret only as `Authorization: Bearer $NAME`");
    }
    draft.service.push(("ready", ready));
}

/// The name in `$NAME` or `${NAME}`.
fn variable_of(text: &str) -> Option<&str> {
    let name = text.strip_prefix('$')?.trim_start_matches('{').trim_end_matches('}');
    (!name.is_empty() && name.chars().all(is_name_character)).then_some(name)
}
