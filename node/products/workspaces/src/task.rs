//! The task of a workspace: its owner's document, with a name, a command that sleeps, and the home.

use crate::spec::{self, CHIP_FIELDS, Document};
use adapter_contract::role::variables::READY_FILE_VARIABLE;
use cpi::ids::ContentDigest;
use cpi::task::job::TaskDocument;
use cpi::task::{Format, TaskDocumentError, parse_task};
use node_api::problem::{ApiError, FieldError};
use node_api::workspaces::{BATCH_FIELDS, NewWorkspace};
use node_http::state::AppState;
use node_tasks::routes::DocumentBody;
use serde_json::{Value, json};

/// Keeps the run alive, and ends it at once when it is stopped.
pub(crate) const SCRIPT: &str = "trap exit TERM; while :; do sleep 86400 & wait; done";
const PREPARE: &str = include_str!("prepare.sh");
/// In the run's directory.
const READY_FILE: &str = ".causeway-ready";
/// Enough for JupyterLab or an editor's server.
const MEMORY: &str = "2 GiB";

pub(crate) fn volume_of(name: &str) -> String {
    format!("{name}-home")
}

/// The document of a new workspace, with the fields of its `spec`.
pub(crate) fn document_of(new: &NewWorkspace) -> Document {
    let mut document = new.document.clone();
    document.retain(|field, _| field != "name");
    spec::apply(&mut document, &Default::default(), &new.spec);
    document
}

/// Refuses what only a task that runs a command to its end can have.
pub(crate) fn check(document: &Document) -> Result<(), ApiError> {
    let is_given = |field: &&str| document.get(*field).is_some_and(|value| !value.is_null());
    match BATCH_FIELDS.iter().copied().find(is_given) {
        Some(field) => {
            let message = "a workspace runs no command of its own, and only on one server; leave this out";
            Err(ApiError::field(FieldError::new(field, message)))
        }
        None => Ok(()),
    }
}

/// The fields of a workspace's task, without its home.
pub(crate) fn fields(name: &str, document: &Document, without_chips: bool) -> Value {
    let mut fields = document.clone();
    spec::remove_empty(&mut fields);
    fields.insert("name".to_owned(), json!(name));
    fields.insert("command".to_owned(), json!(["sh", "-c", SCRIPT]));
    fields.entry("max_runtime").or_insert_with(|| json!("7d"));

    if let Value::Object(resources) = fields.entry("resources").or_insert_with(|| json!({})) {
        spec::remove_empty(resources);
        let mut has_chips = CHIP_FIELDS.iter().any(|field| resources.contains_key(*field));
        if has_chips && without_chips {
            resources.retain(|field, _| field == "storage");
            resources.insert("cpu".to_owned(), json!(1));
            has_chips = false;
        }
        if !has_chips {
            resources.entry("memory").or_insert_with(|| json!(MEMORY));
        }
    }
    fields.into()
}

fn with_home(name: &str, mut fields: Value) -> Value {
    let mut volumes = match fields["volumes"].take() {
        Value::Array(volumes) => volumes,
        Value::Null => Vec::new(),
        single => vec![single],
    };
    volumes.push(json!({ "name": volume_of(name), "path": "home", "home": true }));
    fields["volumes"] = volumes.into();
    fields
}

/// The fields of a new workspace's task, with its home.
pub fn fields_with_home(new: &NewWorkspace, without_chips: bool) -> Value {
    with_home(&new.name, fields(&new.name, &document_of(new), without_chips))
}

/// Reads a stored document, without the home.
pub(crate) fn parse(name: &str, document: &Document) -> Result<TaskDocument, TaskDocumentError> {
    parse_task(fields(name, document, false).to_string().as_bytes(), Format::Json)
}

/// The validated task, with its home.
pub(crate) fn validated(
    state: &AppState,
    name: &str,
    document: &Document,
    without_chips: bool,
) -> Result<TaskDocument, ApiError> {
    check(document)?;
    let mut task = DocumentBody::json(&with_home(name, fields(name, document, without_chips))).parse(state)?;
    show_inputs_in_home(&mut task);
    Ok(task)
}

/// Makes the command copy the workdir into the home, where edits last, and link the other inputs and the volumes there.
fn show_inputs_in_home(task: &mut TaskDocument) {
    let job = &task.job;
    let files = task.inputs.iter().map(|input| &input.path).chain(job.downloads.iter().map(|input| &input.path));
    let folders = job.folders.iter().map(|input| &input.path).chain(job.task_inputs.iter().map(|input| &input.path));
    let scratch = task.volumes.iter().map(|volume| &volume.path);
    let lasting = job.lasting_volumes.iter().filter(|volume| !volume.home).map(|volume| &volume.path);
    let paths = files.chain(folders).chain(job.mounted_paths()).chain(scratch).chain(lasting);

    let (tops, links): (Vec<&String>, Vec<&String>) =
        paths.filter(|path| !path.starts_with(".causeway")).partition(|path| *path == ".");
    if tops.is_empty() && links.is_empty() {
        return;
    }

    let uploads: Vec<_> = job.folders.iter().filter(|folder| folder.path == ".").map(|folder| folder.digest).collect();
    let workdir =
        if tops.is_empty() { String::new() } else { ContentDigest::of(json!(uploads).to_string().as_bytes()).hex() };

    let mut command = ["sh", "-c", &format!("{PREPARE}{SCRIPT}"), "workspace", &workdir].map(str::to_owned).to_vec();
    command.extend(links.into_iter().cloned());
    task.command = command;
    task.env.insert(READY_FILE_VARIABLE.to_owned(), READY_FILE.to_owned());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(fields: Value) -> Document {
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn a_start_without_chips_asks_for_none_and_for_little_else() {
        assert_eq!(fields("a", &Document::new(), false)["resources"], json!({ "memory": "2 GiB" }));

        let resources = json!({ "gpus": "H800:8", "cpu": "96" });
        let large = document(json!({ "resources": resources }));
        assert_eq!(fields("a", &large, false)["resources"], resources);
        assert_eq!(fields("a", &large, true)["resources"], json!({ "cpu": 1, "memory": "2 GiB" }));
    }

    #[test]
    fn the_fields_of_a_batch_task_are_refused() {
        assert!(check(&document(json!({ "inputs": ["data:rows"], "run": null }))).is_ok());
        assert!(check(&document(json!({ "outputs": ["model/"] }))).is_err());
    }

    #[test]
    fn the_workdir_is_copied_once_and_the_rest_is_linked() {
        let digest = ContentDigest::of(b"code");
        let workdir = json!({ "path": ".", "folder": true, "digest": digest, "size_bytes": 4 });
        let inputs = json!([workdir, { "from": "data:rows", "path": "data/my rows" }]);
        let mut task = parse("lab", &document(json!({ "inputs": inputs }))).unwrap();
        show_inputs_in_home(&mut task);

        let run = tempfile::tempdir().unwrap();
        let home = run.path().join("home");
        for folder in ["home", "data/my rows", ".causeway"] {
            std::fs::create_dir_all(run.path().join(folder)).unwrap();
        }
        for file in ["train.py", ".env", "data/labels", "data/my rows/0", "home/.env"] {
            std::fs::write(run.path().join(file), file).unwrap();
        }

        let start = || {
            let mut shell = std::process::Command::new("sh");
            shell.args(["-c", PREPARE]).args(&task.command[3..]).envs(&task.env).env("HOME", &home);
            assert!(shell.current_dir(run.path()).status().unwrap().success());
        };
        start();
        let read = |file: &str| std::fs::read_to_string(home.join(file)).unwrap();
        assert_eq!([read("train.py"), read(".env"), read("data/labels")], ["train.py", "home/.env", "data/labels"]);
        assert!(home.join("data/my rows").is_symlink() && home.join("data/my rows/0").exists());
        assert!(run.path().join(READY_FILE).exists() && !home.join(".causeway").exists());

        std::fs::remove_file(home.join("train.py")).unwrap();
        start();
        assert!(!home.join("train.py").exists());
    }

    #[test]
    fn a_new_upload_replaces_untouched_files_and_names_the_edited_ones() {
        let run = tempfile::tempdir().unwrap();
        let home = run.path().join("home");
        std::fs::create_dir_all(run.path().join("src")).unwrap();
        std::fs::create_dir(&home).unwrap();

        let upload = |version: &str| {
            for file in ["edited.py", "src/my model.py"] {
                std::fs::write(run.path().join(file), version).unwrap();
            }

            let mut shell = std::process::Command::new("sh");
            shell.args(["-c", PREPARE, "workspace", version]).env("HOME", &home).env(READY_FILE_VARIABLE, READY_FILE);
            assert!(shell.current_dir(run.path()).status().unwrap().success());
        };
        let read = |file: &str| std::fs::read_to_string(home.join(file)).unwrap();

        upload("first");
        std::fs::write(home.join("edited.py"), "mine").unwrap();
        upload("second");

        assert_eq!([read("edited.py"), read("src/my model.py")], ["mine", "second"]);
        let kept = read(".causeway-workdir-kept");
        assert!(kept.starts_with("edited.py was changed") && kept.lines().count() == 1, "{kept}");
    }
}
