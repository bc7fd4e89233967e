//! Reads the fields that only a service of dstack has.

use super::commands::{Piece, pieces};
use super::{DROPPED, duration};
use crate::task::import::cloud::service::{self, Probe};
use crate::task::import::cloud::{expand, one_or_more};
use crate::task::import::draft::{Draft, scalar};
use crate::task::import::kubernetes::Object;
use cpi::text::Node;

/// Moves the fields of a service's only group of replicas to the top, and refuses several groups.
pub(super) fn merge_only_group(run: &mut Object<'_>) -> Result<(), String> {
    let is_groups = |key: &str, value: &Node| matches!(key, "replicas" | "groups") && !value.items().is_empty();
    let Some(groups) = run.take_if(|entry| is_groups(&entry.key, &entry.value)) else { return Ok(()) };

    let [group] = groups.value.items() else {
        return Err(format!(
            "line {}: groups of unlike replicas are not supported: make each group a service of its own",
            groups.at.line
        ));
    };
    let mut fields = Object::new(group, &groups.key)?;
    fields.take("name");
    run.replace_with(fields);
    Ok(())
}

pub(super) fn convert(run: &mut Object<'_>, draft: &mut Draft) -> Result<Probe, String> {
    let has_model = convert_model(run, draft)?;

    let probes = run.take("probes").map(one_or_more).unwrap_or_default();
    let probe = match probes.first() {
        Some(node) => convert_probe(Object::new(node, "probes")?, draft)?,
        None if has_model => Probe { path: "/v1/models".to_owned(), ..Probe::default() },
        None => {
            draft.remark("no probe is given: a replica gets requests once it responds to a GET of /");
            let fields = vec![("allow_client_errors", "true".to_owned())];
            Probe { path: "/".to_owned(), fields, ..Probe::default() }
        }
    };
    if let Some(second) = probes.get(1) {
        draft.note(second.at.line, "probes", "dropped: a service has one probe, the first");
    }
    draft.remark("a replica that is not ready after 1h is replaced, unless you raise service.start_timeout");

    // `80:8000` is the gateway's port, then the program's.
    let port = run.take("port").and_then(|port| port.get("container_port").unwrap_or(port).text());
    service::set_port(draft, port.and_then(|port| port.rsplit(':').next()));

    if let Some(node) = run.take("count").or_else(|| run.take("replicas")) {
        let range = node.text().and_then(|text| node_api::services::parse_replicas(text).ok());
        let (min, max) = range.ok_or_else(|| run.invalid(node, "replicas", "a number, or a range such as 1..4"))?;
        service::set_replicas(draft, min.into(), max.into());
    }

    let mut scaling = run.object("scaling")?;
    let delay = duration(&mut scaling, "scale_down_delay")?.filter(|(time, _)| time.ms > 0);
    draft.service.extend(delay.map(|(time, _)| ("scale_down_after", time.to_string())));
    scaling.finish_with(draft, DROPPED);
    Ok(probe)
}

/// Returns whether the service has a model.
fn convert_model(run: &mut Object<'_>, draft: &mut Draft) -> Result<bool, String> {
    let Some(node) = run.take("model") else { return Ok(false) };
    let name = node.get("name").unwrap_or(node).text();
    draft.service.push(("model", scalar(name.ok_or_else(|| run.invalid(node, "model", "a name"))?)));

    let field = |key: &str| node.get(key).and_then(Node::text);
    let is_openai = field("format").is_none_or(|format| format == "openai")
        && field("prefix").is_none_or(|prefix| prefix.trim_end_matches('/') == "/v1");
    if !is_openai {
        draft.block(Some(node.at.line), "model", "the engine must serve OpenAI's API below /v1");
    }
    Ok(true)
}

fn convert_probe(mut fields: Object<'_>, draft: &mut Draft) -> Result<Probe, String> {
    fields.take("type");
    let path = with_variables(fields.text("url")?.unwrap_or("/"));
    let mut probe = Probe { line: fields.line, path, ..Probe::default() };

    let method = fields.text("method")?;
    let body = fields.text("body")?;
    if method.is_some() || body.is_some() {
        probe.fields.push(("method", scalar(&method.unwrap_or("GET").to_ascii_uppercase())));
    }
    probe.fields.extend(body.map(|body| ("body", scalar(&expand(&with_variables(body), &draft.env)))));

    for header in fields.list("headers")? {
        let pair = header.get("name").and_then(Node::text).zip(header.get("value").and_then(Node::text));
        let (name, value) = pair.ok_or_else(|| fields.invalid(header, "headers", "maps with `name` and `value`"))?;
        probe.headers.push((name.to_owned(), with_variables(value)));
    }
    for key in ["timeout", "interval"] {
        probe.fields.extend(duration(&mut fields, key)?.map(|(time, _)| (key, time.to_string())));
    }

    fields.finish_with(draft, DROPPED);
    Ok(probe)
}

/// Turns `${{ env.NAME }}` and `${{ secrets.NAME }}` into `${NAME}`.
fn with_variables(text: &str) -> String {
    let convert = |piece: Piece<'_>| match piece {
        Piece::Text(text) => text.to_owned(),
        Piece::Reference(reference) => format!("${{{}}}", reference.rsplit('.').next().unwrap_or_default()),
    };
    pieces(text).into_iter().map(convert).collect()
}
