//! `causeway run`: runs a command or a task document, and follows it.

use super::address::Address;
use super::document::{check_task, parse};
use super::files::SavedState;
use super::inherit::{Inherited, Overrides, Reuse};
use super::recipe::{has_lost_environment, unavailable_inputs};
use super::spread::Spread;
use super::submit::{SubmitOptions, submit};
use super::work::{WorkArgs, canonical_fields, parse_fields, remove_empty_fields};
use crate::Context;
use crate::exit::{CliError, Exit};
use crate::output::print;
use adapter_contract::dictionary;
use clap::Args;
use cpi::task::job::{DATASET_SCHEME, DatasetRef, Sweep};
use cpi::task::{ChipRequest, ParsedTask, RANKS_MAX, TaskDocument};
use node_api::prices::PricedPool;
use node_api::tasks::table::NAME_SEPARATOR;
use serde_json::{Value, json};
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

/// Two such parts and the random end fit into the 64 characters of a name.
const NAME_PART_CHARS_MAX: usize = 29;

/// Arguments of `causeway run`. Values are written as in a task document.
#[derive(Debug, Args)]
#[command(after_help = "The current folder is sent as the run's directory. The exit code is 7 if the task fails.\n\
    Ctrl-C leaves the task running: `causeway attach` comes back to it, and `causeway cancel` stops it.\n\n\
    Examples:\n  causeway run --gpus A100:1 --memory 32G -- python train.py\n  \
    causeway run --gpus H800:64 --time 14d --checkpoint ckpt -- torchrun train.py\n  \
    causeway run --env SEED=7 --fetch results/ -- ./simulate --out results\n  \
    causeway run --sweep lr=0.1,0.01 --sweep seed=1..5 --fetch metrics.json -- python train.py --lr {lr} --seed {seed}\n  \
    causeway run --each 'data:raw/*/*.jsonl' --save out/=tokens --reuse -- python tok.py {file}\n  \
    causeway run --name trial train.yaml")]
pub struct CommandArgs {
    /// The task's name. Default: the script's or the program's with a random end, as in train.py~k3f9.
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    work: WorkArgs,
    /// Run the command on this many servers at once. --gpus, --cpu, --memory and --storage are then for each.
    #[arg(long, alias = "nodes", value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(RANKS_MAX)))]
    ranks: Option<u32>,
    /// Restart a run that neither logs nor saves a checkpoint for this long.
    #[arg(long, value_name = "TIME")]
    stall_timeout: Option<String>,
    /// The regions that store its checkpoints and large results: 2, or 1 for no automatic copy.
    #[arg(long, value_name = "N")]
    copies: Option<u8>,
    /// Run again up to this many times if the program fails; 0 for never. Interruptions do not count.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=19))]
    retry: Option<u32>,
    /// Bring back this file, folder or pattern of the run's directory.
    #[arg(long, value_name = "PATH")]
    fetch: Vec<String>,
    /// Make this file or folder the next version of the dataset NAME. The outputs of an array merge into one version.
    #[arg(long, value_name = "PATH=NAME", value_parser = parse_saved)]
    save: Vec<SavedOutput>,
    /// Download into this folder; with --detach, `causeway attach` will. Default: the current one.
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Save this folder periodically, and restore it if the task runs again. Repeatable; `.` is everything but the inputs.
    #[arg(long, value_name = "DIR")]
    checkpoint: Vec<String>,
    /// Give each rank back only its own shards of the checkpoint.
    #[arg(long, requires = "checkpoint")]
    own_shards: bool,
    /// Give all ranks this folder in common. Only pools with a shared file system run the task.
    #[arg(long, value_name = "DIR")]
    shared_folder: Option<String>,
    #[command(flatten)]
    resume: super::retry::ResumeArgs,
    /// Run this task again with its code, inputs and settings, which options override. With data:NAME@VERSION, run the
    /// task that wrote it, and download the outputs that went to datasets or buckets.
    #[arg(long, value_name = "ADDRESS", conflicts_with = "resume")]
    from: Option<Address>,
    /// With --from, read the latest versions of its datasets.
    #[arg(long, requires = "from")]
    latest: bool,
    /// now, best (when it costs or emits least), or a time with its offset. Default: now.
    #[arg(long, value_name = "WHEN")]
    start: Option<String>,
    /// Run once for each index, as in 0-99 or 0-99%10.
    #[arg(long, value_name = "INDICES")]
    array: Option<String>,
    /// Run once for each value, as in lr=0.1,0.01 or seed=1..5, which replaces {lr} in the command. Repeat it for all combinations.
    #[arg(long, value_name = "NAME=VALUES")]
    sweep: Vec<String>,
    /// Run once for each file of a dataset that matches, as in 'data:raw/*/*.jsonl'. Its path replaces {file} in the command.
    #[arg(long, value_name = "PATTERN", conflicts_with_all = ["array", "sweep"])]
    each: Option<String>,
    /// With --each and --save, skip the files whose results the dataset's latest version has from the same recipe.
    #[arg(long)]
    reuse: bool,
    /// Start after this task has succeeded.
    #[arg(long, value_name = "TASK")]
    after: Vec<String>,
    /// Start after this task has ended in any way.
    #[arg(long, value_name = "TASK")]
    after_any: Vec<String>,
    /// Start no more elements once this many have failed.
    #[arg(long, value_name = "N")]
    max_failures: Option<u32>,
    /// Send a message to this mail address, or to the webhook in this secret, when the task ends or is interrupted.
    #[arg(long, value_name = "TO", value_delimiter = ',')]
    notify: Vec<String>,
    /// Send it at these comma-separated events instead: start, interrupt, end, fail.
    #[arg(long, value_name = "EVENTS", value_delimiter = ',', requires = "notify")]
    notify_when: Vec<String>,
    /// Return once the task is accepted, instead of following it.
    #[arg(short, long)]
    detach: bool,
    /// Also show the resources, every event, the installers' output and advice.
    #[arg(short, long)]
    verbose: bool,
    /// Repeating the command with the same key and the same files returns the same task.
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
    /// Show where it would run; nothing is submitted.
    #[arg(long)]
    dry_run: bool,
    /// Print the equivalent task document; nothing is submitted.
    #[arg(long, conflicts_with = "dry_run")]
    print: bool,
    /// The program and its arguments. No shell reads them, unless they are quoted as one word. Or a task document, whose
    /// name ends with .yaml, .yml or .json, and whose fields the options override.
    #[arg(trailing_var_arg = true, required_unless_present_any = ["image", "resume", "from"], value_name = "COMMAND")]
    command: Vec<String>,
}

/// An output that goes to a dataset.
#[derive(Debug, Clone)]
struct SavedOutput {
    path: String,
    dataset: DatasetRef,
}

fn parse_saved(text: &str) -> Result<SavedOutput, String> {
    let parts = text.rsplit_once('=').filter(|(path, _)| !path.is_empty());
    let (path, name) = parts.ok_or("write the output and the dataset's name, as in out/=tokens")?;
    Ok(SavedOutput { path: path.to_owned(), dataset: name.parse()? })
}

/// Runs the command.
pub async fn run(arguments: CommandArgs, context: &Context) -> Result<Exit, CliError> {
    let is_verbose = arguments.verbose || arguments.dry_run || arguments.print;
    context.output.concisely(is_verbose, Box::pin(submit_command(arguments, context))).await
}

async fn submit_command(mut arguments: CommandArgs, context: &Context) -> Result<Exit, CliError> {
    let file = arguments.document_file()?;
    let mut document = arguments.document()?;
    arguments.spread_chips(&mut document, context).await?;

    let earlier = arguments.earlier_task(context).await?;
    if let Some((id, reuse)) = &earlier {
        if file.is_some() {
            return Err(CliError::Usage {
                message: "--from and --resume take their settings from a task, and not from a document".to_owned(),
                hint: Some("to resume with a document: causeway task run FILE --resume TASK".to_owned()),
            });
        }
        document = arguments.inherit(id, *reuse, document, context).await?;
    }

    let has_own_settings = earlier.is_some() || file.is_some();
    if arguments.output.is_some() && arguments.fetch.is_empty() && !has_own_settings {
        return Err(CliError::usage("--output needs something to download: name it with --fetch"));
    }

    let mut parsed = match &file {
        Some(file) => arguments.amend(file, &mut document)?,
        None => parse_fields(&document)?,
    };
    if let Some(number) = arguments.work.max_runtime.as_ref().filter(|time| time.bytes().all(|b| b.is_ascii_digit())) {
        parsed.warnings.push(format!("the time limit is {number} seconds; for minutes, as in Slurm, write {number}m"));
    }
    let task = check_task(file.as_deref().unwrap_or("causeway run"), parsed, context).await?;
    if arguments.print {
        print(&context.output.document(&document)?)?;
        return Ok(Exit::Ok);
    }
    if let Some((id, _)) = earlier.as_ref().filter(|_| arguments.from.is_some()) {
        check_available(&task, context).await?;

        if task.job.environment.is_some() && has_lost_environment(&context.client()?, id).await? {
            let warning = "the packages that it ran with were deleted; those that are not pinned may now be newer";
            context.output.warn_always(warning);
        }
    }

    super::environment::suggest(&task, &context.output);
    let wait = !arguments.detach;
    let inherits_outputs = has_own_settings && task.outputs.len() > task.job.dataset_outputs.len();
    let output =
        (!arguments.fetch.is_empty() || inherits_outputs).then(|| arguments.output.unwrap_or_else(|| ".".into()));
    let dry_run = arguments.dry_run;
    let options = SubmitOptions {
        wait,
        logs: wait,
        output,
        dry_run,
        links: arguments.work.links,
        saved: if file.is_some() { SavedState::default() } else { SavedState::LeaveOut },
        no_summary: true,
        has_default_time_limit: arguments.work.max_runtime.is_none() && !has_own_settings,
        has_default_name: arguments.name.is_none() && file.is_none(),
        repeats: earlier.filter(|(_, reuse)| *reuse != Reuse::Resume).map(|(id, _)| id),
        idempotency_key: arguments.idempotency_key,
        resume: arguments.resume,
        ..SubmitOptions::default()
    };
    submit(context, task, file.as_deref().unwrap_or_default(), options).await
}

/// Names all inputs of a repeated task that are gone.
async fn check_available(task: &TaskDocument, context: &Context) -> Result<(), CliError> {
    let unavailable = unavailable_inputs(&context.client()?, task).await?;
    if unavailable.is_empty() {
        return Ok(());
    }

    Err(CliError::NotFound(format!(
        "these inputs have expired or were deleted, or you lack the permission `outputs`: {}; replace them with --input \
         or --workdir",
        unavailable.join(", ")
    )))
}

impl CommandArgs {
    /// The id of the task whose settings the new one takes, if any.
    async fn earlier_task(&mut self, context: &Context) -> Result<Option<(String, Reuse)>, CliError> {
        let address = match &self.from {
            None => return Ok(self.resume.resolve(context).await?.map(|id| (id, Reuse::Resume))),
            Some(Address::Service(_)) => {
                return Err(CliError::usage("--from takes a task or a dataset, not a service"));
            }
            Some(address) => address,
        };

        let reuse = Reuse::Repeat { reads_latest: self.latest, publishes: matches!(address, Address::Task { .. }) };
        Ok(Some((address.task_id(context).await?, reuse)))
    }

    fn names_document(&self) -> bool {
        let is_document = |word: &String| [".yaml", ".yml", ".json"].iter().any(|suffix| word.ends_with(suffix));
        self.script().is_none() && self.command.first().is_some_and(is_document)
    }

    /// The task document that takes the command's place, if there is one.
    fn document_file(&self) -> Result<Option<String>, CliError> {
        match &self.command[..] {
            _ if !self.names_document() => Ok(None),
            [file] => Ok(Some(file.clone())),
            words => Err(CliError::Usage {
                message: format!("{} is a task document, so nothing can follow it", words[0]),
                hint: Some(format!("put the options first: causeway run {} {}", words[1..].join(" "), words[0])),
            }),
        }
    }

    /// Reads the document `file`, and applies `fields`, the document of the flags. These become the fields of the result.
    fn amend(&self, file: &str, fields: &mut Value) -> Result<ParsedTask, CliError> {
        let mut parsed = parse(file)?;
        let mut document = canonical_fields(&parsed);

        if let Value::Object(own) = fields {
            own.retain(|field, _| field != "command" && (field != "name" || self.name.is_some()));
        }

        // The flags' outputs add to the document's, and replace those of the same path.
        if let Some(Value::Array(added)) = fields.get_mut("outputs") {
            let path_of = |output: &Value| {
                output.as_str().or(output["path"].as_str()).map(|path| path.trim_end_matches('/').to_owned())
            };
            let mut kept = document["outputs"].as_array().cloned().unwrap_or_default();
            kept.retain(|output| added.iter().all(|other| path_of(other) != path_of(output)));
            added.splice(..0, kept);
        }

        // An array that only stands for the document's sweep would select among the new combinations.
        let swept = Sweep::of(&parsed.document.job.sweep).map(|sweep| sweep.array());
        if let Some(fields) = document.as_object_mut().filter(|_| swept.is_some() && swept == parsed.document.job.array)
        {
            fields.remove("array");
        }

        self.work.apply_fields(&mut document, fields.take(), file)?;
        parsed.document = parse_fields(&document)?.document;
        *fields = document;
        Ok(parsed)
    }

    /// The task document that the arguments stand for.
    fn document(&self) -> Result<Value, CliError> {
        let saved = |it: &SavedOutput| json!({ "path": it.path, "to": format!("{DATASET_SCHEME}{}", it.dataset) });
        let outputs: Vec<Value> =
            self.fetch.iter().map(|path| json!(path)).chain(self.save.iter().map(saved)).collect();

        let mut document = json!({
            "name": self.name.clone().unwrap_or_else(|| self.default_name()),
            "command": self.script().is_none().then_some(&self.command),
            "run": self.script(),
            "workdir": self.workdir()?,
            "ranks": self.ranks,
            "retry": self.retry.map(retry_policy),
            "stall_timeout": self.stall_timeout,
            "copies": self.copies,
            "outputs": outputs,
            "checkpoint": match (self.checkpoint.as_slice(), self.own_shards) {
                ([], _) => json!(null),
                ([path], false) => json!(path),
                ([path], true) => json!({ "path": path, "own_shards": true }),
                (paths, false) => json!({ "paths": paths }),
                (paths, true) => json!({ "paths": paths, "own_shards": true }),
            },
            "shared_folder": self.shared_folder,
            "start": self.start,
            "array": self.array,
            "sweep": self.sweep,
            "each": self.each,
            "reuse": self.reuse.then_some(true),
            "after": self.after,
            "after_any": self.after_any,
            "max_failures": self.max_failures,
            "notify": { "to": self.notify, "when": self.notify_when },
        });
        remove_empty_fields(&mut document);

        if let (Value::Object(fields), Value::Object(shared)) = (&mut document, self.work.fields()?) {
            fields.extend(shared);
        }
        if cfg!(windows) {
            super::slashes::convert(&mut document, &|path| Path::new(path).exists());
        }
        Ok(document)
    }

    /// The command as a shell script, if it is one word that is not a program's name, as in `'make && make test'`.
    fn script(&self) -> Option<&str> {
        let [word] = &self.command[..] else { return None };
        let is_script = word.contains(|c: char| c.is_whitespace() || ";&|<>$`".contains(c));
        let is_file = Path::new(self.work.workdir.as_deref().unwrap_or(".")).join(word).is_file();
        (is_script && !is_file).then_some(word)
    }

    /// Applies `own`, the document of the flags, to the settings of the task `id`.
    async fn inherit(&self, id: &str, reuse: Reuse, mut own: Value, context: &Context) -> Result<Value, CliError> {
        let command = !self.command.is_empty();
        let overrides = Overrides { command, gpus: self.work.gpus.is_some(), sweep: !self.sweep.is_empty() };
        let inherited = Inherited::load(context, id, reuse, overrides).await?;
        if !command && self.name.is_none() {
            own["name"] = json!(inherited.name);
        }

        let mut document = inherited.fields.clone();
        self.work.apply_fields(&mut document, own, "")?;

        let settings = inherited.summary(&document);
        if !settings.is_empty() {
            let (first, next) = if context.output.is_concise() { (" ", "; ") } else { ("\n  ", "\n  ") };
            context.output.say(format!("inherited from {}:{first}{}", inherited.name, settings.join(next)));
        }
        Ok(document)
    }

    /// Without `--ranks`, turns a request for more chips than a server has into one for several servers.
    async fn spread_chips(&self, document: &mut Value, context: &Context) -> Result<(), CliError> {
        // Parsing the document reports an invalid request.
        let request = self.work.gpus.as_deref().and_then(|text| ChipRequest::parse(text).ok());
        let Some(request) = request.filter(|request| self.ranks.is_none() && Spread::may_apply(request)) else {
            return Ok(());
        };

        let (pools, dictionary) = match crate::gpus::catalogue(context).await {
            Ok(catalogue) => catalogue,
            // `--print` needs no node, and a submitter may lack the permission to list pools.
            Err(error) if self.print || matches!(&error, CliError::Problem(problem) if problem.status == 403) => {
                (Vec::new(), dictionary::active())
            }
            Err(error) => return Err(error),
        };
        let is_allowed = |it: &&PricedPool| self.work.regions.is_empty() || self.work.regions.contains(&it.pool.region);
        let allowed = pools.iter().filter(is_allowed).map(|it| &it.pool);

        if let Some(spread) = Spread::of(&request, allowed, &dictionary) {
            let Spread { servers, chips_each } = spread;
            context.output.say(format!("the command runs on each of {servers} servers with {chips_each} chips"));
            document["ranks"] = json!(servers);
            document["resources"]["gpus"] = json!(spread.per_server(request));
        }
        Ok(())
    }

    /// The last part of the script's, the program's or the image's path. The submission adds a random end.
    fn default_name(&self) -> String {
        let last_part = |path: &String| -> String {
            let last = path.rsplit(['/', '\\']).next().unwrap_or_default();
            last.chars().filter(|c| !c.is_control()).take(NAME_PART_CHARS_MAX).collect()
        };
        let of_script = self.script().map(|script| script.split_whitespace().map(str::to_owned).collect());
        let command: Vec<String> = of_script.unwrap_or_else(|| self.command.clone());

        let program = command.first().or(self.work.image.as_ref()).map(last_part).filter(|name| !name.is_empty());
        let program = program.unwrap_or_else(|| "run".to_owned());

        match script_in(&command).map(last_part) {
            Some(script) if !self.detach && std::io::stdout().is_terminal() => script,
            // Shell scripts may refer to a task by its program's name.
            Some(script) if !self.print => format!("{program}{NAME_SEPARATOR}{script}"),
            _ => program,
        }
    }

    /// The folder to send. A home folder holds keys, so it is sent only if it is named.
    fn workdir(&self) -> Result<Option<&str>, CliError> {
        if self.work.no_workdir || self.work.workdir.is_some() || self.from.is_some() || self.names_document() {
            return Ok(self.work.workdir.as_deref());
        }
        let current = std::env::current_dir()?;
        let real = current.canonicalize()?;
        let home = std::env::home_dir().and_then(|home| home.canonicalize().ok());
        if real.parent().is_none() || home.is_some_and(|home| home.starts_with(&real)) {
            return Err(CliError::Usage {
                message: format!("this would send all of {}, with your home folder", current.display()),
                hint: Some("change to the project's folder, or pass --workdir DIR or --no-workdir".to_owned()),
            });
        }
        Ok(Some("."))
    }
}

fn retry_policy(retries: u32) -> Value {
    json!({ "max_attempts": retries + 1, "on_exit": (retries > 0).then_some("any") })
}

/// The script or module that an interpreter or launcher is asked to run.
fn script_in(command: &[String]) -> Option<&String> {
    const LAUNCHERS: [&str; 11] =
        ["python", "torchrun", "accelerate", "deepspeed", "uv", "sh", "bash", "Rscript", "julia", "node", "perl"];
    const SCRIPTS: [&str; 6] = [".py", ".sh", ".R", ".jl", ".js", ".pl"];
    let (program, arguments) = command.split_first()?;
    let program = program.rsplit('/').next()?.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
    let words = || arguments.iter().take_while(|word| *word != "-c" && !word.contains(char::is_whitespace));
    let script = words().find(|word| !word.starts_with('-') && SCRIPTS.iter().any(|suffix| word.ends_with(suffix)));
    script.or_else(|| words().skip_while(|word| *word != "-m").nth(1)).filter(|_| LAUNCHERS.contains(&program))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::FromArgMatches as _;

    fn document(flags: &str) -> Option<Value> {
        let line = format!("run --no-workdir {flags} -- true");
        let matches =
            CommandArgs::augment_args(clap::Command::new("run")).try_get_matches_from(line.split(' ')).ok()?;
        let document = CommandArgs::from_arg_matches(&matches).unwrap().document().unwrap();
        assert!(parse_fields(&document).is_ok(), "{document}");
        Some(document)
    }

    #[test]
    fn ranks_retries_and_a_budget_become_fields() {
        let all = document("--ranks 8 --retry 4 --budget 199.5cny").unwrap();
        assert_eq!(all["ranks"], 8);
        assert_eq!(all["retry"], json!({ "max_attempts": 5, "on_exit": "any" }));
        assert_eq!(all["budget"], json!({ "amount_minor": 19_950, "currency": "CNY" }));

        assert_eq!(document("--retry 0").unwrap()["retry"], json!({ "max_attempts": 1 }));
        assert_eq!(document("--budget EUR2").unwrap().get("retry"), None);
    }

    #[test]
    fn a_saved_output_goes_to_its_dataset() {
        let fields = document("--fetch log --save out/a=b/=tokens --each data:raw/* --reuse").unwrap();
        assert_eq!(fields["outputs"], json!(["log", { "path": "out/a=b/", "to": "data:tokens" }]));
        assert_eq!((&fields["each"], &fields["reuse"]), (&json!("data:raw/*"), &json!(true)));

        for flags in ["--save out/", "--save =tokens", "--save out/=Tokens", "--each data:raw/* --array 0-1"] {
            assert_eq!(document(flags), None, "{flags}");
        }
    }

    #[test]
    fn one_quoted_word_runs_in_a_shell() {
        let fields = |words: &[&str]| {
            let line = ["run", "--no-workdir"].iter().chain(words);
            let matches = CommandArgs::augment_args(clap::Command::new("run")).get_matches_from(line);
            CommandArgs::from_arg_matches(&matches).unwrap().document().unwrap()
        };

        assert_eq!(fields(&["echo a && echo b"])["run"], "echo a && echo b");
        assert_eq!(fields(&["echo", "a && b"])["command"], json!(["echo", "a && b"]));
        assert_eq!(fields(&["./train"])["command"], json!(["./train"]));
    }

    #[test]
    fn doubtful_values_are_refused() {
        for flags in
            ["--ranks 0", "--retry 20", "--budget 200", "--budget 5kCNY", "--budget CNY5k", "--budget 1.001CNY"]
        {
            assert_eq!(document(flags), None, "{flags}");
        }
    }

    #[test]
    fn only_an_interpreter_or_launcher_has_a_script() {
        for (line, script) in [
            ("/usr/bin/python3.12 -u src/train.py conf.py", Some("src/train.py")),
            ("torchrun --nproc-per-node 8 train.py", Some("train.py")),
            ("python -m lab.train", Some("lab.train")),
            ("sh -c a.sh", None),
            ("cat a.py", None),
        ] {
            let command: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(script_in(&command).map(String::as_str), script, "{line}");
        }
    }
}
