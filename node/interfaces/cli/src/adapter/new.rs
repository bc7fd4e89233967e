//! `adapter new` generates a plugin skeleton, and `adapter test --program` tests a plugin. Neither needs a node.

use crate::Context;
use crate::exit::{CliError, Exit};
use adapter_host::conformance::{Behaviour, CaseResult, Disturbances, Options, Program, programs};
use adapter_host::sdk::Language;
use adapter_host::{HostConfig, PluginAdapter, PluginHost, PluginSpec, ProgramSpec, Timing, conformance, sdk};
use clap::{Args, ValueEnum};
use cpi::ids::ContentDigest;
use cpi::resource::{ChipKind, ChipModel, ComputeClass, Firmness, PoolSpec, PriceList, Quantity, ServerClass};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Timeout for a run to report a state change that should be immediate.
const STATE_CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Name of the plugin under test and of its pool.
pub(crate) const NAME: &str = "tried";
/// The accelerators that the full suite declares, with one server class each.
const CHIPS: &[(ChipKind, &str)] =
    &[(ChipKind::Gpu, "NVA100S80"), (ChipKind::Npu, "HWASC910B"), (ChipKind::Fpg, "XLALVU280")];

/// Arguments of `adapter new`.
#[derive(Debug, Clone, Args)]
pub struct NewArgs {
    /// Name of the adapter: 1 to 32 characters from a-z, 0-9 and hyphens.
    name: String,
    /// Programming language of the skeleton.
    #[arg(long, value_enum, default_value_t = LanguageArg::Rust)]
    language: LanguageArg,
    /// Output folder. Default: a new folder named after the adapter.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

/// The values of `--language`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LanguageArg {
    /// With tonic.
    Rust,
    /// With grpcio.
    Python,
}

/// How much of the suite is run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PartArg {
    /// The cases that a backend must pass before it can run any task.
    First,
    /// All cases.
    All,
}

/// Writes the skeleton.
pub fn new(args: &NewArgs, context: &Context) -> Result<Exit, CliError> {
    let folder = args.dir.clone().unwrap_or_else(|| PathBuf::from(&args.name));
    let (language, build, program) = match args.language {
        LanguageArg::Rust => {
            (Language::Rust, "cargo build --release", format!("target/release/causeway-adapter-{}", args.name))
        }
        LanguageArg::Python => (Language::Python, "./build.sh", format!("causeway-adapter-{}", args.name)),
    };
    let files = sdk::write(language, &args.name, &folder).map_err(|error| CliError::failed(Exit::Failed, &error))?;
    for file in files {
        context.output.say(file.display().to_string());
    }
    context.output.say(format!(
        "\ncd {} && {build} && causeway adapter test --program {program}\ntests the skeleton. Then add the calls to your platform.",
        folder.display()
    ));
    Ok(Exit::Ok)
}

/// Arguments of `adapter test --program`.
#[derive(Debug, Clone, Args)]
pub struct ProgramArgs {
    /// Test this plugin program instead of a node's adapter. It is started locally, and no node is needed.
    #[arg(long, value_name = "FILE")]
    pub program: Option<PathBuf>,
    /// An argument of the program; may be repeated.
    #[arg(long = "arg", value_name = "ARG", allow_hyphen_values = true, requires = "program")]
    args: Vec<String>,
    /// The program's configuration as JSON.
    #[arg(long, value_name = "JSON", requires = "program")]
    config: Option<String>,
    /// Which part of the suite to run.
    #[arg(long, value_enum, default_value_t = PartArg::First, requires = "program")]
    part: PartArg,
}

/// A plugin program in its own plugin host, without a node.
pub struct PluginUnderTest {
    pub(crate) host: Arc<PluginHost>,
    pub(crate) adapter: PluginAdapter,
    _folder: tempfile::TempDir,
}

impl PluginUnderTest {
    /// Sets up the host without starting the program. `config` is JSON. The pool gets one class for each of `chips`.
    pub(crate) fn new(
        program: &Path,
        args: &[String],
        config: Option<&str>,
        chips: &[(ChipKind, &str)],
    ) -> Result<Self, CliError> {
        let program = std::path::absolute(program)?;
        let bytes =
            std::fs::read(&program).map_err(|error| CliError::usage(format!("{}: {error}", program.display())))?;
        let config = match config {
            Some(text) => serde_json::from_str(text).map_err(|error| CliError::usage(format!("--config: {error}")))?,
            None => serde_json::json!({}),
        };
        let folder = tempfile::tempdir()?;
        let failed = |error: &dyn std::error::Error| CliError::failed(Exit::Failed, error);
        let host = PluginHost::new(HostConfig {
            plugins_dir: None,
            data_dir: folder.path().to_owned(),
            timing: Timing { wait_ms: 10_000, ..Timing::default() },
            node_version: env!("CARGO_PKG_VERSION").to_owned(),
            vault: None,
            knows_chip: Arc::new(|_| true),
        })
        .map_err(|error| failed(&error))?;
        // The suite declares chips that the machine need not have.
        let host = host.requiring_devices(false);

        let launch = ProgramSpec { path: program, args: args.to_vec(), sha256: ContentDigest::of(&bytes) }.into();
        let spec = PluginSpec {
            name: NAME.to_owned(),
            launch,
            config,
            credentials: Vec::new(),
            replicas: 1,
            limits: adapter_host::Limits::default(),
        };
        let adapter = host.add(spec, vec![pool(chips)]).map_err(|error| failed(&error))?;
        Ok(Self { host: Arc::new(host), adapter, _folder: folder })
    }

    /// Returns the function that turns a test behaviour into a command for this backend. The plugin must be started
    /// first.
    pub(crate) fn program(&self) -> fn(&Behaviour) -> Program {
        let played = self.host.show(NAME).is_ok_and(|view| view.instances.iter().any(|one| one.backend == "fake"));
        if played { programs::played } else { programs::shell }
    }

    /// Prints the plugin's most recent log lines.
    pub(crate) fn tell_log(&self, context: &Context) {
        for line in self.host.logs(NAME, 20).unwrap_or_default() {
            context.output.say(line);
        }
    }
}

/// Runs the suite against a plugin's program.
pub async fn test(program: &Path, wanted: &ProgramArgs, context: &Context) -> Result<Vec<CaseResult>, CliError> {
    let chips = if wanted.part == PartArg::All { CHIPS } else { &[] };
    let tried = PluginUnderTest::new(program, &wanted.args, wanted.config.as_deref(), chips)?;
    let results = match tried.host.start(NAME).await {
        Err(why) => {
            vec![CaseResult { case: "it_comes_up", chip: None, failure: Some(why), offered: true, instead: None }]
        }
        Ok(()) => {
            let options = Options {
                pool: NAME.to_owned(),
                class: "node".to_owned(),
                chips: chips.iter().map(|(kind, _)| *kind).collect(),
                program: Box::new(tried.program()),
                patience: STATE_CHANGE_TIMEOUT,
            };
            match wanted.part {
                PartArg::First => conformance::run_first(&tried.adapter, &options).await,
                PartArg::All => whole(&tried, &options).await,
            }
        }
    };
    if results.iter().any(|result| result.failure.is_some()) {
        tried.tell_log(context);
    }
    tried.host.stop().await;
    Ok(results)
}

/// Runs all cases. Cases for accelerators that the plugin does not drive count as not offered, since a plugin may
/// report its own pools.
async fn whole(tried: &PluginUnderTest, options: &Options) -> Vec<CaseResult> {
    let mut missing = Vec::new();
    for kind in options.chips.iter().copied() {
        if !conformance::drives(&tried.adapter, options, kind).await {
            missing.push(kind);
        }
    }
    let disturbances = Disturbances::of_process(&tried.host, NAME);
    let mut results = conformance::run_disturbed(&tried.adapter, options, &disturbances).await;
    for result in &mut results {
        if result.chip.is_some_and(|kind| missing.contains(&kind)) {
            (result.failure, result.offered) = (None, false);
        }
    }
    results
}

/// A pool as an operator would declare it: a class without accelerators, and one for each of `chips`.
fn pool(chips: &[(ChipKind, &str)]) -> PoolSpec {
    let plain = ServerClass {
        name: "node".to_owned(),
        cpu_model: "INX8480P".to_owned(),
        per_server: Quantity { cpu_milli: 64_000, memory_bytes: 256 << 30, storage_bytes: 1 << 40, chip_milli: 0 },
        servers: 1,
        chip: None,
    };
    let with_chips = chips.iter().map(|(kind, model)| ServerClass {
        name: kind.code().to_lowercase(),
        per_server: Quantity { chip_milli: 8000, ..plain.per_server },
        chip: Some(ChipModel { model: (*model).to_owned(), kind: *kind }),
        ..plain.clone()
    });
    let classes = std::iter::once(plain.clone()).chain(with_chips).collect();
    PoolSpec {
        name: NAME.to_owned(),
        backend: NAME.to_owned(),
        class: ComputeClass::General,
        identifiers: Vec::new(),
        classes,
        firmness: Firmness::Held,
        price: PriceList::default(),
        carbon_g_per_kwh: None,
        cordoned: false,
    }
}
