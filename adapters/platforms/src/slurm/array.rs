//! Job arrays: packs runs into array elements, and expands array records into per-run jobs.
//!
//! Elements share one name, comment, script and environment. The comment lists their tags, so each run can be found
//! from Slurm's data alone. Tickets go in the environment, as for single jobs, because Slurm shows a script to every
//! job of the same user.

use super::answers::Job;
use adapter_contract::ticket::{RUN_VARIABLE, TOKEN_VARIABLE};
use serde_json::{Value, json};

/// Slurm truncates the list of pending elements at 64 characters. Any subset of this many indexes fits.
pub(super) const ELEMENTS_MAX: usize = 24;
/// Maximum size of the space-separated tags. A comment holds 1,024 bytes and starts with the owner.
pub(super) const TAGS_BYTES_MAX: usize = 960;
/// The job name of every array.
pub(super) const NAME: &str = "causeway-array";
/// Variables whose value differs per element.
const OWN: [&str; 2] = [RUN_VARIABLE, TOKEN_VARIABLE];

/// The parts of a run that differ from other runs of the same shape.
pub(super) struct Element {
    pub tag: String,
    /// In the order of [`OWN`].
    values: [Value; 2],
}

impl Element {
    /// Removes the per-run parts from the rule input `source`, leaving the shared shape.
    pub fn take(source: &mut Value) -> Option<Self> {
        let tag = source["tag"].take().as_str()?.to_owned();
        let env = source["env"].as_object_mut()?;
        let [run, token] = OWN.map(|name| env.remove(name));
        Some(Self { tag, values: [run?, token?] })
    }
}

/// Builds the rule input for an array. Each element keeps its own variables and unsets the others' before starting its
/// program.
pub(super) fn source(mut shape: Value, elements: &[Element]) -> Value {
    let mut all = Vec::new();
    for (index, element) in elements.iter().enumerate() {
        for (name, value) in OWN.iter().zip(&element.values) {
            let name = format!("{name}_{index}");
            shape["env"][&name] = value.clone();
            all.push(name);
        }
    }
    let keep = OWN.map(|name| format!(r#"eval "{name}=\${name}_$SLURM_ARRAY_TASK_ID"; export {name}; "#)).concat();
    let script = format!(r#"{keep}unset {}; exec "$@""#, all.join(" "));
    let program = shape["program"].as_array().cloned().unwrap_or_default();
    shape["program"] = ["/bin/sh", "-c", script.as_str(), "sh"].into_iter().map(Value::from).chain(program).collect();
    shape["elements"] = elements.iter().map(|element| element.tag.as_str()).collect();
    shape["tag"] = json!(NAME);
    shape
}

/// Expands a record into jobs, each with the name and comment it would have as a single job. Arrays without tags yield
/// nothing.
pub(super) fn elements(record: Job) -> Vec<Job> {
    if record.array_job_id == 0 {
        return vec![record];
    }
    let Some((owner, tags)) = record.comment.split_once(' ') else { return Vec::new() };
    let is_here = |index: usize| record.array_task_id == Some(index) || lists(&record.array_task_string, index);
    let job = |(index, tag): (usize, &str)| Job {
        name: tag.to_owned(),
        comment: owner.to_owned(),
        array_task_id: Some(index),
        array_task_string: String::new(),
        ..record.clone()
    };
    tags.split(' ').take(ELEMENTS_MAX).enumerate().filter(|(index, _)| is_here(*index)).map(job).collect()
}

/// Whether a list such as `0,2-3,5-9:2%4` contains `index`. `:2` is a step and `%4` a concurrency limit.
fn lists(indexes: &str, index: usize) -> bool {
    let has = |part: &str| {
        let (range, step) = part.split_once(':').unwrap_or((part, "1"));
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let [first, last, step] = [first, last, step].map(|number| number.parse::<usize>().ok());
        Some(index <= last? && index.checked_sub(first?)?.is_multiple_of(step?))
    };
    indexes.split('%').next().unwrap_or_default().split(',').any(|part| has(part) == Some(true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_of_old_and_new_releases_are_read_as_their_elements() {
        let read = |comment: &str, index: Value, waiting: &str| {
            let record = json!({ "job_id": 9, "comment": comment, "array_job_id": 7, "array_task_id": index,
                "array_task_string": waiting });
            let jobs = elements(serde_json::from_value(record).unwrap());
            jobs.iter().map(|job| format!("{}={}", job.name, job.handle())).collect::<Vec<_>>().join(" ")
        };
        let ours = "causeway:me a b c d e f";
        assert_eq!(read(ours, json!(0), ""), "a=7_0");
        assert_eq!(read(ours, json!({ "set": true, "number": 1 }), ""), "b=7_1");
        assert_eq!(read(ours, Value::Null, "2-3,5"), "c=7_2 d=7_3 f=7_5");
        assert_eq!(read(ours, json!({ "set": false, "number": 0 }), "1-4000000:2%3"), "b=7_1 d=7_3 f=7_5");
        assert_eq!(read(ours, json!(6), "x,3-1,..."), "");
        assert_eq!(read("causeway:me", json!(0), ""), "");
    }

    #[test]
    fn element_sees_only_its_own_ticket() {
        let mut runs = [0, 1, 2].map(|n| {
            let env = json!({ RUN_VARIABLE: format!("run{n}"), TOKEN_VARIABLE: format!("secret $(x) {n}") });
            json!({ "tag": format!("run{n}"), "program": ["/usr/bin/env"], "env": env })
        });
        let elements = runs.each_mut().map(|run| Element::take(run).unwrap());
        assert_eq!(runs[0], runs[1]);
        let mut array = source(runs[0].clone(), &elements);
        let env: std::collections::BTreeMap<String, String> = serde_json::from_value(array["env"].take()).unwrap();
        assert!(!array.to_string().contains("secret"), "{array}");
        let program: Vec<String> = serde_json::from_value(array["program"].take()).unwrap();
        let mut command = std::process::Command::new(&program[0]);
        command.args(&program[1..]).env_clear().envs(env).env("SLURM_ARRAY_TASK_ID", "1");
        let stdout = String::from_utf8(command.output().unwrap().stdout).unwrap();
        let mut ours: Vec<&str> = stdout.lines().filter(|line| line.starts_with("CAUSEWAY")).collect();
        ours.sort_unstable();
        assert_eq!(ours, ["CAUSEWAY_DESK_TOKEN=secret $(x) 1", "CAUSEWAY_RUN=run1"]);
    }
}
