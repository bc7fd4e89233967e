//! `adapter`: inspects and manages adapters and their plugins.

mod bench;
mod certificates;
mod convert;
mod new;

use crate::client::{Extra, encode};
use crate::exit::{CliError, Exit};
use crate::output::{Format, print};
use crate::{Context, ListArgs};
use bench::BenchArgs;
use certificates::{InviteArgs, WhichPasses};
use clap::{Args, Subcommand};
use convert::ConvertArgs;
use cpi::ids::ContentDigest;
use new::{NewArgs, ProgramArgs};
use node_api::adapters::{AdapterLog, AdapterTestView, CaseView, SwapPlugin, TestPlugin};
use node_commands::adapter::{CASES, COLUMNS, SERVERS, VOLUMES, add, show};
use node_commands::client::EmptyBody;
use reqwest::Method;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Poll interval while the conformance suite runs.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The `adapter` subcommands.
#[derive(Debug, Subcommand)]
pub enum AdapterCommand {
    /// Shares an existing cluster: finds its credential, shows its pools, runs one job, and registers the adapter. Run it
    /// on the node's machine. Repeat it to change the credential or a setting.
    #[command(subcommand)]
    Add(Box<add::AddCommand>),
    /// Lists adapters and their health.
    #[command(after_help = "Example:\n  causeway adapter list -o wide")]
    List {
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows an adapter with its plugin's processes, versions and history. With -o json, also its configuration schema.
    #[command(visible_alias = "get", after_help = "Example:\n  causeway adapter show slurm-east")]
    Show {
        /// The adapter.
        adapter: String,
    },
    /// Lists the servers of an adapter's platform and their free capacity.
    #[command(after_help = "Example:\n  causeway adapter servers slurm-east --all -o wide")]
    Servers {
        /// The adapter.
        adapter: String,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Lists the storage volumes of an adapter's platform.
    Volumes {
        /// The adapter.
        adapter: String,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Registers a plugin and its pools on a running node. The registration survives restarts.
    #[command(after_help = "Example, with the body of POST /v1/adapters as YAML:\n  \
        causeway adapter register slurm-west.yaml")]
    Register {
        /// YAML or JSON; `-` for standard input.
        file: String,
    },
    /// Removes a plugin that was registered at run time, and its pools.
    #[command(after_help = "Example:\n  causeway adapter remove slurm-west --yes")]
    Remove {
        /// The adapter.
        adapter: String,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Replaces a plugin's program or image without stopping its runs. Rolls back automatically if the new version
    /// fails early.
    #[command(after_help = "Examples:\n  causeway adapter swap slurm-east /usr/lib/causeway/plugins/slurm/slurm-2\n  \
        causeway adapter swap slurm-west --image registry.example/causeway-slurm:2 --sha256 sha256:...\n\n\
        The program must be under the node's `adapters.host.plugins_dir`. The swap persists across node \
        restarts, until the plugin's entry in the configuration changes.")]
    Swap(SwapArgs),
    /// Restores the version from before the last swap.
    #[command(after_help = "Example:\n  causeway adapter rollback slurm-east")]
    Rollback {
        /// The adapter.
        adapter: String,
    },
    /// Ends a plugin's quarantine and starts it.
    #[command(after_help = "Example:\n  causeway adapter reset slurm-east")]
    Reset {
        /// The adapter.
        adapter: String,
    },
    /// Issues a client certificate and key for a remote plugin, valid for that plugin only.
    #[command(
        after_help = "Example, on the node's machine:\n  causeway adapter invite cluster --out cluster-pass --days 30"
    )]
    Invite(InviteArgs),
    /// Lists all issued client certificates and their expiry.
    Passes {
        #[command(flatten)]
        which: WhichPasses,
    },
    /// Revokes client certificates. Plugins that use them are disconnected within seconds.
    #[command(after_help = "Example:\n  causeway adapter revoke cluster --yes")]
    Revoke {
        /// A plugin name, to revoke all of its certificates, or the fingerprint of one certificate.
        pass: String,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
        #[command(flatten)]
        which: WhichPasses,
    },
    /// Prints the most recent log lines of a plugin.
    #[command(after_help = "Example:\n  causeway adapter logs slurm-east --lines 500")]
    Logs {
        /// The adapter.
        adapter: String,
        /// Number of lines, 1 to 500.
        #[arg(long, default_value_t = 100, value_name = "N")]
        lines: u16,
    },
    /// Generates a working skeleton of a new adapter.
    #[command(after_help = "Example:\n  causeway adapter new orchard --language python\n\n\
        docs/internals/write-an-adapter.md explains how to complete it.")]
    New(NewArgs),
    /// Runs the conformance suite in one of an adapter's pools and waits for the result. The suite starts and stops
    /// real runs.
    #[command(after_help = "Examples:\n  causeway adapter test --program target/release/causeway-adapter-orchard\n  \
        causeway pool drain east && causeway adapter test slurm-east --pool east \
        --starts-runs && causeway pool uncordon east")]
    Test(TestArgs),
    /// Measures how many short runs per second a plugin program can complete. Needs no node.
    #[command(after_help = "Example:\n  causeway adapter bench target/release/causeway-adapter-orchard \
        --runs 2000 --at-once 16")]
    Bench(BenchArgs),
    /// Shows how a backend's conversion rules translate a request.
    #[command(after_help = "Examples:\n  causeway adapter convert --backend slurm --explain\n  \
        causeway adapter convert --backend slurm --explain request.json --answer job.json\n  \
        causeway adapter convert --backend slurm --north --section state job.json")]
    Convert(ConvertArgs),
}

/// Arguments of `adapter swap`.
#[derive(Debug, Clone, Args)]
pub struct SwapArgs {
    /// The adapter.
    adapter: String,
    /// The program, on the node's machine.
    #[arg(required_unless_present = "image", conflicts_with = "image")]
    program: Option<PathBuf>,
    /// The new image, for a plugin that runs as an image. Must be from the same repository.
    #[arg(long, value_name = "IMAGE", requires = "sha256")]
    image: Option<String>,
    /// Expected SHA-256 of the program, or the image id. Default: the hash of the local file.
    #[arg(long, value_name = "SHA256")]
    sha256: Option<String>,
    /// An argument of the program; may be repeated.
    #[arg(long = "arg", value_name = "ARG", allow_hyphen_values = true)]
    args: Vec<String>,
}

/// Arguments of `adapter test`.
#[derive(Debug, Clone, Args)]
pub struct TestArgs {
    /// The adapter.
    #[arg(required_unless_present = "program", conflicts_with = "program")]
    adapter: Option<String>,
    #[command(flatten)]
    program: ProgramArgs,
    /// The pool, which must be drained. Default: the adapter's only pool.
    #[arg(long)]
    pool: Option<String>,
    /// The server class. Default: the first without chips.
    #[arg(long)]
    class: Option<String>,
    /// Confirm that the suite may start and stop real runs in the pool.
    #[arg(long)]
    starts_runs: bool,
}

/// Runs a subcommand.
pub async fn run(command: AdapterCommand, context: &Context) -> Result<Exit, CliError> {
    let path = |adapter: &str, verb: &str| format!("/v1/adapters/{}{verb}", encode(adapter));
    match command {
        AdapterCommand::Add(command) => return add::run(*command, context).await,
        AdapterCommand::List { list } => {
            let page = context.client()?.list("/v1/adapters", list.query(), list.all()).await?;
            context.output.list(&page, COLUMNS, "name")?;
        }
        AdapterCommand::Show { adapter } => {
            show(context, &context.client()?.get_as(&path(&adapter, ""), vec![]).await?)?;
        }
        AdapterCommand::Servers { adapter, list } => {
            let page = context.client()?.list(&path(&adapter, "/servers"), list.query(), list.all()).await?;
            context.output.list(&page, SERVERS, "id")?;
        }
        AdapterCommand::Volumes { adapter, list } => {
            let page = context.client()?.list(&path(&adapter, "/volumes"), list.query(), list.all()).await?;
            context.output.list(&page, VOLUMES, "id")?;
        }
        AdapterCommand::Register { file } => {
            let text = crate::read_text(&file, 1 << 20)?;
            // Sent as written, so that the node validates it and names any wrong field.
            let body: Value =
                serde_saphyr::from_str(&text).map_err(|error| CliError::usage(format!("{file}: {error}")))?;
            show(context, &context.client()?.post_as("/v1/adapters", &body).await?)?;
        }
        AdapterCommand::Remove { adapter, yes } => {
            crate::confirm(&format!("remove adapter {adapter} and its pools"), yes)?;
            context.client()?.call(Method::DELETE, &path(&adapter, ""), Extra::default()).await?;
            context.output.say(format!("removed {adapter}"));
        }
        AdapterCommand::Swap(args) => {
            let sha256 = match (args.sha256, &args.program) {
                (Some(sha256), _) => sha256,
                (None, Some(program)) => hash(program)?,
                (None, None) => return Err(CliError::usage("--image requires --sha256")),
            };
            let program = args.program.map(std::path::absolute).transpose()?;
            let body = SwapPlugin { path: program, image: args.image, args: args.args, sha256 };
            show(context, &context.client()?.post_as(&path(&args.adapter, "/swap"), &body).await?)?;
        }
        AdapterCommand::Rollback { adapter } => {
            show(context, &context.client()?.post_as(&path(&adapter, "/rollback"), &EmptyBody {}).await?)?;
        }
        AdapterCommand::Reset { adapter } => {
            show(context, &context.client()?.post_as(&path(&adapter, "/reset"), &EmptyBody {}).await?)?;
        }
        AdapterCommand::Invite(args) => return certificates::invite(&args, context),
        AdapterCommand::Passes { which } => return certificates::list(&which, context),
        AdapterCommand::Revoke { pass, yes, which } => return certificates::revoke(&which, &pass, yes, context),
        AdapterCommand::Logs { adapter, lines } => {
            let query = vec![("lines", Some(lines.to_string()))];
            let log = context.client()?.get_as::<AdapterLog>(&path(&adapter, "/logs"), query).await?;
            match context.output.format {
                Format::Json | Format::Yaml => print(&context.output.document(&log.json)?)?,
                _ => {
                    for line in &log.lines {
                        print(&format!("{line}\n"))?;
                    }
                }
            }
        }
        AdapterCommand::New(args) => return new::new(&args, context),
        AdapterCommand::Test(args) => return test(context, &args).await,
        AdapterCommand::Bench(args) => return bench::run(&args, context).await,
        AdapterCommand::Convert(args) => convert::run(&args, context)?,
    }
    Ok(Exit::Ok)
}

fn hash(path: &Path) -> Result<String, CliError> {
    let bytes = std::fs::read(path).map_err(|error| CliError::Usage {
        message: format!("{}: {error}", path.display()),
        hint: Some("if the node runs on another machine, pass the hash with --sha256".to_owned()),
    })?;
    Ok(ContentDigest::of(&bytes).to_string())
}

async fn test(context: &Context, args: &TestArgs) -> Result<Exit, CliError> {
    if let Some(program) = &args.program.program {
        let cases = new::test(program, &args.program, context).await?;
        let count = |state: &str| cases.iter().filter(|case| case.state() == state).count();
        let views: Vec<CaseView> = cases
            .iter()
            .map(|case| CaseView {
                case: case.case.to_owned(),
                chip: case.chip.map(|chip| chip.code().to_owned()),
                state: case.state().to_owned(),
                failure: case.failure.clone(),
                instead: case.instead.map(str::to_owned),
            })
            .collect();
        let (held, not_offered, failed) = (count("held"), count("not_offered"), count("failed"));
        let mut shown: Vec<Value> = views.iter().map(|view| json!(view)).collect();
        // Unlike the API, this command prints `instead` even if it is null.
        shown.iter_mut().zip(&views).for_each(|(shown, view)| shown["instead"] = json!(view.instead));
        let suite = json!({ "cases": shown, "passed": held, "not_offered": not_offered, "failed": failed });
        return tell(context, &views, &suite);
    }
    let (client, adapter) = (context.client()?, args.adapter.as_deref().unwrap_or_default());
    if !args.starts_runs {
        return Err(CliError::Usage {
            message: "the suite starts and stops real runs, and creates and deletes machines if the backend can"
                .to_owned(),
            hint: Some("drain a pool of the adapter, then add --starts-runs".to_owned()),
        });
    }
    let path = format!("/v1/adapters/{}/test", encode(adapter));
    let body = TestPlugin { starts_runs: true, pool: args.pool.clone(), class: args.class.clone() };
    let mut suite = client.post_as::<AdapterTestView>(&path, &body).await?;
    let pool = format!("{}/{}", suite.pool, suite.class);
    context.output.say(format!("running the suite in {pool}"));
    let begun = Instant::now();
    while suite.state == "running" {
        if let Some(limit) = context.limit().filter(|limit| begun.elapsed() > *limit) {
            return Err(CliError::TimedOut { what: "the conformance suite".to_owned(), limit });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        suite = client.get_as(&path, vec![]).await?;
    }
    tell(context, &suite.cases, &suite.json)
}

/// Prints the results of a finished suite. `document` is what `-o json` and `-o yaml` print.
fn tell(context: &Context, cases: &[CaseView], document: &Value) -> Result<Exit, CliError> {
    match context.output.format {
        Format::Table | Format::Wide | Format::Name => {
            let mut rows = cases.to_vec();
            if context.output.format == Format::Table {
                rows.retain(|case| case.state != "held");
            }
            for case in rows.iter_mut().filter(|case| case.state == "not_offered") {
                case.state = "not offered".to_owned();
            }
            if !rows.is_empty() {
                print(&context.output.list_text(&json!(rows), CASES, "case")?)?;
            }
        }
        _ => print(&context.output.document(document)?)?,
    }
    for case in cases {
        if let Some(instead) = &case.instead {
            context.output.say(format!("{} was tested with a substitute: {instead}", case.case));
        }
    }
    let count = |state: &str| cases.iter().filter(|case| case.state == state).count();
    let (held, not_offered, failed) = (count("held"), count("not_offered"), count("failed"));
    let all = held + not_offered + failed;
    context.output.say(format!("{all} cases: {held} held, {not_offered} not offered, {failed} failed"));
    Ok(if failed == 0 { Exit::Ok } else { Exit::Failed })
}
