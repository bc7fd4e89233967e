//! Hints for an unknown field or a value of the wrong type.

use super::fields::{ENVIRONMENT, Field, Shape, TASK};
use crate::text::{Content, Node};

/// Fields of SkyPilot, dstack, Nomad, Kubernetes, Slurm and Compose, in lower case and without `_` or `-`: their names,
/// the field that takes their place (empty if none does), and more advice.
#[rustfmt::skip]
const FOREIGN: &[(&[&str], &str, &str)] = &[
    (&["gpu", "gres", "ngpus", "numgpus", "gpucount", "gpuspernode", "device", "devices", "accelerator", "nvidia.com/gpu"],
        "resources.gpus", "It is the short form of `chips`: `gpus: 1` or `gpus: A100:8`"),
    (&["npu", "npus", "tpu", "tpus", "chip"], "resources.chips", "Write `chips: NPU:1` or `chips: Ascend910B:8`"),
    (&["cpus", "cores", "vcpu", "vcpus", "ncpus", "cpuspertask"], "resources.cpu", ""),
    (&["mem", "ram", "memorymb", "memorymax", "mempercpu"], "resources.memory", "Give the total with a unit, as in 16G"),
    (&["disk", "disksize", "tmp", "ephemeraldisk", "ephemeralstorage"], "resources.storage", "Give a unit, as in 100G"),
    (&["requests", "limits"], "", "write `cpu`, `memory` and `gpus` directly under `resources`"),
    (&["arguments", "cmd", "entrypoint"], "command", "It lists the program and then its arguments"),
    (&["setup"], "environment.setup", "It runs once, and installs software for all runs"),
    (&["beforescript"], "run", "Put these commands at the beginning of that script"),
    (&["requirements", "pip", "conda", "venv"], "environment", "Write `environment: requirements.txt`"),
    (&["script", "commands", "shell", "wrap"], "run", ""),
    (&["time", "timeout", "timelimit", "walltime", "runtime", "duration", "maxduration", "activedeadlineseconds"],
        "max_runtime", "Give a unit, as in 90m; a bare number is seconds"),
    (&["nodes", "numnodes", "nnodes"], "ranks", "It is the number of servers"),
    (&["ntasks", "ntaskspernode"], "", "`ranks` is the number of servers; start several processes on each from `run`"),
    (&["envs", "variables", "export"], "env", ""),
    (&["envfrom", "secret", "vault"], "secrets", ""),
    (&["filemounts", "files", "mounts", "artifact", "input"], "inputs", "Write `inputs: [{ path: data, from: s3://bucket/data/ }]`"),
    (&["artifacts", "results"], "outputs", ""),
    (&["output", "error", "stdout", "stderr", "logs"], "", "`outputs` lists the files to return; `causeway task logs` shows what a task prints"),
    (&["source", "src", "url"], "from", ""),
    (&["destination", "dest", "target", "mountpath"], "path", ""),
    (&["volumemounts"], "volumes", ""),
    (&["workingdir", "workdirectory", "cwd", "chdir"], "", "a task starts in its own directory, and `workdir` names a local folder that is copied there"),
    (&["imageid", "container", "containers", "docker", "dockerimage", "containerimage"], "image", ""),
    (&["imagepullsecrets", "registryauth"], "image_pull_secret", ""),
    (&["jobname"], "name", ""),
    (&["dependency", "dependencies", "dependson", "needs"], "after", ""),
    (&["maxfails", "maxfailed", "maxfailedindexes", "failfast"], "max_failures", "It is a number of failed elements"),
    (&["completions", "parallelism", "replicas", "matrix"], "array", "Write `array: 0-99%10` for 100 elements, 10 at a time"),
    (&["retries", "maxretries", "backofflimit", "attempts", "restart", "restartpolicy", "reschedule", "requeue", "jobrecovery"],
        "retry.max_attempts", ""),
    (&["killtimeout", "terminationgraceperiodseconds", "stopgraceperiod", "signal"], "grace_period", ""),
    (&["region", "datacenters", "cloud", "infra", "zone"], "placement.regions", ""),
    (&["partition", "queue", "constraint", "constraints", "nodeselector", "instancetype"], "placement.filter", ""),
    (&["interval", "period", "frequency"], "every", ""),
    (&["maxprice", "maxcost"], "budget", ""),
    (&["account", "project", "namespace"], "", "choose the project with --project"),
    (&["usespot", "spot", "spotpolicy"], "", "`objective: cost` prefers the cheapest offer"),
    (&["driver", "config"], "", "write `image`, and `command` or `run`, at the top level"),
    (&["ports"], "", "tasks are batch jobs and publish no ports"),
    (&["service"], "", "start a document that has this block with `causeway service up`"),
    (&["type"], "", "every task is a batch job; chips have a `model` or a `kind`"),
    (&["description", "labels", "annotations", "meta", "metadata", "tags"], "", "top-level fields that begin with x- may hold your own notes"),
];

/// Maximum length of a command that is echoed back in corrected form.
const COMMAND_BYTES_MAX: usize = 200;

fn simplified(name: &str) -> String {
    name.trim().to_lowercase().replace(['_', '-', ' '], "")
}

fn foreign(name: &str) -> Option<(&'static str, &'static str)> {
    let name = simplified(name);
    FOREIGN.iter().find(|(names, ..)| names.contains(&name.as_str())).map(|(_, field, advice)| (*field, *advice))
}

/// The field that `name` probably means in the map at `path`, which has these `fields`.
pub(super) fn meant(name: &str, fields: &[Field], path: &str) -> Option<String> {
    let simple = simplified(name);
    if let Some(field) = fields.iter().find(|field| simplified(field.name) == simple) {
        return Some(field.name.to_owned());
    }
    let elsewhere = match foreign(name) {
        Some((field, _)) => Some(field.to_owned()),
        None => path_of(&simple),
    };
    if let Some(target) = elsewhere {
        let last = target.rsplit('.').next().unwrap_or_default();
        return if fields.iter().any(|field| field.name == last) {
            Some(last.to_owned())
        } else {
            path_of(&simplified(last)).filter(|target| target != path)
        };
    }
    // Allow one typo per four letters, so that `time` is not treated as a misspelling of `name`.
    let short: String = simple.chars().take(64).collect();
    let distances =
        fields.iter().map(|field| (strsim::damerau_levenshtein(&short, &simplified(field.name)), field.name));
    distances.min().filter(|(distance, known)| distance * 4 <= known.len()).map(|(_, known)| known.to_owned())
}

/// The path of a field at the top level or one level below it.
fn path_of(simple: &str) -> Option<String> {
    let find = |fields: &'static [Field]| fields.iter().find(|field| simplified(field.name) == simple);
    find(TASK).map(|field| field.name.to_owned()).or_else(|| {
        TASK.iter().find_map(|parent| match parent.shape {
            Shape::Map(fields) => find(fields).map(|field| format!("{}.{}", parent.name, field.name)),
            Shape::Environment => find(ENVIRONMENT).map(|field| format!("{}.{}", parent.name, field.name)),
            _ => None,
        })
    })
}

/// The end of the message about an unknown field.
pub(super) fn for_unknown(name: &str, nearest: Option<&str>) -> String {
    match (nearest, foreign(name)) {
        (Some(nearest), _) if nearest == name => "; there is one at the top level, so check the indentation".to_owned(),
        (Some(nearest), Some((field, advice))) if !advice.is_empty() && field.ends_with(nearest) => {
            format!("; did you mean `{nearest}`? {advice}")
        }
        (Some(nearest), _) => format!("; did you mean `{nearest}`?"),
        (None, Some(("", advice))) => format!("; {advice}"),
        (None, _) if name.contains([':', '=']) => "; a name needs a colon and a space after it".to_owned(),
        (None, _) => String::new(),
    }
}

pub(super) fn for_wrong_kind(field: &str, example: &str) -> String {
    let kind = match example.as_bytes().first() {
        Some(b'[') => "a list",
        Some(b'{') => "a map of names to values",
        _ if example.parse::<u64>().is_ok() => "a whole number",
        _ if example == "true" => "true or false",
        _ => "text",
    };
    let script = if field == "command" { "; for a command line or a shell script, write `run` instead" } else { "" };
    format!("`{field}` expects {kind}, as in `{field}: {example}`{script}")
}

pub(super) fn for_wrong_item(item: &Node, index: usize, Field { name, example, .. }: &Field) -> String {
    let number = index + 1;
    match item.content {
        _ if item.is_null() => format!("item {number} is empty or null; put it in quotes if it is text"),
        Content::Map(_) => format!("item {number} has a colon or braces; put it in quotes if it is text"),
        _ => format!("item {number} has the wrong form; write the items as in `{name}: {example}`"),
    }
}

/// Recognises a document that is not a task at all.
pub(super) fn for_other_format(root: &Node) -> Option<&'static str> {
    if root.get("apiVersion").is_some() && root.get("kind").is_some() {
        Some("this is a Kubernetes manifest; `causeway task import` converts a Job to a task")
    } else if matches!(root.content, Content::Map(_)) {
        None
    } else {
        Some("a task consists of fields, such as `name: train`; `causeway task import` converts an sbatch script")
    }
}

/// Formats a command line as a list of program and arguments, wrapped in `sh -c` if it uses shell syntax.
pub(super) fn command_as_list(command: &str) -> String {
    let command = command.trim();
    let needs_shell = command.contains(|c| "\"'\\|&;<>$`*?()~{}[]#".contains(c));
    let words = if command.is_empty() || command.len() > COMMAND_BYTES_MAX || command.contains(char::is_control) {
        vec!["sh", "-c", "..."]
    } else if needs_shell {
        vec!["sh", "-c", command]
    } else {
        command.split_whitespace().collect()
    };
    let quoted: Vec<String> = words.into_iter().map(|word| serde_json::Value::from(word).to_string()).collect();
    format!("[{}]", quoted.join(", "))
}
