//! Commands that use a data folder directly instead of calling a running node: `node`, `init` and `member join`.

use crate::app;
use crate::app::Ended;
use anyhow::Context as _;
use clap::Args;
use consensus_registry::FederationPolicy;
use consensus_registry::governance::Rules;
use cpi::identifier::{Cpi, check_enterprise};
use node_api::members::ApprovalRule;
pub(crate) use node_api::time::now;
use node_cli::Context;
use node_cli::exit::{CliError, Exit};
use node_cli::output::{Column, Kind, column};
use node_config::{Config, Loaded};
use node_membership::join::{
    Founding, InitError, InvitationError, JoinError, JoinProgress, Joiner, codes_or_issued, found_with_approvals,
    join as join_by_token,
};
use node_membership::{InitialRules, request_rules};
use node_storage::folder::{DataFolder, FolderError};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// How long a thread for blocking work stays idle before it ends. The allocator keeps about 2 MiB of freed memory for each
/// thread. Tokio uses them in turn, so with its default of 10 s, periodic work keeps alive all threads of the largest burst.
const THREAD_KEEP_ALIVE: Duration = Duration::from_millis(500);

/// The admission cap of a federation that decides by majority.
const ADMISSION_CAP: u32 = 3;
/// The notice period of such a federation, and of any with an admission cap.
const NOTICE_PERIOD: Duration = Duration::from_secs(14 * 86_400);

const COLUMNS: &[Column] = &[
    column("FEDERATION", "federation", Kind::Text),
    column("ID", "federation_id", Kind::Text),
    column("MEMBER", "member", Kind::Text),
    column("REGION", "region", Kind::Text),
    column("DATA", "data_dir", Kind::Text),
];

/// Arguments that select a node's configuration.
#[derive(Debug, Clone, Args)]
pub struct NodeArgs {
    /// The configuration file. Without it, defaults and environment variables are used.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Overrides a value from the file or environment; may be repeated.
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    set: Vec<String>,
}

/// Arguments of `init`.
#[derive(Debug, Clone, Args)]
pub struct InitArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// The federation's display name.
    #[arg(long, value_name = "TEXT", default_value = "causeway")]
    name: String,
    /// Enterprise codes that this region may register under. Default: those of its pools' identifiers, or else one
    /// that the federation issues.
    #[arg(long = "enterprise", value_name = "CODE")]
    enterprises: Vec<String>,
    /// How many members must agree to admit, suspend or expel a member, or to change the policy: 1 to 64, or
    /// `majority` of the counted members. With 1, any member decides alone.
    #[arg(long, value_name = "majority|N", default_value = "majority")]
    approvals: ApprovalRule,
    /// Admit with at most this many approvals. A member that fewer admitted than --approvals requires is on probation.
    /// Default: 3 with a majority, and none with a number.
    #[arg(long, value_name = "N")]
    admission_cap: Option<u32>,
    /// The length of a probation, and of the absence after which a member leaves the count, as in 14d. Default: 14d with
    /// a majority or a cap, and otherwise none.
    #[arg(long, value_name = "DURATION", value_parser = node_commands::duration)]
    notice_period: Option<std::time::Duration>,
    /// The registry's Raft voters, once there are enough members: 1, 3, 5 or 7.
    #[arg(long, value_name = "N", default_value_t = 5)]
    voters: u32,
}

impl InitArgs {
    fn rules(&self) -> Result<InitialRules, CliError> {
        // A cap would undercut a number that the founder has chosen.
        let default_cap = (self.approvals == ApprovalRule::Majority).then_some(ADMISSION_CAP);
        let admission_cap = self.admission_cap.or(default_cap);
        let notice_period = self.notice_period.or(admission_cap.and(Some(NOTICE_PERIOD)));
        let notice_ms = notice_period.map(|period| u64::try_from(period.as_millis()).unwrap_or(u64::MAX));
        let rules = Rules { admission_cap, notice_ms, ..Rules::default() };

        let at_genesis = FederationPolicy::default();
        let voters = (self.voters != at_genesis.voters).then_some(self.voters);
        let policy = FederationPolicy { voters: self.voters, ..at_genesis };
        match rules.problem().or_else(|| policy.problem()) {
            Some((field, expected)) => {
                Err(CliError::usage(format!("--{}: expected {expected}", field.replace('_', "-"))))
            }
            None => Ok(InitialRules { voters, rules }),
        }
    }
}

/// Arguments of `member join`.
#[derive(Debug, Clone, Args)]
pub struct JoinArgs {
    /// The token that `causeway member invite` printed, or `-` to read it from standard input. Other users can see an
    /// argument in the process list.
    #[arg(required_unless_present = "token_file")]
    token: Option<String>,
    /// Read the token from this file.
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    token_file: Option<String>,
    #[command(flatten)]
    node: NodeArgs,
    /// How long to wait for members' approvals and for a quorum.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = node_cli::duration)]
    wait: Duration,
}

impl NodeArgs {
    /// Loads and validates the configuration. Refuses global options that select another node.
    pub(super) fn load(&self, context: &Context) -> Result<Loaded, CliError> {
        let loaded = node_config::load(self.config.as_deref(), &self.set)?;
        context.check_local()?;
        context.check_selected(&loaded.config.data.dir, loaded.config.region.name.as_str())?;
        Ok(loaded)
    }

    /// Like `load`, and refuses a country that is not the city's, because admission fixes it in the registry.
    fn load_for_admission(&self, context: &Context) -> Result<Config, CliError> {
        let loaded = self.load(context)?;
        match loaded.country_problem() {
            Some(problem) => Err(node_config::ConfigError::Refused { problems: vec![problem] }.into()),
            None => Ok(loaded.config),
        }
    }
}

/// Reads an invitation token from a file, or from standard input for `-`.
pub(super) fn read_token(file: &str) -> Result<String, CliError> {
    Ok(node_cli::read_text(file, 64 << 10)?.trim().to_owned())
}

impl JoinArgs {
    fn token(&self) -> Result<String, CliError> {
        match (self.token.as_deref(), &self.token_file) {
            (_, Some(file)) => read_token(file),
            (Some("-") | None, None) => read_token("-"),
            (Some(token), None) => Ok(token.to_owned()),
        }
    }
}

/// Runs the node.
pub fn node(arguments: &NodeArgs, context: &Context) -> Result<Exit, CliError> {
    let mut loaded = arguments.load(context)?;
    let unchosen = unchosen_folder(&loaded);
    let mismatch = loaded.country_problem();
    loaded.config.source_file = loaded.file.clone();
    let config = &loaded.config;
    app::start_tracing(&config.log)?;
    if let Some(problem) = mismatch {
        tracing::warn!(%problem, "the region's country does not match its city");
    }
    if let Some(notice) = unchosen {
        tracing::info!("{notice}");
    }
    if let Err(error) = adapter_contract::vault::forbid_core_files() {
        tracing::warn!(%error, "failed to disable core dumps");
    }
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.thread_keep_alive(THREAD_KEEP_ALIVE);
    if config.node.worker_threads > 0 {
        runtime.worker_threads(config.node.worker_threads);
    }
    let runtime = runtime.enable_all().thread_name("causeway").build().context("starting the runtime")?;
    let ended = runtime.block_on(app::run(loaded));
    runtime.shutdown_timeout(Duration::from_secs(1));
    match ended? {
        Ended::Told => Ok(Exit::Ok),
        Ended::Again => Err(start_again().into()),
    }
}

/// If `data.dir` was not set, returns a notice that names the default and explains how to change it.
fn unchosen_folder(loaded: &Loaded) -> Option<String> {
    let dir = &loaded.config.data.dir;
    let takes = if dir.exists() { "uses" } else { "creates" };
    (loaded.source_of("data.dir") == "default").then(|| {
        format!(
            "no data folder was chosen, so this node {takes} {}; to choose one, pass --set data.dir=FOLDER or set `dir` under \
             [data] in the --config file",
            dir.display()
        )
    })
}

/// Re-executes this program with the same arguments and process id. Returns only on failure.
fn start_again() -> anyhow::Error {
    use std::os::unix::process::CommandExt as _;
    // If the executable was replaced, Linux appends "(deleted)" to its path. Run the new file then.
    let program =
        std::env::current_exe().map(|path| match path.to_str().and_then(|text| text.strip_suffix(" (deleted)")) {
            Some(replaced) if !path.exists() => replaced.into(),
            _ => path,
        });
    match program {
        Ok(program) => std::process::Command::new(program).args(std::env::args_os().skip(1)).exec().into(),
        Err(error) => error.into(),
    }
}

/// Maps a data folder error to a CLI error. A folder in use is a conflict.
pub(crate) fn folder(error: FolderError) -> CliError {
    let exit = if matches!(error, FolderError::InUse { .. }) { Exit::Conflict } else { Exit::Failed };
    CliError::failed(exit, &error)
}

/// The dialable addresses known before the node runs. Wildcards and port 0 are announced later, once bound.
pub(crate) fn announced(config: &Config) -> Vec<String> {
    let known = |address: &&String| {
        !address.contains("/ip4/0.0.0.0/")
            && !address.contains("/ip6/::/")
            && !address.split('/').any(|part| part == "0")
    };
    let from = if config.mesh.announce.is_empty() { &config.mesh.listen } else { &config.mesh.announce };
    from.iter().filter(known).cloned().collect()
}

/// Enterprise codes of the identifiers in the pools.
fn enterprises_of(config: &Config) -> Vec<String> {
    let texts = config.pools.iter().flat_map(|pool| &pool.identifiers);
    let codes: BTreeSet<String> =
        texts.filter_map(|text| Cpi::parse(text).ok()).map(|cpi| cpi.enterprise().to_owned()).collect();
    let derived = Some(config.identifiers.enterprise.clone()).filter(|code| !code.is_empty() && !codes.contains(code));
    codes.into_iter().chain(derived).collect()
}

/// Founds a federation.
pub fn init(arguments: &InitArgs, context: &Context) -> Result<Exit, CliError> {
    let config = arguments.node.load_for_admission(context)?;
    let given = &arguments.enterprises;
    let known = if given.is_empty() { enterprises_of(&config) } else { given.clone() };
    let enterprises = codes_or_issued(&known, Some(config.region.name.as_str()));
    for code in &enterprises {
        check_enterprise(code).map_err(|error| CliError::usage(format!("--enterprise {code}: {error}")))?;
    }
    let rules = arguments.rules()?;
    let folder = DataFolder::open(&config.data.dir).map_err(folder)?;
    let founding = Founding {
        name: arguments.name.clone(),
        place: config.region.place(),
        addresses: announced(&config),
        enterprises,
        now: now(),
    };
    let founded = request_rules(folder.path(), &rules)
        .and_then(|()| found_with_approvals(folder.path(), founding, arguments.approvals));
    let membership = founded.map_err(|error| {
        let exit = if matches!(error, InitError::Exists { .. }) { Exit::Conflict } else { Exit::Failed };
        CliError::failed(exit, &error)
    })?;
    app::dictionary::request_latest(folder.path()).context("requesting the newest dictionary release")?;
    let federation = data_encoding::HEXLOWER.encode(&membership.federation.id);
    let answer = json!({
        "federation": membership.genesis.name, "federation_id": federation, "member": membership.member.to_string(),
        "region": config.region.name, "data_dir": config.data.dir,
    });
    context.output.one(&answer, COLUMNS, "member")?;
    context.output.next("causeway node --config FILE, then causeway member invite");
    Ok(Exit::Ok)
}

/// Joins a federation.
pub fn join(arguments: &JoinArgs, context: &Context) -> Result<Exit, CliError> {
    node_cli::block_on(join_async(arguments, context))
}

/// Joins a federation, using the caller's runtime.
pub async fn join_async(arguments: &JoinArgs, context: &Context) -> Result<Exit, CliError> {
    let config = arguments.node.load_for_admission(context)?;
    let token = arguments.token()?;
    let folder = DataFolder::open(&config.data.dir).map_err(folder)?;
    let joiner =
        Joiner { place: config.region.place(), addresses: announced(&config), patience: arguments.wait, now: now() };
    let mut last_progress = None;
    let progress = |progress: JoinProgress| {
        let words = match &progress {
            JoinProgress::Asking { federation } => format!("asking to join {federation}"),
            JoinProgress::Waiting { have, need } => format!("waiting for approval: {have} of {need}"),
            JoinProgress::Retrying { reason } => format!("retrying: {reason}"),
        };
        if last_progress.as_ref() != Some(&progress) {
            context.output.say(words);
            last_progress = Some(progress);
        }
    };
    let joined = join_by_token(folder.path(), &token, &joiner, progress).await;
    match joined {
        Ok(membership) => {
            let answer = json!({
                "federation": membership.genesis.name, "member": membership.member.to_string(),
                "region": config.region.name, "data_dir": config.data.dir,
            });
            context.output.one(&answer, COLUMNS, "member")?;
            if last_progress.is_none() {
                context.output.say(format!(
                    "no join request was sent: this data folder already belongs to member {}. To rejoin after an expulsion, use an \
                     empty data folder",
                    membership.member
                ));
            }
            context.output.next("causeway node --config FILE");
            Ok(Exit::Ok)
        }
        Err(error) => {
            let exit = match &error {
                JoinError::Invitation(InvitationError::Malformed) => Exit::Usage,
                JoinError::Invitation(_) | JoinError::Refused(_) => Exit::Denied,
                JoinError::Elsewhere { .. } => Exit::Conflict,
                JoinError::Ask(_) | JoinError::StillWaiting { .. } => Exit::Unavailable,
                _ => Exit::Failed,
            };
            Err(CliError::failed(exit, &error))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::FromArgMatches as _;
    use node_config::ConfigInput;

    #[test]
    fn a_federation_decides_by_majority_unless_its_founder_names_a_number() {
        let chosen = |line: &str| {
            let matches = InitArgs::augment_args(clap::Command::new("init")).get_matches_from(line.split(' '));
            let arguments = InitArgs::from_arg_matches(&matches).unwrap();
            let InitialRules { voters, rules } = arguments.rules().unwrap();
            (arguments.approvals, voters, rules.admission_cap, rules.notice_ms)
        };
        let two_weeks = Some(14 * 86_400_000);

        assert_eq!(chosen("init"), (ApprovalRule::Majority, Some(5), Some(3), two_weeks));
        assert_eq!(chosen("init --approvals 5 --voters 3"), (ApprovalRule::Count(5), None, None, None));
        assert_eq!(
            chosen("init --approvals 5 --admission-cap 2"),
            (ApprovalRule::Count(5), Some(5), Some(2), two_weeks)
        );
    }

    #[test]
    fn a_node_reports_the_default_data_folder() {
        let notice_for = |flags: &[&str]| {
            let flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
            let input = ConfigInput { file: None, env: Vec::new(), flags };
            unchosen_folder(&node_config::load_from(&input).expect("loads"))
        };
        let by_default = notice_for(&[]).expect("there is a notice");
        assert!(by_default.contains("/var/lib/causeway") && by_default.contains("--set data.dir="), "{by_default}");
        assert_eq!(notice_for(&["data.dir=/srv/causeway"]), None);
    }
}
