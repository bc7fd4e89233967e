//! `causeway backup` and `causeway restore`. See `docs/operate/backup.md`.

use super::backup_key;
use super::daemon::folder;
use super::registry::state_in;
use anyhow::Context as _;
use clap::Args;
use node_api::node_file::NodeFile;
use node_backup::{
    Backup, BackupError, CheckpointView, Contents, Encryption, Identities, Input, LastBackup, Manifest, RestoreOptions,
    Selection, Sources, Summary, create_file, has_engine, is_encrypted,
};
use node_cli::exit::{CliError, Exit};
use node_cli::output::{Column, Kind, column};
use node_cli::{Context, Reply};
use node_config::{BackupArtifacts, BackupSection, Config, ConfigInput};
use node_storage::folder::DataFolder;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{BufWriter, IsTerminal as _, Read, Write as _};
use std::path::{Path, PathBuf};
use tokio_util::sync::CancellationToken;

const COLUMNS: &[Column] = &[
    column("FILE", "file", Kind::Text),
    column("FEDERATION", "federation", Kind::Text),
    column("REGION", "region", Kind::Text),
    column("MEMBER", "member", Kind::Text),
    column("CREATED", "created_at", Kind::Text),
    column("APPLIED", "applied_index", Kind::Text),
    column("ARTIFACTS", "artifacts", Kind::Text),
    column("FILES", "files", Kind::Text),
    column("SIZE", "size_bytes", Kind::Bytes),
    column("DATA", "data_dir", Kind::Text),
];

/// Arguments of `backup`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  causeway backup /backup/shenzhen.tar\n  \
    causeway backup /backup/shenzhen.tar --config /etc/causeway/node.toml\n  \
    causeway backup --new-key --config /etc/causeway/node.toml\n\n\
    It takes the region's records, and the datasets, tasks' files and volumes that have no other copy. If those do not\n\
    fit, it writes the rest to NAME.incomplete.tar, and exits with 1. The file contains the node's private keys,\n\
    and is encrypted only in `backup.dir`. Keep it secret.")]
pub struct BackupArgs {
    /// The file to write, or `-` for standard output. An earlier backup there is replaced once the new one is complete.
    #[arg(required_unless_present = "new_key")]
    file: Option<PathBuf>,
    /// Makes a key for scheduled backups, instead of a backup. It gives you the secret key, on the terminal or on standard
    /// output, and writes the public one to --config as `backup.recipient`.
    #[arg(long, conflicts_with_all = ["file", "artifacts", "no_artifacts", "set"])]
    pub(super) new_key: bool,
    /// Lets --new-key replace a recipient without asking.
    #[arg(long, conflicts_with = "file")]
    pub(super) yes: bool,
    /// Also takes the checkpoints of running tasks, caches, and the datasets that another region has too.
    #[arg(long)]
    artifacts: bool,
    /// Leaves out datasets, tasks' files and volumes, even if they have no other copy. With a storage engine, it takes
    /// what is needed to read the chunks there.
    #[arg(long, conflicts_with = "artifacts")]
    no_artifacts: bool,
    /// The node's configuration file, which is saved as it is. Needed if the node is stopped.
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// Overrides a value from the file or environment; may be repeated.
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE", requires = "config")]
    set: Vec<String>,
}

impl BackupArgs {
    fn artifacts(&self) -> BackupArtifacts {
        match (self.artifacts, self.no_artifacts) {
            (true, _) => BackupArtifacts::All,
            (_, true) => BackupArtifacts::None,
            _ => BackupArtifacts::Auto,
        }
    }
}

/// Arguments of `restore`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  causeway restore /backup/shenzhen.tar --config /etc/causeway/node.toml\n  \
    causeway restore /backup/shenzhen-20270106T060000Z.tar.age --identity key.txt --config /etc/causeway/node.toml\n  \
    causeway restore /backup/shenzhen.tar --check\n  causeway restore /backup/shenzhen.tar --drill\n\n\
    Before a real restore, make sure that the original node cannot run again. A drill is safe while it runs.")]
pub struct RestoreArgs {
    /// The backup, or `-` for standard input.
    #[arg(required_unless_present_any = ["status", "release"])]
    pub(super) file: Option<PathBuf>,
    /// The node's configuration file. If it does not exist, the backup's configuration is written there. A drill only
    /// reads it, and uses the backup's by default.
    #[arg(long, value_name = "FILE", required_unless_present_any = ["check", "status", "drill", "release"])]
    pub(super) config: Option<PathBuf>,
    /// Overrides a value from the file or environment; may be repeated.
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    pub(super) set: Vec<String>,
    /// The file with the secret key of an encrypted backup, or `-` for standard input. Without it, a terminal is asked
    /// for the key. On the node's machine, --check and --drill can use the node's own.
    #[arg(long, value_name = "FILE", conflicts_with = "status")]
    pub(super) identity: Option<PathBuf>,
    /// Only verifies the backup and shows what it holds.
    #[arg(long)]
    pub(super) check: bool,
    /// Proves that the backup works: restores it into a scratch folder, reads all its data, and reports. It changes
    /// nothing, and only reads from the storage engine. Exits with 1 if anything is lost or unavailable.
    #[arg(long, conflicts_with_all = ["check", "status", "rewind"])]
    pub(super) drill: bool,
    /// Where a drill creates its scratch folder, which is as large as the backup. Default: the temporary folder.
    #[arg(long, value_name = "DIR", requires = "drill")]
    pub(super) scratch_dir: Option<PathBuf>,
    /// Keeps the backup's accounts, datasets and other objects, although other members have newer ones: undoes deletions.
    #[arg(long, conflicts_with_all = ["check", "status"])]
    rewind: bool,
    /// Restores the rest if a volume cannot be written, or files in the folder `REGION.chunks` of a scheduled backup are
    /// missing or damaged.
    #[arg(long, conflicts_with_all = ["check", "status", "drill"])]
    allow_missing: bool,
    /// Shows what the running node has recovered from the other members since its restore, and what is held.
    #[arg(long, conflicts_with_all = ["file", "config", "set", "check"])]
    pub(super) status: bool,
    /// Lets a project's held tasks and services go on, and its work go to other regions again. First repeat the
    /// cancellations and restrictions that were made since the backup. Separate several projects by commas.
    #[arg(long, value_name = "PROJECT", value_delimiter = ',', conflicts_with_all = [
        "file", "config", "set", "identity", "check", "drill", "rewind", "allow_missing", "status",
    ])]
    pub(super) release: Vec<String>,
}

pub(super) fn failed(error: BackupError) -> CliError {
    let exit = match error {
        BackupError::Folder(error) => return folder(error),
        BackupError::Occupied(_) | BackupError::OtherRegion { .. } => Exit::Conflict,
        BackupError::NotABackup => Exit::Usage,
        BackupError::Encrypted | BackupError::WrongIdentity => {
            let hint = "pass --identity FILE with the secret key of `backup.recipient`: the line AGE-SECRET-KEY-PQ-1... that \
                        `causeway setup` or `causeway backup --new-key` gave you";
            return CliError::Usage { message: error.to_string(), hint: Some(hint.to_owned()) };
        }
        BackupError::SharedFile { .. } => {
            let message = format!(
                "{}. A scheduled backup needs the folder REGION.chunks next to it; --allow-missing restores the rest",
                CliError::failed(Exit::Failed, &error)
            );
            return CliError::Failed { message, exit: Exit::Failed };
        }
        _ => Exit::Failed,
    };
    CliError::failed(exit, &error)
}

pub(super) fn is_standard_stream(file: &Path) -> bool {
    file == Path::new("-")
}

pub(super) fn open_input(file: &Path) -> Result<Box<dyn Read>, CliError> {
    if is_standard_stream(file) {
        return Ok(Box::new(std::io::stdin().lock()));
    }

    let opened = File::open(file).map_err(|error| CliError::NotFound(format!("{}: {error}", file.display())))?;
    Ok(Box::new(opened))
}

/// Reads the beginning of a backup.
pub(super) fn open<R: Read>(input: R, file: &Path, identities: &Identities) -> Result<Backup<Input<R>>, CliError> {
    let backup = identities.open(input).and_then(Backup::open).map_err(failed)?;
    Ok(if is_standard_stream(file) { backup } else { backup.stored_at(file) })
}

fn warn_of_missing(contents: &Contents, context: &Context) {
    for cause in contents.gaps.iter().chain(&contents.warnings) {
        context.output.say(format!("warning: the backup lacks some of users' files: {cause}"));
    }
}

pub(super) fn parent_of(file: &Path) -> &Path {
    file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn row(file: &Path, manifest: &Manifest) -> Value {
    let mut row = json!(manifest);
    row["file"] = json!(file.display().to_string());
    row
}

/// Backs up a running or stopped node.
pub async fn backup(arguments: BackupArgs, context: &Context) -> Result<Exit, CliError> {
    let target = arguments.file.as_deref().ok_or_else(|| CliError::usage("name the file to write"))?;
    check_target(target)?;
    let summary = match &arguments.config {
        None => online(&arguments, target, context).await?,
        Some(file) => {
            let config = node_config::load(Some(file), &arguments.set)?.config;
            context.check_selected(&config.data.dir, config.region.name.as_str())?;
            if NodeFile::read(&config.node_file()).is_ok_and(|node| node.is_alive()) {
                online(&arguments, target, &context.on(&config.data.dir)).await?
            } else {
                context.check_local()?;
                offline(&arguments, target, file, &config, context)?
            }
        }
    };
    let file = summary.file.as_deref().unwrap_or(target);
    let mut row = row(file, &summary.manifest);
    (row["files"], row["size_bytes"]) = (json!(summary.files), json!(summary.bytes));
    if !is_standard_stream(target) {
        context.output.one(&row, COLUMNS, "file")?;
    }
    context.output.say(if summary.file.as_deref().is_some_and(is_encrypted) {
        "the backup is in `backup.dir`, so it is encrypted: a restore needs the secret key of `backup.recipient`"
    } else {
        "the backup contains this node's private keys: keep it secret, and off this machine"
    });

    let Some(gap) = summary.contents.gaps.first() else {
        warn_of_missing(&summary.contents, context);
        return Ok(Exit::Ok);
    };
    let message = format!(
        "the backup is incomplete: {gap}. The region's records and keys are in {}, but some datasets, tasks' files or \
         volumes are not. Remove the cause and back up again; --no-artifacts leaves those out on purpose",
        file.display()
    );
    Err(CliError::Failed { message, exit: Exit::Failed })
}

/// Refuses to write to a terminal, or over anything but an earlier backup.
fn check_target(file: &Path) -> Result<(), CliError> {
    if is_standard_stream(file) {
        let refused = || CliError::usage("standard output is a terminal: redirect it, or name a file");
        return if std::io::stdout().is_terminal() { Err(refused()) } else { Ok(()) };
    }
    let Ok(metadata) = file.metadata() else { return Ok(()) };

    // An encrypted file is checked once the node's keys are known.
    let is_backup = || is_encrypted(file) || File::open(file).is_ok_and(|old| Backup::open(old).is_ok());
    if metadata.is_file() && (metadata.len() == 0 || is_backup()) {
        return Ok(());
    }
    Err(in_the_way(file))
}

fn in_the_way(file: &Path) -> CliError {
    let message = format!("{} exists and is not a backup: name a new file, or `-` for standard output", file.display());
    CliError::Failed { message, exit: Exit::Conflict }
}

/// Nothing in a schedule's folder is readable.
fn encryption_for(target: &Path, data_dir: &Path, section: &BackupSection) -> Result<Option<Encryption>, CliError> {
    let folders = parent_of(target).canonicalize().ok().zip(section.dir.canonicalize().ok());
    if is_standard_stream(target) || !folders.is_some_and(|(folder, scheduled)| folder.starts_with(scheduled)) {
        return Ok(None);
    }
    Encryption::open(data_dir, &section.recipient).map_err(failed)
}

async fn online(arguments: &BackupArgs, target: &Path, context: &Context) -> Result<Summary, CliError> {
    let elsewhere = |message: String| CliError::Usage {
        message,
        hint: Some("run the command on the node's machine; for a stopped node, add --config FILE".to_owned()),
    };
    let node = match context.target() {
        Err(CliError::NoNode(message)) => return Err(elsewhere(message)),
        found => found?
            .node
            .ok_or_else(|| elsewhere("a backup reads the node's files, and that node is not local".into()))?,
    };
    let checkpoint: Reply<CheckpointView> = context.client()?.post_as("/v1/checkpoints", &json!({})).await?;
    let checkpoint = Path::new(&checkpoint.path);
    let effective = ConfigInput { file: Some(checkpoint.join("node.toml")), ..ConfigInput::default() };
    let effective = node_config::load_from(&effective)?.config;
    let sources = Sources {
        encryption: encryption_for(target, &node.data_dir, &effective.backup)?,
        data_dir: node.data_dir,
        config: arguments.config.clone().unwrap_or_else(|| checkpoint.join("node.toml")),
        records: checkpoint.join("records"),
        registry: checkpoint.join("registry"),
        vault: node.vault,
        vault_key: node.vault_key,
        storage: effective.storage,
        free_bytes_min: effective.data.free_bytes_min,
        artifacts: arguments.artifacts(),
        selection: Selection::load(checkpoint),
        stop: CancellationToken::new(),
    };
    if !checkpoint.starts_with(&sources.data_dir) {
        return Err(elsewhere(format!("the node's checkpoint {} is not in its data folder", checkpoint.display())));
    }
    let written = write_and_note(&sources, target, context);
    if let Err(error) = std::fs::remove_dir_all(checkpoint) {
        context.output.say(format!("warning: failed to remove {}: {error}", checkpoint.display()));
    }
    written
}

fn offline(
    arguments: &BackupArgs,
    target: &Path,
    file: &Path,
    config: &Config,
    context: &Context,
) -> Result<Summary, CliError> {
    if !config.registry_dir().exists() {
        return Err(CliError::NotFound(format!("no node has run on the data folder {}", config.data.dir.display())));
    }
    let _lock = DataFolder::open(&config.data.dir).map_err(folder)?;
    // Only a clean stop removes this file and writes the registry's state to disk.
    if config.node_file().exists() {
        let message = "the node did not stop cleanly, so its files are incomplete without the Raft log: start it, then \
                       back it up";
        return Err(CliError::Failed { message: message.to_owned(), exit: Exit::Conflict });
    }
    let (vault, vault_key) = config.vault_files();
    let sources = Sources {
        data_dir: config.data.dir.clone(),
        config: file.to_owned(),
        records: config.records_dir(),
        registry: state_in(&config.data.dir)?,
        vault,
        vault_key,
        storage: config.storage.clone(),
        free_bytes_min: config.data.free_bytes_min,
        artifacts: arguments.artifacts(),
        selection: Selection::default(),
        encryption: encryption_for(target, &config.data.dir, &config.backup)?,
        stop: CancellationToken::new(),
    };
    write_and_note(&sources, target, context)
}

fn write_and_note(sources: &Sources, file: &Path, context: &Context) -> Result<Summary, CliError> {
    let summary = write(sources, file)?;
    if let Err(error) = LastBackup::store(sources, &summary) {
        context.output.say(format!("warning: the backup was written, but the node will not know of it: {error}"));
    }
    Ok(summary)
}

/// Writes the backup to standard output, or atomically to a file that only its owner can read.
fn write(sources: &Sources, file: &Path) -> Result<Summary, CliError> {
    if is_standard_stream(file) {
        return node_backup::create(sources, BufWriter::new(std::io::stdout().lock())).map_err(failed);
    }
    if is_encrypted(file) && !Identities::of_node(&sources.data_dir).is_ok_and(|own| own.decrypts(file)) {
        return Err(in_the_way(file));
    }
    let cannot_write = || format!("cannot write {}", file.display());
    let parent = parent_of(file).canonicalize().with_context(cannot_write)?;
    if sources.data_dir.canonicalize().is_ok_and(|data_dir| parent.starts_with(data_dir)) {
        return Err(CliError::usage(format!(
            "{} is inside the data folder: write the backup elsewhere",
            file.display()
        )));
    }
    create_file(sources, file).map_err(failed)
}

/// Shows the running node's report of its last restore.
pub(super) async fn status(context: &Context) -> Result<Exit, CliError> {
    const TOTALS: &[Column] = &[
        column("BACKUP", "backup_at", Kind::Text),
        column("FINISHED", "finished", Kind::Text),
        column("OBJECTS", "objects", Kind::Text),
        column("SKIPPED VERSIONS", "skipped_versions", Kind::Text),
        column("TASKS", "tasks", Kind::Text),
        column("LEASES", "leases", Kind::Text),
        column("TASKS WITHOUT OWNER", "tasks_without_owner", Kind::Text),
    ];
    let mut report = context.client()?.get("/v1/restore", Vec::new()).await?;
    let holds = super::holds::fetch(context).await?;
    report["holds"] = json!(holds);
    context.output.one(&report, TOTALS, "finished")?;
    for array in report["lost_arrays"].as_array().into_iter().flatten() {
        let [id, name, recovered] = ["id", "name", "recovered"].map(|field| node_cli::output::text_at(array, field));
        context.output.say(format!(
            "warning: array {name} ({id}) is lost. Its elements {recovered} are now single tasks; submit any others again"
        ));
    }
    for array in report["lost_elements"].as_array().into_iter().flatten() {
        let [id, name] = ["id", "name"].map(|field| node_cli::output::text_at(array, field));
        let count = array["indices"].as_array().map_or(0, Vec::len);
        context.output.say(format!(
            "warning: {count} elements of array {name} ({id}) ended after the backup, and their results are lost. They do \
             not run again; `-o json` lists their indices"
        ));
    }
    warn_of_lost_datasets(context).await?;
    for source in report["members"].as_array().into_iter().flatten() {
        let text = |field| node_cli::output::text_at(source, field);
        let counts = ["receipts", "receipts_without_task", "statements", "payments", "invalid"].into_iter();
        let counts = counts
            .filter(|field| source[field] != 0)
            .map(|field| format!(", {} {}", field.replace('_', " "), text(field)));
        let error = if source["error"].is_null() { String::new() } else { format!(" ({})", text("error")) };
        context.output.say(format!("{}: {}{}{error}", text("region"), text("state"), counts.collect::<String>()));
    }
    if report["objects"] != "recovered" {
        context.output.say(
            "users, tokens, secrets, the vault, policies, budgets, pools, datasets, volumes, services and other objects are \
             those of the backup: repeat the later changes, revocations first. Newer volumes and datasets in other regions appear in the \
             project `_restored`",
        );
    }
    context.output.say("tasks that were submitted since the backup send no `notify` messages");
    super::holds::show(&holds, context).await?;
    Ok(Exit::Ok)
}

/// The check of all copies that follows a start raises an alert for each lost dataset.
async fn warn_of_lost_datasets(context: &Context) -> Result<(), CliError> {
    let query = vec![("kind", Some(node_tasks::copies::DATASET_LOST.to_owned()))];
    let page = match context.client()?.list("/v1/alerts", query, true).await {
        Ok(page) => page,
        Err(error) => {
            context.output.say(format!("warning: cannot list the lost datasets: {error}"));
            return Ok(());
        }
    };

    for alert in page["items"].as_array().into_iter().flatten().filter(|alert| alert["closed_at"].is_null()) {
        let [dataset, next_step] = ["subject", "next_step"].map(|field| node_cli::output::text_at(alert, field));
        context.output.say(format!("warning: dataset {dataset} is lost. {next_step}"));
    }
    Ok(())
}

/// Restores a backup, or only verifies it.
pub fn restore(arguments: &RestoreArgs, context: &Context) -> Result<Exit, CliError> {
    let file = arguments.file.as_ref().ok_or_else(|| CliError::usage("name the backup to restore"))?;
    let identities = backup_key::identities(arguments, file, context)?;
    let backup = open(open_input(file)?, file, &identities)?;
    let mut row = row(file, &backup.manifest);
    let Some(config_file) = arguments.config.as_ref().filter(|_| !arguments.check) else {
        let contents = backup.verify().map_err(failed)?;
        context.output.one(&row, COLUMNS, "region")?;
        context.output.say("the backup was read to its end, and its checksum matches");
        warn_of_missing(&contents, context);
        return Ok(Exit::Ok);
    };
    context.check_local()?;

    // The backup's configuration gets its final name only after the checksum has been verified.
    let cannot_write = || format!("cannot write {}", config_file.display());
    let mut from_backup = None;
    if !config_file.exists() {
        std::fs::create_dir_all(parent_of(config_file)).with_context(cannot_write)?;
        let mut partial =
            tempfile::Builder::new().suffix(".toml").tempfile_in(parent_of(config_file)).with_context(cannot_write)?;
        partial.write_all(&backup.config).with_context(cannot_write)?;
        from_backup = Some(partial);
    }
    let source = from_backup.as_ref().map_or(config_file.as_path(), |partial| partial.path());
    let config = node_config::load(Some(source), &arguments.set)?.config;
    context.check_selected(&config.data.dir, config.region.name.as_str())?;

    let options =
        RestoreOptions { is_rewinding: arguments.rewind, allows_missing: arguments.allow_missing, is_drill: false };
    let restored = backup.restore(&config, options).map_err(failed)?;
    if let Some(partial) = from_backup {
        let owner = config.data.dir.metadata().with_context(cannot_write)?;
        std::os::unix::fs::fchown(partial.as_file(), Some(std::os::unix::fs::MetadataExt::uid(&owner)), None)
            .with_context(cannot_write)?;
        partial.as_file().sync_all().with_context(cannot_write)?;
        partial.persist(config_file).with_context(cannot_write)?;
        context.output.say(format!("wrote the backup's configuration to {}", config_file.display()));
        backup_key::keep_recipient(&identities, config_file, &config, context);
    }
    if !arguments.set.is_empty() {
        context.output.say(format!(
            "warning: the values of --set are not saved in {}; write them there before you start the node",
            config_file.display()
        ));
    }

    row["data_dir"] = json!(config.data.dir);
    context.output.one(&row, COLUMNS, "region")?;
    warn_of_missing(&restored.contents, context);
    for id in &restored.kept_volumes {
        context.output.say(format!("volume {id} is still on this machine, and was left as it is"));
    }

    let overrides: String = arguments.set.iter().map(|value| format!(" --set {value}")).collect();
    let options = format!("--config {}{overrides}", config_file.display());
    let recover = format!("run `causeway registry recover {options}` before you start the node");
    match restored.members {
        1 => context.output.say(format!(
            "this region was the only member. If it still is, {recover}. If others have joined since, first restore a \
             snapshot from one of them with `causeway registry restore`"
        )),
        2 => context.output.say(format!(
            "a federation of two has one voter. If that was this node, and no third member has joined since, {recover}"
        )),
        _ => {}
    }
    if has_engine(&config.data.dir, &config.storage) {
        context.output.say(
            "this region has a storage engine. The node will read and write there at once, but delete nothing until you \
             run `causeway storage claim`",
        );
    }
    context.output.say("the node catches up from the other members when it starts; see `causeway restore --status`");
    context.output.next(format!("causeway node {options}"));
    Ok(Exit::Ok)
}
