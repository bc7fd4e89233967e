//! A task as its submitter sees it at a terminal: the command, the time left, the events that matter, and the cost.

use super::STATUS;
use super::failover::TaskClient;
use super::follow::is_ended;
use crate::Reply;
use crate::billing::add_cost;
use crate::exit::CliError;
use crate::output::{Column, Format, Kind, Output, bytes, chip_name, column, items, text_at, thousandths};
use cpi::task::script_of;
use cpi::units::DurationText;
use jiff::Timestamp;
use node_api::artifacts::TransferView;
use node_api::tasks::table::TaskRow;
use node_api::tasks::{EventView, TaskView};
use serde_json::{Value, json};
use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

const RECEIPT_TIMEOUT: Duration = Duration::from_secs(3);
const CONTACT_CHECK_EVERY: Duration = Duration::from_secs(5);
const COMMAND_CHARS_MAX: usize = 200;
/// The first rows of a status.
const LEADING: &[Column] = &[
    column("NAME", "name", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("TRANSFER", "transfer_text", Kind::Text),
    column("COMMAND", "command", Kind::Text),
    column("RESOURCES", "resources", Kind::Text),
    column("TIME", "time", Kind::Text),
    column("PRICE", "price", Kind::Text),
    column("COST", "cost.summary", Kind::Text),
    column("QUOTE", "quote_text", Kind::Text),
];
/// Rows about the protocol and methods, which `-o wide` shows.
const PROTOCOL: [&str; 4] = ["FENCE", "DURABILITY", "DECIDED IN", "CO2E BY"];

/// Whether waiting shows a status line.
pub(super) fn has_status_line(output: &Output) -> bool {
    output.draws() && output.format == Format::Table && std::env::var_os("TERM").is_none_or(|name| name != "dumb")
}

/// Whether a person reads the output.
pub(super) fn is_shown(output: &Output) -> bool {
    output.format == Format::Table && output.columns.is_empty() && std::io::stdout().is_terminal()
}

/// A part of the task, such as `/document`. Null if the node does not provide it.
async fn part(client: &TaskClient<'_>, part: &str) -> Value {
    client.call(async |node| node.get(&client.path(part), Vec::new()).await).await.unwrap_or_default()
}

/// The task's time limit in seconds, with its extensions.
pub(super) async fn time_limit(client: &TaskClient<'_>) -> Option<i64> {
    part(client, "/purchase").await["max_runtime_s"].as_i64()
}

/// Whether files may be travelling between regions for a task in this state.
fn may_transfer(state: &str) -> bool {
    matches!(state, "staging" | "finishing")
}

/// The progress of the task's files between regions, if any travel.
pub(super) async fn transfer_text(client: &TaskClient<'_>) -> Option<String> {
    let view: TransferView = serde_json::from_value(part(client, "/transfer").await).ok()?;
    let (done, total, rate) = (bytes(view.done_bytes), bytes(view.total_bytes), bytes(view.bytes_per_second));
    let region = view.region?;
    if view.done_bytes >= view.total_bytes {
        return Some(format!("{total} have arrived in {region}"));
    }
    let left = view.seconds_left.map(|left| format!(", {} left", duration(left.clamp(1, 1 << 32) as i64)));
    Some(format!("{done} of {total} to {region} at {rate}/s{}", left.unwrap_or_default()))
}

/// Adds the cost to a task's JSON and, for a terminal, the other leading rows.
pub(super) async fn complete(client: &TaskClient<'_>, task: &mut Reply<TaskView>) {
    add_cost(client, task).await;
    add_quote(client, task).await;
    add_row(client, task).await;
    add_chips(client, task).await;
    if !is_shown(client.output) {
        if client.output.format == Format::Table
            && may_transfer(&task.state)
            && let Some(text) = transfer_text(client).await
        {
            client.output.say(text);
        }
        return;
    }
    if may_transfer(&task.state) {
        task.json["transfer_text"] = json!(transfer_text(client).await);
    }
    let (view, purchase) = tokio::join!(part(client, "/document"), part(client, "/purchase"));

    let document = &view["document"];
    let command: Vec<String> = serde_json::from_value(document["command"].clone()).unwrap_or_default();
    let command = command_text(&command);
    task.json["command"] = match command.char_indices().nth(COMMAND_CHARS_MAX) {
        Some((end, _)) => json!(format!("{} ...", &command[..end])),
        None => json!(command),
    };
    task.json["resources"] = json!(resources_text(&purchase));
    let limit = purchase["max_runtime_s"].as_i64().or_else(|| document["max_runtime"].as_i64());
    let is_unreachable =
        task.place.is_some() && !is_ended(&task.state) && text_at(&task.json, "reason.code") == "peer_unreachable";
    if is_unreachable {
        task.json["state"] = json!(format!("{} when last in contact", task.state));
    }
    task.json["time"] = match attempt_start(client, task).await.filter(|_| !is_unreachable) {
        Some(started) => json!(time_text(started, limit, Timestamp::now())),
        None => json!(limit.map(|limit| format!("at most {}", duration(limit)))),
    };
    let price = task.place.as_ref().map(|place| super::show::price(place.price_hour_micro, &place.currency));
    let spot = serde_json::from_value(purchase["spot"].clone()).ok();
    let spot = spot.map(|terms| format!(" (spot: {})", crate::spot::terms_text(&terms))).unwrap_or_default();
    task.json["price"] = json!(price.map(|price| format!("{price} an hour{spot}")));
}

/// A command or a script on one line.
pub(super) fn command_text(command: &[String]) -> String {
    match script_of(command) {
        Some(script) => script.trim().lines().collect::<Vec<_>>().join("; "),
        None => shlex::try_join(command.iter().map(String::as_str)).unwrap_or_default(),
    }
}

/// For a table, adds the task's current quote. A free task has none.
async fn add_quote(client: &TaskClient<'_>, task: &mut Reply<TaskView>) {
    if !matches!(client.output.format, Format::Table | Format::Wide) {
        return;
    }

    let quote = serde_json::from_value(part(client, "/quote").await).unwrap_or_default();
    task.json["quote_text"] = json!(super::raise::quote_text(&quote, task.array.is_some()));
}

/// Adds the chips that the task's runs had, if any.
async fn add_chips(client: &TaskClient<'_>, task: &mut Reply<TaskView>) {
    if task.runs == 0 {
        return;
    }

    let page = part(client, "/chips").await;
    if !items(&page).is_empty() {
        task.json["chips"] = page["items"].clone();
    }
}

/// Adds the fields of the task's row in the table of runs and, for a table, their texts.
pub(super) async fn add_row(client: &TaskClient<'_>, task: &mut Reply<TaskView>) {
    let Ok(row) = Reply::<TaskRow>::parse(part(client, "/row").await) else { return };

    // The row was read later, and must not change the state on which the command has acted.
    let own = json!(row.task);
    for (field, value) in row.json.as_object().into_iter().flatten() {
        if own.get(field).is_none() && task.json.get(field).is_none() {
            task.json[field] = value.clone();
        }
    }
    if !matches!(client.output.format, Format::Table | Format::Wide) {
        return;
    }

    let metric = |(name, number): (&String, &f64)| format!("{name}={}", super::table::number_text(*number));
    task.json["metrics_text"] = json!(row.metrics.iter().map(metric).collect::<Vec<_>>().join(" "));
    task.json["commit_text"] = json!(row.git_commit.as_deref().map(super::table::commit_text));

    let expiry = row.results_expire_at.as_ref().and_then(|at| at.parse::<Timestamp>().ok());
    let unfetched: Vec<_> = row.unfetched.iter().map(|kind| kind.in_words()).collect();
    let waiting = (!unfetched.is_empty()).then(|| format!("not before the download of its {}", unfetched.join(", ")));
    task.json["expiry_text"] =
        json!(expiry.map(|at| expiry_text(at, Timestamp::now(), &row.task.short_id)).or(waiting));
}

fn expiry_text(at: Timestamp, now: Timestamp, id: &str) -> String {
    let date = at.strftime("%Y-%m-%d %H:%M UTC");
    match at.duration_since(now).as_secs() {
        ..=0 => format!("{date} (expired)"),
        left => format!("{date}, in {}; to keep them longer: causeway result keep {id}", crate::output::age(left)),
    }
}

/// When the running attempt started. The task's own start is that of its first attempt.
async fn attempt_start(client: &TaskClient<'_>, task: &TaskView) -> Option<Timestamp> {
    let first = task.started_at.as_ref().filter(|_| task.state == "running" && task.array.is_none())?;
    if task.runs <= 1 {
        return first.parse().ok();
    }
    let (path, query) = (client.path("/events"), vec![("limit", Some("1000".to_owned()))]);
    let events = client.call(async |node| node.list_as::<EventView>(&path, query.clone(), true).await).await.ok()?;
    let mut activity = Activity::default();
    events.items.iter().for_each(|event| drop(activity.apply(event)));
    activity.started
}

/// Prints the status of a task that [`complete`] has seen.
pub(super) fn print(output: &Output, task: &Reply<TaskView>) -> Result<(), CliError> {
    if !is_shown(output) {
        return print_plain(output, task);
    }
    let status = status_rows(task.array.is_some());
    let follows = |row: &&Column| !PROTOCOL.contains(&row.title) && LEADING.iter().all(|one| one.title != row.title);
    let rows: Vec<Column> = LEADING.iter().chain(status.iter().filter(follows)).copied().collect();
    output.one(&with_full_advice(output, task), &rows, "id")
}

/// Prints a status without the rows that [`complete`] adds for a terminal.
pub(super) fn print_plain(output: &Output, task: &Reply<TaskView>) -> Result<(), CliError> {
    output.one(&with_full_advice(output, task), &status_rows(task.array.is_some() && output.columns.is_empty()), "id")
}

/// For a table, completes the commands that the next step names.
fn with_full_advice(output: &Output, task: &Reply<TaskView>) -> Value {
    let mut shown = task.json.clone();
    if matches!(output.format, Format::Table | Format::Wide)
        && let Some(Value::String(advice)) = shown.pointer_mut("/reason/next_step")
    {
        *advice = super::with_commands(advice, task);
    }
    shown
}

/// An array has no runs of its own: its elements have them.
fn status_rows(is_array: bool) -> Vec<Column> {
    STATUS.iter().filter(|row| !is_array || row.title != "RUNS").copied().collect()
}

fn resources_text(purchase: &Value) -> Option<String> {
    let amount = |field: &str| purchase[field].as_u64();
    let chips = amount("chip_milli").filter(|milli| *milli > 0).map(thousandths);
    let chips =
        chips.map(|count| format!("{count} x {}, ", chip_name(purchase["chip_model"].as_str().unwrap_or("chip"))));
    let ranks = amount("ranks").filter(|ranks| *ranks > 1).map(|ranks| format!("{ranks} ranks, each with "));
    let (ranks, chips, cpu) = (ranks.unwrap_or_default(), chips.unwrap_or_default(), thousandths(amount("cpu_milli")?));
    let (memory, storage) = (bytes(amount("memory_bytes")?), bytes(amount("storage_bytes")?));
    Some(format!("{ranks}{chips}{cpu} CPU, {memory} memory, {storage} storage"))
}

/// In whole minutes from an hour on.
pub(super) fn duration(seconds: i64) -> DurationText {
    let seconds = seconds.max(0) as u64;
    DurationText { ms: (if seconds < 3600 { seconds } else { seconds - seconds % 60 }).saturating_mul(1000) }
}

fn time_text(started: Timestamp, limit: Option<i64>, now: Timestamp) -> String {
    let used = now.duration_since(started).as_secs().max(0);
    let left = limit.map(|limit| format!(", {} left of {}", duration(limit.saturating_sub(used)), duration(limit)));
    format!("{} so far{}", duration(used), left.unwrap_or_default())
}

/// Reports when the task's provider becomes unreachable and when it is back, which its events show late or not at all.
/// Calls `on_change` with whether it is unreachable. Never returns.
pub(super) async fn report_contact(client: &TaskClient<'_>, on_change: impl Fn(bool)) -> Result<(), CliError> {
    let mut was_unreachable = false;
    loop {
        tokio::time::sleep(CONTACT_CHECK_EVERY).await;
        let task = part(client, "").await;
        let Some(state) = task["state"].as_str().filter(|state| !is_ended(state)) else { continue };
        let (region, is_running) = (text_at(&task, "place.region"), state == "running");
        let is_unreachable = is_running && task["reason"]["code"] == "peer_unreachable";
        if std::mem::replace(&mut was_unreachable, is_unreachable) == is_unreachable {
            continue;
        }
        on_change(is_unreachable);
        if is_unreachable {
            client.report(format!(
                "warning: {region} is unreachable; the task waits for it, or else runs again elsewhere"
            ));
        } else if is_running {
            client.report(format!("the task is running in {region} again"));
        }
    }
}

fn is_metering(task: &Value) -> bool {
    items(&task["cost"]["totals"]).iter().any(|sum| sum["state"] != "confirmed" && sum["state"] != "disputed")
}

/// A pool without prices has no currency.
fn is_free(task: &Value) -> bool {
    items(&task["cost"]["totals"]).iter().all(|sum| sum["currency"] == "XXX")
}

/// Updates the cost of an ended task until its last receipt arrives, just after the end. Scripts do not wait for it.
pub(super) async fn await_receipt(client: &TaskClient<'_>, task: &mut Reply<TaskView>) {
    let deadline = Instant::now() + RECEIPT_TIMEOUT;
    while client.output.draws() && is_metering(&task.json) && Instant::now() < deadline {
        tokio::time::sleep(RECEIPT_TIMEOUT / 10).await;
        add_cost(client, task).await;
    }
}

/// Warns if the cost of an ended task is an estimate, which may include time that is not charged.
pub(super) fn warn_of_provisional_cost(output: &Output, task: &Reply<TaskView>) {
    if is_metering(&task.json) && !is_free(&task.json) {
        output.say(format!(
            "the last receipt is not signed yet; `causeway status {}` will show the final cost",
            task.short_id
        ));
    }
}

/// Reports where and how long an ended task ran, and its cost.
pub(super) async fn report_end(client: &TaskClient<'_>, task: &Reply<TaskView>) {
    let mut task = task.clone();
    add_cost(client, &mut task).await;
    await_receipt(client, &mut task).await;
    let label = if is_metering(&task.json) { "provisional cost" } else { "cost" };
    let mut text = format!("{} {}", task.name, task.state);
    text.extend(task.place.as_ref().map(|place| format!(" in {}", place.region)));
    text.extend(task.usage.as_ref().map(|usage| format!(" after {}", duration(usage.wall_ms.div_ceil(1000) as i64))));
    if task.runs > 1 && task.usage.is_some() {
        text.push_str(&format!(" in the last of its {} runs", task.runs));
    }

    let cost = text_at(&task.json, "cost.summary");
    let cost = cost.replace(" so far", "");
    let charge = if is_free(&task.json) { "no charge".to_owned() } else { format!("{label} {cost}") };
    client.output.say(if cost.is_empty() { text } else { format!("{text}; {charge}") });
    if client.output.is_concise() {
        return;
    }

    warn_of_provisional_cost(client.output, &task);
    if let Some(place) = task.place.as_ref().filter(|_| task.state == "succeeded") {
        let document = part(client, "/document").await;
        let outputs = items(&document["document"]["outputs"]).iter();
        for name in outputs.filter_map(|output| output["to"].as_str()?.strip_prefix(cpi::task::job::DATASET_SCHEME)) {
            client.output.say(format!("the dataset {name} stays in {}; see `causeway data show {name}`", place.region));
        }
    }
}

/// What a task is doing, according to its events.
#[derive(Default)]
pub(super) struct Activity {
    state: String,
    region: Option<String>,
    started: Option<Timestamp>,
    detail: String,
    /// The cause of the last message, which a long wait does not repeat.
    reported: String,
    /// Whether an earlier attempt has ended.
    is_repeated: bool,
    pub is_unreachable: bool,
}

impl Activity {
    /// Applies an event. Returns a message if the user should still see it later.
    pub fn apply(&mut self, event: &EventView) -> Option<String> {
        if self.state != event.state {
            (self.state, self.detail) = (event.state.clone(), String::new());
        }
        match event.kind.as_str() {
            "bound" => self.region.clone_from(&event.region),
            "started" => self.started = self.started.or(event.at.parse().ok()),
            "progress" => self.detail.clone_from(&event.detail),
            "resumed" if self.state == "running" => {
                self.detail.clear();
                self.reported.clear();
            }
            "checkpoint" => return Some(event.detail.clone()),
            "attempt_ended" => *self = Self { state: event.state.clone(), is_repeated: true, ..Self::default() },
            // One region's refusal is routine.
            "declined" | "timed_out" => return None,
            _ => {}
        }
        let reason = event.reason.as_ref().filter(|_| event.kind != "run_ended" && !is_ended(&event.state))?;
        let detail = if reason.detail.is_empty() { String::new() } else { format!(" ({})", reason.detail) };
        let why = format!("{}{detail}", reason.sentence);
        if event.kind == "attempt_ended" {
            let region = event.region.as_ref().map(|region| format!(" in {region}")).unwrap_or_default();
            return Some(format!("warning: the attempt{region} ended: {why}"));
        }
        self.detail.clone_from(&why);
        let is_new = std::mem::replace(&mut self.reported, reason.code.clone()) != reason.code;
        is_new.then(|| format!("{}: {why} {}", event.kind.replace('_', " "), reason.next_step))
    }

    /// Like [`Self::apply`], but leaves out the checkpoints of a task that runs as planned. Without a status line, it also
    /// returns what a provider notes about a run, such as a stall.
    pub fn apply_concisely(&mut self, event: &EventView, has_status_line: bool) -> Option<String> {
        let message = self.apply(event);
        let detail = &event.detail;

        match event.kind.as_str() {
            "checkpoint" if detail.starts_with("saved ") => None,
            "checkpoint" if detail.starts_with("restored ") && !detail.contains("because") && !self.is_repeated => None,
            // Every run with an image has a note about its digest.
            "progress" if detail.starts_with("image ") => None,
            "progress" if !has_status_line && event.region.is_some() && !self.may_transfer() => Some(detail.clone()),
            _ => message,
        }
    }

    /// What the task is staging or finishing, if its events say so.
    pub fn progress(&self) -> Option<String> {
        (self.may_transfer() && !self.detail.is_empty()).then(|| format!("{}: {}", self.state, self.detail))
    }

    pub fn may_transfer(&self) -> bool {
        may_transfer(&self.state)
    }

    /// The status line.
    pub fn text(&self, limit: Option<i64>, now: Timestamp) -> String {
        if let Some(region) = self.region.as_ref().filter(|_| self.is_unreachable) {
            return format!("waiting for {region}, which is unreachable");
        }
        let mut text = self.state.clone();
        text.extend(self.region.as_ref().map(|region| format!(" in {region}")));
        let started = self.started.filter(|_| self.state == "running" && self.region.is_some());
        text.extend(started.map(|started| format!(", {}", time_text(started, limit, now))));
        if self.detail.is_empty() { text } else { format!("{text}: {}", self.detail) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::reason::{Reason, ReasonCode};

    fn event(kind: &str, state: &str, reason: Option<ReasonCode>) -> EventView {
        let fields = json!({ "kind": kind, "state": state, "region": "dalian", "at": "2026-03-01T00:00:00Z" });
        EventView { reason: reason.map(|code| (&Reason::from(code)).into()), ..crate::tests::complete(fields) }
    }

    #[test]
    fn routine_events_change_the_line_and_trouble_is_reported_once() {
        let mut activity = Activity::default();
        assert_eq!(activity.apply(&event("declined", "placing", Some(ReasonCode::NoCapacityNow))), None);
        assert_eq!(activity.apply(&event("bound", "staging", None)), None);
        assert_eq!(activity.apply(&event("started", "running", None)), None);
        let line = activity.text(Some(14 * 86_400), "2026-03-03T01:00:00Z".parse().unwrap());
        assert_eq!(line, "running in dalian, 2d1h so far, 11d23h left of 14d");
        activity.is_unreachable = true;
        assert_eq!(activity.text(None, Timestamp::UNIX_EPOCH), "waiting for dalian, which is unreachable");
        let lost = activity.apply(&event("attempt_ended", "pending", Some(ReasonCode::RunLost))).unwrap();
        assert!(lost.starts_with("warning: the attempt in dalian ended"), "{lost}");
        let full = event("waiting", "finishing", Some(ReasonCode::DiskFull));
        assert!(activity.apply(&full).is_some() && activity.apply(&full).is_none());
    }

    #[test]
    fn concise_mode_reports_checkpoints_only_after_trouble() {
        let is_shown = |activity: &mut Activity, kind: &str, state: &str, detail: &str| {
            let event = EventView { detail: detail.to_owned(), ..event(kind, state, None) };
            activity.apply_concisely(&event, false).is_some()
        };
        let activity = &mut Activity::default();

        assert!(!is_shown(activity, "progress", "staging", "unpacking data:corpus"));
        assert!(!is_shown(activity, "checkpoint", "staging", "restored checkpoint 1"));
        assert!(!is_shown(activity, "checkpoint", "running", "saved checkpoint 2"));
        assert!(!is_shown(activity, "progress", "running", "image busybox is pinned to sha256:f82e"));

        assert!(is_shown(activity, "checkpoint", "staging", "restored checkpoint 1, because checkpoint 2 is lost"));
        assert!(is_shown(activity, "checkpoint", "running", "failed to save checkpoint 3"));
        assert!(is_shown(activity, "progress", "running", "the run has not logged for 1h"));

        let lost = event("attempt_ended", "pending", Some(ReasonCode::RunLost));
        assert!(activity.apply_concisely(&lost, false).is_some());
        assert!(is_shown(activity, "checkpoint", "staging", "restored checkpoint 2"));
    }

    #[test]
    fn an_array_shows_no_count_of_runs() {
        let has_runs = |is_array: bool| status_rows(is_array).iter().any(|row| row.title == "RUNS");
        assert!(has_runs(false) && !has_runs(true));
    }
}
