//! What a drill has found, and how it is shown.

use node_backup::Manifest;
use node_cli::exit::{CliError, Exit};
use node_cli::output::{Column, Format, Kind, Output, column, print};
use node_storage::RowCounts;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

const TOTALS: &[Column] = &[
    column("FILE", "file", Kind::Text),
    column("REGION", "region", Kind::Text),
    column("CREATED", "created_at", Kind::Text),
    column("AGE", "created_at", Kind::Age),
    column("ARTIFACTS", "artifacts", Kind::Text),
    column("PROJECTS", "projects", Kind::Text),
    column("USERS", "users", Kind::Text),
    column("TASKS", "tasks", Kind::Text),
    column("DATASET VERSIONS", "dataset_versions", Kind::Text),
    column("SNAPSHOTS", "snapshots", Kind::Text),
    column("VOLUMES", "volumes", Kind::Text),
    column("SECRETS", "secrets", Kind::Text),
    column("CREDENTIALS", "credentials", Kind::Text),
    column("ROWS", "rows", Kind::Text),
    column("AUDIT RECORDS", "audit_records", Kind::Text),
    column("FILES", "files", Kind::Text),
    column("READ", "read_bytes", Kind::Bytes),
    column("RESULT", "result", Kind::Text),
];

const FINDINGS: &[Column] = &[
    column("KIND", "kind", Kind::Text),
    column("PROJECT", "project", Kind::Text),
    column("NAME", "name", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("OTHER REGIONS", "other_regions", Kind::Text),
    column("DETAIL", "details", Kind::Notes),
];

/// Why the drill did not read something's files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FileState {
    Lost,
    Unavailable,
    /// The backup relies on the copies in other regions.
    Elsewhere,
    NotInBackup,
    /// Files are missing that a restore does not rely on.
    Dispensable,
}

impl FileState {
    fn name(self) -> &'static str {
        match self {
            Self::Lost => "lost",
            Self::Unavailable => "unavailable",
            Self::Elsewhere => "elsewhere",
            Self::NotInBackup => "not_in_backup",
            Self::Dispensable => "dispensable",
        }
    }
}

/// A dataset's version, a snapshot or a task whose files were not all read.
pub(super) struct Finding {
    pub kind: &'static str,
    pub project: Option<String>,
    pub name: String,
    /// Those that had a copy when the backup was taken.
    pub other_regions: Vec<String>,
    pub state: FileState,
    pub detail: String,
}

impl Finding {
    pub fn new(kind: &'static str, name: String) -> Self {
        Self { kind, project: None, name, other_regions: Vec::new(), state: FileState::Lost, detail: String::new() }
    }

    pub fn with(self, state: FileState, detail: String) -> Self {
        Self { state, detail, ..self }
    }

    fn to_json(&self) -> Value {
        json!({
            "kind": self.kind,
            "project": self.project,
            "name": self.name,
            "state": self.state.name(),
            "other_regions": self.other_regions,
            "details": [self.detail],
        })
    }
}

pub(super) struct Report {
    file: PathBuf,
    pub manifest: Manifest,
    pub projects: usize,
    pub users: usize,
    pub tasks: u64,
    pub datasets: usize,
    pub snapshots: usize,
    /// Those that were decrypted to their end.
    pub volumes: usize,
    /// Projects' secrets that decrypt.
    pub secrets: usize,
    /// The entries of the vault.
    pub credentials: usize,
    pub rows: RowCounts,
    pub audit_records: u64,
    pub files: u64,
    /// Shared chunks count once.
    pub read_bytes: u64,
    pub findings: Vec<Finding>,
    /// Each fails the drill.
    pub problems: Vec<String>,
    pub warnings: Vec<String>,
}

impl Report {
    pub fn new(file: &Path, manifest: Manifest) -> Self {
        Self {
            file: file.to_owned(),
            manifest,
            projects: 0,
            users: 0,
            tasks: 0,
            datasets: 0,
            snapshots: 0,
            volumes: 0,
            secrets: 0,
            credentials: 0,
            rows: RowCounts::default(),
            audit_records: 0,
            files: 0,
            read_bytes: 0,
            findings: Vec::new(),
            problems: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// Records a failure to load `what` as a problem.
    pub fn loaded<T>(&mut self, what: &str, result: Result<T, impl std::error::Error>) -> Option<T> {
        let failure = |error| CliError::failed(Exit::Failed, &error);
        result.map_err(|error| self.problems.push(format!("cannot load {what}: {}", failure(error)))).ok()
    }

    /// One line for each reason why the drill has failed.
    fn failures(&self) -> Vec<String> {
        let mut failures = self.problems.clone();
        for state in [FileState::Lost, FileState::Unavailable] {
            let mut findings = self.findings.iter().filter(|finding| finding.state == state);
            let Some(Finding { kind, name, detail, .. }) = findings.next() else { continue };

            let others = match findings.count() {
                0 => String::new(),
                count => format!(", and so are {count} more"),
            };
            failures.push(format!("{kind} {name} is {} ({detail}){others}", state.name()));
        }
        failures
    }

    fn to_json(&self, has_passed: bool) -> Value {
        let now_s = (node_api::time::now_ms() / 1000).cast_signed();
        json!({
            "result": if has_passed { "passed" } else { "failed" },
            "file": self.file.display().to_string(),
            "federation": self.manifest.federation,
            "region": self.manifest.region,
            "member": self.manifest.member,
            "created_at": self.manifest.created_at,
            "age_s": (now_s - self.manifest.created_at.as_second()).max(0),
            "artifacts": self.manifest.artifacts,
            "projects": self.projects,
            "users": self.users,
            "tasks": self.tasks,
            "dataset_versions": self.datasets,
            "snapshots": self.snapshots,
            "volumes": self.volumes,
            "secrets": self.secrets,
            "credentials": self.credentials,
            "rows": self.rows.read,
            "untyped_rows": self.rows.untyped,
            "audit_records": self.audit_records,
            "files": self.files,
            "read_bytes": self.read_bytes,
            "findings": Vec::from_iter(self.findings.iter().map(Finding::to_json)),
            "problems": self.problems,
            "warnings": self.warnings,
        })
    }

    /// Prints the report, and fails if the drill has.
    pub fn print(&self, output: &Output) -> Result<Exit, CliError> {
        let failures = self.failures();
        let document = self.to_json(failures.is_empty());
        output.one(&document, TOTALS, "result")?;

        // `--columns` chooses among the totals.
        let is_table = matches!(output.format, Format::Table | Format::Wide) && output.columns.is_empty();
        if is_table && !self.findings.is_empty() {
            print(&format!("\n{}", output.list_text(&document["findings"], FINDINGS, "name")?))?;
        }
        for warning in &self.warnings {
            output.say(format!("warning: {warning}"));
        }

        if failures.is_empty() {
            return Ok(Exit::Ok);
        }
        let message = format!("this backup would not restore whole:\n  {}", failures.join("\n  "));
        Err(CliError::Failed { message, exit: Exit::Failed })
    }
}
