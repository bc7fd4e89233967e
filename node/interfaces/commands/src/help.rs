//! The top-level help, which groups the commands by who uses them. clap has only one heading for subcommands.

use clap::Command;
use std::fmt::Write as _;

/// A submitter's everyday commands. Their purposes are shortened to fit 80 columns.
const EVERYDAY: [(&str, &str); 16] = [
    ("run", "Runs a command with the current folder, and follows it"),
    ("attach", "Comes back to a task, and fetches its outputs"),
    ("ps", "Lists tasks with their time, cost and metrics"),
    ("logs", "Prints the output of a task or a service"),
    ("status", "Shows a task's status"),
    ("get", "Downloads outputs, a dataset, or the code that made them"),
    ("show", "Shows how a task, a dataset or a service was made"),
    ("cancel", "Stops a task, service, workspace or machine"),
    ("cost", "Shows what the money was spent on"),
    ("gpus", "Lists the accelerators on offer, with their prices"),
    ("data", "Datasets that tasks read"),
    ("workspace", "Interactive tasks with a lasting home"),
    ("service", "Models and other HTTP services with replicas"),
    ("task", "Task documents, plans, events, checkpoints and outputs"),
    ("login", "Logs in with a password, single sign-on or an API token"),
    ("portal", "Opens the web portal"),
];

/// Commands that are in no group are listed under "Other".
const GROUPS: [(&str, &[&str]); 11] = [
    ("Enter a job", &["exec", "ssh", "ssh-config", "port-forward"]),
    ("Keep and rent", &["result", "secret", "volume", "machine", "booking"]),
    ("Your account", &["whoami", "logout", "context", "auth", "token"]),
    ("Manage people", &["project", "user", "group", "role", "quota", "budget", "approval", "audit"]),
    ("Offer capacity", &["pool", "worker", "host", "chip", "adapter", "resource", "order", "vault"]),
    ("Bill", &["tariff", "receipt", "credit-note", "statement", "voucher"]),
    ("Pay", &["invoice", "payment", "balance", "netting", "ledger"]),
    ("Set up a region", &["setup", "init", "node", "config", "mail", "webhook", "scheduling", "lab"]),
    ("Operate it", &["doctor", "alert", "report", "region", "clock", "debug"]),
    ("Protect it", &["standby", "backup", "restore", "storage"]),
    ("Federation", &["member", "proposal", "registry", "id", "dict", "credit", "partner", "guest"]),
];

/// A line for each global option. The help of every command has their whole descriptions.
const OPTIONS: [(&str, &str); 14] = [
    ("    --context <NAME>", "Use this saved login"),
    ("    --addr <ADDR>", "Address of the node: a URL, or HOST:PORT"),
    ("    --region <NAME>", "Select the local node of this region"),
    ("    --data-dir <DIR>", "Select the local node with this data folder"),
    ("    --api-key-file <FILE>", "File with the API key"),
    ("    --project <NAME>", "The project to work in"),
    ("    --ca-file <FILE>", "PEM file with the certificates to trust"),
    ("-o, --format <FORMAT>", "table, wide, json, yaml or name"),
    ("    --columns <NAMES>", "Show only these comma-separated columns"),
    ("-q, --quiet", "Suppress progress and status messages"),
    ("    --no-color", "Disable colours"),
    ("    --timeout <TIME>", "Timeout for a response or a wait, as in 5m"),
    ("-h, --help", "Print help"),
    ("-V, --version", "Print version"),
];

/// Every command that has a place in the grouped help.
pub fn names() -> impl Iterator<Item = &'static str> {
    let everyday = EVERYDAY.into_iter().map(|(name, _)| name);
    everyday.chain(GROUPS.into_iter().flat_map(|(_, names)| names.iter().copied()))
}

/// Gives `root` the grouped help, which lists only the commands that it has.
pub fn grouped(root: Command) -> Command {
    let (header, literal) = (*root.get_styles().get_header(), *root.get_styles().get_literal());
    let mut text = format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{header}Run jobs:{header:#}\n");
    for (name, purpose) in EVERYDAY {
        let _ = writeln!(text, "  {literal}{name:<11}{literal:#}{purpose}");
    }

    let is_grouped = |name: &&str| names().any(|known| known == *name);
    let others: Vec<&str> = root.get_subcommands().map(Command::get_name).filter(|name| !is_grouped(name)).collect();
    let _ = writeln!(text, "\n{header}More commands{header:#} (`causeway help COMMAND` describes one):");
    for (role, names) in GROUPS.into_iter().chain([("Other", others.as_slice())]) {
        let present: Vec<&str> = names.iter().copied().filter(|name| root.find_subcommand(name).is_some()).collect();
        if !present.is_empty() {
            let _ = writeln!(text, "  {role:<17}{literal}{}{literal:#}", present.join(", "));
        }
    }

    let _ = write!(text, "\n{header}Global options:{header:#}");
    for (option, purpose) in OPTIONS {
        let _ = write!(text, "\n  {literal}{option:<27}{literal:#}{purpose}");
    }
    text.push_str("{after-help}");

    // Described values would switch clap to its long layout. `--format` names its values itself.
    root.help_template(text)
        .mut_args(|arg| if arg.get_long() == Some("format") { arg.hide_possible_values(true) } else { arg })
}
