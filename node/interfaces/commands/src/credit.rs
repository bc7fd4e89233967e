//! `credit`: scores and their history, appeals, and verification probes.

use crate::client::encode;
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, column, items, print, text_at, wide};
use crate::{Context, ListArgs};
use clap::{Args, Subcommand};
use node_api::credit::{AppealDecision, NewAppeal, NewProbe};
use serde_json::{Value, json};
use std::time::Duration;

const POLL_EVERY: Duration = Duration::from_millis(300);
const SCORE_NOTE: &str = "The score applies the holder's evidence to the aggregate, in which the holder has a vote too, \
    so it can be lower or higher than both figures. See `causeway credit formula`.";

pub(crate) const SCORES: &[Column] = &[
    column("SUBJECT", "subject", Kind::Text),
    wide("HOLDER", "holder", Kind::Text),
    column("SCORE", "score", Kind::Text),
    column("OWN EVIDENCE", "own_score", Kind::Text),
    column("AGGREGATE", "aggregate", Kind::Text),
    column("GOOD POINTS", "good_milli", Kind::Milli),
    column("BAD POINTS", "bad_milli", Kind::Milli),
    column("BELOW MINIMUM", "below_minimum", Kind::Text),
];

const COUNTS: &[Column] = &[column("EVIDENCE", "kind", Kind::Text), column("COUNT", "count", Kind::Text)];
const RATINGS: &[Column] = &[column("RATED BY", "region", Kind::Text), column("RATING", "score", Kind::Text)];

pub(crate) const ENTRIES: &[Column] = &[
    column("ENTRY", "number", Kind::Text),
    column("AGE", "at", Kind::Age),
    column("KIND", "kind", Kind::Text),
    column("POINTS", "points", Kind::Text),
    column("BEFORE", "score_before", Kind::Text),
    column("AFTER", "score_after", Kind::Text),
    column("APPEAL", "appeal", Kind::Text),
    column("RECORDS", "records", Kind::Text),
    column("DETAIL", "detail", Kind::Text),
];

pub(crate) const FORMULA: &[Column] = &[
    column("SCORE", "formula", Kind::Text),
    column("NEWCOMER", "newcomer", Kind::Text),
    column("MINIMUM", "minimum", Kind::Text),
    column("HALF-LIFE IN DAYS", "half_life_days", Kind::Text),
    column("HORIZON IN DAYS", "horizon_days", Kind::Text),
    column("MOST GOOD POINTS A DAY", "good_points_day_max", Kind::Text),
    column("MOST RUN POINTS A DAY", "run_points_day_max", Kind::Text),
    column("MOST PENALTY POINTS A DAY", "penalty_points_day_max", Kind::Text),
];

const KINDS: &[Column] = &[
    column("EVIDENCE", "kind", Kind::Text),
    column("EFFECT", "effect", Kind::Text),
    column("POINTS", "points", Kind::Text),
];

pub(crate) const APPEALS: &[Column] = &[
    column("APPEAL", "id", Kind::Text),
    column("SUBJECT", "subject", Kind::Text),
    column("HOLDER", "holder", Kind::Text),
    column("ENTRY", "entry", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("AGE", "filed_at", Kind::Age),
    wide("FILED BY", "filed_by", Kind::Text),
    column("REASON", "reason", Kind::Text),
    wide("DECIDED BY", "decided_by", Kind::Text),
    column("DECISION", "decision", Kind::Text),
];

pub(crate) const PROBES: &[Column] = &[
    column("PROBE", "id", Kind::Text),
    column("SUBJECT", "subject", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("CLASS", "class", Kind::Text),
    column("AGE", "started_at", Kind::Age),
    wide("STARTED BY", "started_by", Kind::Text),
    column("RESULT", "state", Kind::Text),
    wide("CORES LEASED", "claimed.cpu_milli", Kind::Milli),
    wide("CORES FOUND", "measured.cpu_milli", Kind::Milli),
    wide("MEMORY LEASED", "claimed.memory_bytes", Kind::Bytes),
    wide("MEMORY FOUND", "measured.memory_bytes", Kind::Bytes),
    wide("CHIPS LEASED", "claimed.chips", Kind::Text),
    wide("CHIPS FOUND", "measured.chips", Kind::Text),
    wide("DISPUTES", "disputed", Kind::Text),
    column("DETAIL", "detail", Kind::Text),
];

/// The `credit` subcommands.
#[derive(Debug, Subcommand)]
pub enum CreditCommand {
    /// Lists the scores of the other regions and of partners, from 0 to 1000. Staff see only their partner's.
    List(ListArgs),
    /// Shows a score with its evidence and the other members' ratings.
    #[command(
        visible_alias = "get",
        after_help = "Examples:\n  causeway credit show dalian\n  causeway credit show partner:acme\n  causeway credit show --at beijing"
    )]
    Show(Whose),
    /// Lists the changes of a score, newest first, with the records that they cite.
    #[command(after_help = "Example:\n  causeway credit history --at beijing --adverse")]
    History {
        #[command(flatten)]
        whose: Whose,
        /// Only entries that lower the score.
        #[arg(long)]
        adverse: bool,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows the formula and its parameters.
    Formula,
    /// Appeals against entries of a history: file, list, show, uphold, reject.
    #[command(subcommand)]
    Appeal(AppealCommand),
    /// Checks a server class's cores, memory and chips with a short task, which is billed. Exits with 7 on a shortfall.
    #[command(after_help = "Example:\n  causeway credit probe dalian --pool h800")]
    Probe {
        /// A region, or partner:NAME.
        subject: String,
        /// The pool, or POOL/CLASS, if there are several.
        #[arg(long)]
        pool: Option<String>,
        /// The server class, if the pool has several.
        #[arg(long)]
        class: Option<String>,
        /// Give up after this time. A manual pool needs more than its lead time. Default: probes.deadline_s.
        #[arg(long, value_name = "TIME", value_parser = crate::duration)]
        deadline: Option<Duration>,
        /// Return once the probe has started.
        #[arg(long)]
        no_wait: bool,
    },
    /// Lists probes, newest first, or shows one.
    Probes {
        /// The probe to show.
        #[arg(conflicts_with_all = ["subject", "state"])]
        id: Option<String>,
        /// Only probes of this region, or of partner:NAME.
        #[arg(long)]
        subject: Option<String>,
        /// Only probes with this result.
        #[arg(long, value_parser = ["running", "passed", "shortfall", "inconclusive"])]
        state: Option<String>,
        #[command(flatten)]
        list: ListArgs,
    },
}

/// A score that this region holds, or this region's score at another.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct Whose {
    /// A region, or partner:NAME.
    subject: Option<String>,
    /// Ask this other region how it scores ours.
    #[arg(long, value_name = "REGION")]
    at: Option<String>,
}

/// The `credit appeal` subcommands.
#[derive(Debug, Subcommand)]
pub enum AppealCommand {
    /// Appeals against an entry. A partner's staff need neither --at nor --subject.
    #[command(after_help = "Example:\n  causeway credit appeal file 42 --at beijing --reason maintenance")]
    File {
        /// The entry's number in `credit history`.
        entry: u64,
        /// The other region that holds the entry about ours.
        #[arg(long, value_name = "REGION", conflicts_with = "subject")]
        at: Option<String>,
        /// Appeal on behalf of this region or partner:NAME, against an entry that we hold.
        #[arg(long)]
        subject: Option<String>,
        /// Why the entry is wrong.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// Lists the appeals that this region has received or filed, newest first.
    List {
        /// Only appeals in this state.
        #[arg(long, value_parser = ["sending", "open", "upheld", "rejected", "refused"])]
        state: Option<String>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows an appeal and its outcome.
    #[command(visible_alias = "get")]
    Show {
        /// The appeal.
        id: String,
    },
    /// Voids the entry, and ends the dispute of an identifier if a probe caused it.
    Uphold {
        /// The appeal.
        id: String,
        /// Shown to the appellant.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Keeps the entry. It cannot be appealed again.
    Reject {
        /// The appeal.
        id: String,
        /// Shown to the appellant.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
}

impl Whose {
    /// The paths of the score and of its history.
    fn paths(&self) -> [String; 2] {
        match &self.at {
            Some(holder) => ["score", "history"].map(|part| format!("/v1/credit/holders/{}/{part}", encode(holder))),
            None => {
                let subject = encode(self.subject.as_deref().unwrap_or_default());
                ["", "/history"].map(|part| format!("/v1/credit/scores/{subject}{part}"))
            }
        }
    }
}

fn is_table(context: &Context) -> bool {
    matches!(context.output.format, Format::Table | Format::Wide)
}

/// Prints one item, and as tables its `lists` that are not empty.
fn show(context: &Context, item: &Value, columns: &[Column], lists: &[(&str, &[Column])]) -> Result<(), CliError> {
    let (output, name) = (&context.output, columns[0].path);
    let every: Vec<Column> = columns.iter().map(|column| Column { wide: false, ..*column }).collect();
    output.one(item, &every, name)?;
    if is_table(context) && output.columns.is_empty() {
        for (field, columns) in lists.iter().filter(|(field, _)| item[field] != json!([])) {
            print(&format!("\n{}", output.list_text(&item[field], columns, name)?))?;
        }
    }
    Ok(())
}

/// An entry's citations for a table: all in a wide one, and otherwise the first two.
fn records(entry: &Value, format: Format) -> String {
    let citations = items(&entry["citations"]);
    let shown = if format == Format::Wide { citations } else { &citations[..citations.len().min(2)] };
    let mut names: Vec<_> = shown.iter().map(|it| format!("{} {}", text_at(it, "kind"), text_at(it, "id"))).collect();
    names.extend((shown.len() < citations.len()).then(|| format!("{} more", citations.len() - shown.len())));
    names.join(", ")
}

/// Runs a subcommand.
pub async fn run(command: CreditCommand, context: &Context) -> Result<Exit, CliError> {
    let (client, output) = (context.client()?, &context.output);
    let get_probe = async |id: &str| client.get(&format!("/v1/credit/probes/{}", encode(id)), Vec::new()).await;
    match command {
        CreditCommand::List(list) => {
            output.list(&client.list("/v1/credit/scores", list.query(), list.all).await?, SCORES, "subject")?;
        }
        CreditCommand::Show(whose) => {
            let score = client.get(&whose.paths()[0], Vec::new()).await?;
            show(context, &score, SCORES, &[("evidence", COUNTS), ("ratings", RATINGS)])?;
            if is_table(context) && score["score"] != score["own_score"] && score["subject"] != score["holder"] {
                output.say(SCORE_NOTE);
            }
        }
        CreditCommand::History { whose, adverse, list } => {
            let query = [vec![("adverse", adverse.then(|| "true".to_owned()))], list.query()].concat();
            let mut page = client.list(&whose.paths()[1], query, list.all).await?;
            for entry in page["items"].as_array_mut().filter(|_| is_table(context)).into_iter().flatten() {
                entry["records"] = records(entry, output.format).into();
            }
            output.list(&page, ENTRIES, "number")?;
        }
        CreditCommand::Formula => {
            show(context, &client.get("/v1/credit/formula", Vec::new()).await?, FORMULA, &[("kinds", KINDS)])?;
        }
        CreditCommand::Appeal(command) => appeal(command, context).await?,
        CreditCommand::Probe { subject, pool, class, deadline, no_wait } => {
            let request = NewProbe { subject, pool, class, deadline_s: deadline.map(|time| time.as_secs()) };
            let mut probe = client.post("/v1/credit/probes", json!(request)).await?;
            let id = text_at(&probe, "id");
            output.say(format!("started probe {id}"));
            while !no_wait && probe["state"] == "running" {
                tokio::time::sleep(POLL_EVERY).await;
                probe = get_probe(&id).await?;
            }
            show(context, &probe, PROBES, &[])?;
            if probe["state"] == "shortfall" {
                return Ok(Exit::TaskFailed);
            }
        }
        CreditCommand::Probes { id: Some(id), .. } => show(context, &get_probe(&id).await?, PROBES, &[])?,
        CreditCommand::Probes { id: None, subject, state, list } => {
            let query = [vec![("subject", subject), ("state", state)], list.query()].concat();
            output.list(&client.list("/v1/credit/probes", query, list.all).await?, PROBES, "id")?;
        }
    }
    Ok(Exit::Ok)
}

async fn appeal(command: AppealCommand, context: &Context) -> Result<(), CliError> {
    let client = context.client()?;
    let path = |id: &str| format!("/v1/credit/appeals/{}", encode(id));
    let decide = async |id: &str, uphold, reason| {
        client.post(&format!("{}/decision", path(id)), json!(AppealDecision { uphold, reason })).await
    };
    let appeal = match command {
        AppealCommand::File { entry, at: holder, subject, reason } => {
            match client.post("/v1/credit/appeals", json!(NewAppeal { entry, holder, subject, reason })).await {
                // Only the node knows whether the caller works for a partner, and so needs neither flag.
                Err(CliError::Problem(problem)) if problem.field_errors.iter().any(|it| it.field == "holder") => {
                    return Err(CliError::usage(
                        "give `--at REGION` for an entry that another region holds, or `--subject` for one held here",
                    ));
                }
                filed => filed?,
            }
        }
        AppealCommand::List { state, list } => {
            let query = [vec![("state", state)], list.query()].concat();
            return context.output.list(&client.list("/v1/credit/appeals", query, list.all).await?, APPEALS, "id");
        }
        AppealCommand::Show { id } => client.get(&path(&id), Vec::new()).await?,
        AppealCommand::Uphold { id, reason } => decide(&id, true, reason).await?,
        AppealCommand::Reject { id, reason } => decide(&id, false, Some(reason)).await?,
    };
    show(context, &appeal, APPEALS, &[])
}
