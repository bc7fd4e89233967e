//! `audit`: searches and exports a node's audit log, and prints the result of a verification.

use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, column, print, print_stream, wide};
use crate::terminal::{self, LogFilter};
use crate::{Client, Context, ListArgs, encode};
use clap::{Args, Subcommand};
use futures::StreamExt as _;
use jiff::Timestamp;
use node_api::audit::{AuditDamage, AuditReport};
use serde_json::json;
use std::io::IsTerminal as _;
use std::time::Duration;

/// How long to wait for a verification without `--timeout`.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(3600);

const COLUMNS: &[Column] = &[
    column("SEQ", "seq", Kind::Text),
    column("AGE", "time", Kind::Age),
    wide("TIME", "time", Kind::Text),
    column("PRINCIPAL", "principal", Kind::Text),
    wide("TOKEN", "token_id", Kind::Text),
    column("PROJECT", "project", Kind::Text),
    column("ADDRESS", "address", Kind::Text),
    column("METHOD", "method", Kind::Text),
    column("PATH", "path", Kind::Text),
    column("OUTCOME", "outcome|event", Kind::Text),
    wide("STATUS", "status", Kind::Text),
    wide("ERROR", "error", Kind::Text),
    column("COUNT", "count|left_out", Kind::Text),
    column("DETAIL", "detail", Kind::Text),
    wide("REASON", "reason", Kind::Text),
    wide("TRACE", "trace_id", Kind::Text),
];

const CHECKPOINT_COLUMNS: &[Column] = &[
    column("SEQ", "seq", Kind::Text),
    column("SIGNED", "time", Kind::Text),
    column("HASH", "hash", Kind::Text),
    wide("KEY", "key", Kind::Text),
];

/// The `audit` subcommands that need a running node.
#[derive(Debug, Subcommand)]
pub enum AuditCommand {
    /// Searches the audit log, newest first.
    #[command(after_help = "Examples:\n  causeway audit list --outcome denied --since 24h\n  \
        causeway audit list --principal ann --project vision -o wide")]
    List {
        #[command(flatten)]
        filter: FilterArgs,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows one record.
    Show {
        /// Its sequence number.
        seq: u64,
    },
    /// Writes records to standard output, oldest first. Unfiltered JSON lines can be verified later.
    #[command(after_help = "Examples:\n  causeway audit export > audit.jsonl\n  \
        causeway audit export --csv --since 2026-12-01 > december.csv")]
    Export {
        #[command(flatten)]
        filter: FilterArgs,
        /// Write CSV instead of JSON lines.
        #[arg(long)]
        csv: bool,
    },
    /// Lists the checkpoints that this node holds of a region's log.
    #[command(after_help = "Example:\n  causeway audit checkpoints dalian --all -o json > dalian.json")]
    Checkpoints {
        /// The region that signed them.
        #[arg(value_name = "REGION")]
        signer: String,
        #[command(flatten)]
        list: ListArgs,
    },
}

/// Selects records. The global `--project` applies too.
#[derive(Debug, Args)]
pub struct FilterArgs {
    /// Only records from this time on: RFC 3339, a date (UTC), or an age such as 90m or 7d.
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<Timestamp>,
    /// Only records before this time.
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<Timestamp>,
    /// Only those of this user.
    #[arg(long, visible_alias = "user", value_name = "NAME")]
    principal: Option<String>,
    /// Only those with this outcome.
    #[arg(long, value_parser = ["ok", "denied", "failed", "unknown"])]
    outcome: Option<String>,
    /// Only those from this IP address.
    #[arg(long, value_name = "IP")]
    address: Option<std::net::IpAddr>,
    /// Only those whose route template or path starts with this, such as /v1/grants.
    #[arg(long, value_name = "PREFIX")]
    route: Option<String>,
    /// Only those with this trace id.
    #[arg(long, value_name = "ID")]
    trace_id: Option<String>,
    /// Only those of the token or session with this id.
    #[arg(long, value_name = "ID")]
    token_id: Option<String>,
}

pub(crate) fn time(text: &str) -> Result<Timestamp, String> {
    let date = || format!("{text}T00:00:00Z").parse().ok();
    let days = || Some(Duration::from_secs(u64::from(text.strip_suffix('d')?.parse::<u32>().ok()?) * 86_400));
    let ago = || Timestamp::now().checked_sub(days().or_else(|| crate::duration(text).ok())?).ok();
    let expected = "expected a time such as 2026-12-18T09:30:00Z, a date, or an age such as 90m or 7d";
    text.parse().ok().or_else(date).or_else(ago).ok_or_else(|| expected.to_owned())
}

impl FilterArgs {
    fn query(self, context: &Context) -> Vec<(&'static str, Option<String>)> {
        vec![
            ("since", self.since.map(|time| time.to_string())),
            ("until", self.until.map(|time| time.to_string())),
            ("principal", self.principal),
            ("project", context.project_flag()),
            ("outcome", self.outcome),
            ("address", self.address.map(|address| address.to_string())),
            ("route", self.route),
            ("trace_id", self.trace_id),
            ("token_id", self.token_id),
        ]
    }
}

/// Runs an `audit` subcommand.
pub async fn run(command: AuditCommand, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    match command {
        AuditCommand::List { filter, list } => {
            let page = client.list("/v1/audit", [filter.query(context), list.query()].concat(), list.all).await?;
            context.output.list(&page, COLUMNS, "seq")?;
        }
        AuditCommand::Show { seq } => {
            let all = COLUMNS.iter().map(|column| Column { wide: false, ..*column });
            let columns: Vec<Column> = all.chain([column("HASH", "hash", Kind::Text)]).collect();
            context.output.one(&client.get(&format!("/v1/audit/{seq}"), Vec::new()).await?, &columns, "seq")?;
        }
        AuditCommand::Export { filter, csv } => {
            let query = [filter.query(context), vec![("csv", Some(csv.to_string()))]].concat();
            let (_, mut pieces) = client.bytes("/v1/audit:export", query).await?;
            if csv {
                crate::spreadsheet::mark_utf8()?;
            }
            let mut escape = std::io::stdout().is_terminal().then(LogFilter::default);
            while let Some(piece) = pieces.next().await.transpose()? {
                print_stream(escape.as_mut().map(|escape| escape.filter(&piece)).as_deref().unwrap_or(&piece))?;
            }
        }
        AuditCommand::Checkpoints { signer, list } => {
            let page =
                client.list(&format!("/v1/audit/checkpoints/{}", encode(&signer)), list.query(), list.all).await?;
            context.output.list(&page, CHECKPOINT_COLUMNS, "seq")?;
        }
    }
    Ok(Exit::Ok)
}

/// Has the running node verify its log.
pub async fn verify(context: &Context, from: u64) -> Result<Exit, CliError> {
    let client = Client::new(context.target()?, context.limit().unwrap_or(VERIFY_TIMEOUT))?;
    let report = client.get_as::<AuditReport>("/v1/audit:verify", vec![("from", Some(from.to_string()))]).await?;
    print_report(context, &report)
}

/// Prints the result of a verification. Fails if the log is damaged.
pub fn print_report(context: &Context, report: &AuditReport) -> Result<Exit, CliError> {
    if matches!(context.output.format, Format::Json | Format::Yaml) {
        print(&context.output.document(&json!(report))?)?;
    } else {
        let verdict = match report.problems.first().map(|problem| problem.kind) {
            None => "intact",
            Some(AuditDamage::Unsigned) => "UNVERIFIED",
            Some(AuditDamage::LostInRestore) => "INCOMPLETE",
            Some(_) => "DAMAGED",
        };
        let mut rows = vec![
            ("Result", verdict.to_owned()),
            ("Records", format!("{} ({} to {})", report.records, report.first_seq, report.last_seq)),
            ("Uncovered", format!("{} (newest records that no peer's checkpoint covers)", report.uncovered)),
        ];
        rows.extend(report.peers.iter().map(|peer| match &peer.error {
            None => ("Peer", format!("{} answered, checkpoints: {}", peer.region, peer.checkpoints)),
            Some(error) => ("Peer", format!("{} did not answer: {error}", peer.region)),
        }));
        rows.extend(report.notes.iter().map(|note| ("Note", note.clone())));
        rows.extend(report.problems.iter().map(|problem| ("Problem", problem.message.clone())));
        print(&rows.iter().map(|(title, text)| format!("{title:<9}  {}\n", terminal::line(text))).collect::<String>())?;
    }
    let Some(first) = report.problems.first() else { return Ok(Exit::Ok) };
    let next = report.problems.iter().map(|problem| problem.last_seq).max().unwrap_or(0).saturating_add(1);
    let cause = terminal::line(&first.message);
    let message = if first.kind == AuditDamage::Unsigned {
        format!("the audit log cannot be verified: {cause}")
    } else {
        context.output.say(format!("once you know the cause, `--from {next}` verifies the later records"));
        format!("the audit log fails verification at record {}: {cause}", first.seq)
    };
    Err(CliError::Failed { message, exit: Exit::Failed })
}
