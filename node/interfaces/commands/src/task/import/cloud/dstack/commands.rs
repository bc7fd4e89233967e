//! Reads dstack's servers and their commands: `nodes` or `groups`, `commands` and `entrypoint`.

use super::DROPPED;
use super::resources::Resources;
use crate::task::import::cloud::job::{Job, Script};
use crate::task::import::container::quote;
use crate::task::import::draft::Draft;
use crate::task::import::kubernetes::Object;
use cpi::text::Node;

/// A part of a text with references such as `${{ run.args }}`.
pub(super) enum Piece<'a> {
    Text(&'a str),
    Reference(&'a str),
}

/// Servers that run the same commands. Each command has its line.
struct Group<'a> {
    ranks: u64,
    commands: Vec<(u64, &'a str)>,
}

pub(super) fn pieces(mut text: &str) -> Vec<Piece<'_>> {
    let mut pieces = Vec::new();
    while let Some((before, rest)) = text.split_once("${{")
        && let Some((reference, after)) = rest.split_once("}}")
    {
        pieces.extend([Piece::Text(before), Piece::Reference(reference.trim())]);
        text = after;
    }

    pieces.push(Piece::Text(text));
    pieces
}

pub(super) fn convert(
    run: &mut Object<'_>,
    arguments: &[String],
    job: &mut Job,
    draft: &mut Draft,
) -> Result<(), String> {
    let (groups, resources) = read_groups(run, draft)?;
    resources.apply(job, draft);
    draft.ranks = groups.iter().map(|group| group.ranks).sum();

    // All ranks start together, which satisfies both orders.
    run.take("startup_order");
    job.ends_with_first = run.text("stop_criteria")? == Some("master-done");

    let entrypoint = run.take("entrypoint");
    for group in &groups {
        let commands: Vec<String> =
            group.commands.iter().map(|(line, text)| interpolate(*line, text, arguments, &groups, draft)).collect();

        let text = match entrypoint {
            Some(node) => {
                let words = node.text().and_then(shlex::split).filter(|words| !words.is_empty());
                job.command = words.ok_or_else(|| run.invalid(node, "entrypoint", "a command"))?;
                job.command.extend(commands);
                format!("exec {}", job.command.iter().map(|word| quote(word)).collect::<Vec<_>>().join(" "))
            }
            // The image's own command runs.
            None if commands.is_empty() && groups.len() == 1 && !job.is_interactive => return Ok(()),
            None => join(&commands),
        };
        job.scripts.push(Script { text, ranks: group.ranks });
    }

    if !arguments.is_empty()
        && !groups.iter().flat_map(|group| &group.commands).any(|(_, text)| text.contains("run.args"))
    {
        return Err("the commands take no arguments: they do not have ${{ run.args }}".to_owned());
    }
    Ok(())
}

fn read_groups<'a>(run: &mut Object<'a>, draft: &mut Draft) -> Result<(Vec<Group<'a>>, Resources), String> {
    let nodes = run.list("groups")?;
    let Some((first, others)) = nodes.split_first() else {
        let (group, resources) = read_group(run, draft)?;
        return Ok((vec![group], resources));
    };

    let mut read = |node: &'a Node| -> Result<(Group<'a>, Resources), String> {
        let mut fields = Object::new(node, "groups")?;
        fields.take("name");
        let group = read_group(&mut fields, draft)?;
        fields.finish_with(draft, DROPPED);
        Ok(group)
    };

    let (group, resources) = read(first)?;
    let mut groups = vec![group];
    for node in others {
        let (group, own) = read(node)?;
        if !own.is_like(&resources) || groups.len() == 256 {
            return Err(format!(
                "line {}: groups of unlike servers are not supported: all ranks of a task have the same resources",
                node.at.line
            ));
        }
        groups.push(group);
    }
    Ok((groups, resources))
}

fn read_group<'a>(fields: &mut Object<'a>, draft: &mut Draft) -> Result<(Group<'a>, Resources), String> {
    let ranks = fields.number("nodes")?.map_or(1, |(count, _)| count.max(1));

    let mut commands = Vec::new();
    for key in ["setup", "init", "commands"] {
        for node in fields.list(key)? {
            let text = node.text().ok_or_else(|| fields.invalid(node, key, "commands; quote one that has `: `"))?;
            commands.push((node.at.line, text));
        }
    }

    let resources = Resources::read(fields.object("resources")?, draft)?;
    Ok((Group { ranks, commands }, resources))
}

/// As in dstack, one shell runs the commands, each only if the last has succeeded.
fn join(commands: &[String]) -> String {
    let commands = commands.iter().map(|command| command.trim()).filter(|command| !command.is_empty());
    let commands: Vec<String> = commands.map(joinable).collect();

    if commands.is_empty() { ":".to_owned() } else { commands.join(" &&\n") }
}

/// Puts a command in braces if `&&` cannot follow its last line.
fn joinable(command: &str) -> String {
    let last_line = command.lines().last().unwrap_or_default();
    let needs_braces = last_line.ends_with(['&', ';']) || last_line.contains('#') || command.contains("<<");

    if needs_braces { format!("{{\n{command}\n}}") } else { command.to_owned() }
}

fn interpolate(line: u64, command: &str, arguments: &[String], groups: &[Group<'_>], draft: &mut Draft) -> String {
    let mut text = String::new();
    for piece in pieces(command) {
        match piece {
            Piece::Text(part) => text.push_str(part),
            Piece::Reference("run.args") => {
                if arguments.is_empty() {
                    draft.note(line, "run.args", "none are given; import it with `task import FILE -- ARGUMENTS`");
                }
                text.push_str(&arguments.iter().map(|word| quote(word)).collect::<Vec<_>>().join(" "));
            }
            Piece::Reference(reference) => match rank_of(reference, groups) {
                Some(rank) => text.push_str(&format!("@ADDRESS_OF_RANK_{rank}@")),
                None => draft.block(Some(line), reference, "is not known here: use a variable"),
            },
        }
    }
    text
}

/// The rank that `groups[1].nodes[0].IP_ADDRESS` refers to.
fn rank_of(reference: &str, groups: &[Group<'_>]) -> Option<u64> {
    let indices = reference.strip_prefix("groups[")?.strip_suffix("].IP_ADDRESS")?;
    let (group, node) = indices.split_once("].nodes[")?;
    let group: usize = group.parse().ok()?;
    let node: u64 = node.parse().ok()?;

    let is_known = node < groups.get(group)?.ranks;
    is_known.then(|| groups[..group].iter().map(|earlier| earlier.ranks).sum::<u64>() + node)
}
