//! The top-level help, which groups the commands by who uses them. clap has only one heading for subcommands.

use clap::Command;
use std::fmt::Write as _;
use std::io::IsTerminal as _;

/// A submitter's commands, which are listed with their purposes.
const DESCRIBED: [&str; 17] = [
    "run", "attach", "gpus", "ps", "cost", "logs", "status", "cancel", "task", "service", "result", "data", "secret",
    "volume", "machine", "login", "portal",
];

/// Commands that are in no group are listed under "Other".
const GROUPS: [(&str, &[&str]); 8] = [
    ("Enter a job", &["exec", "ssh", "ssh-config", "port-forward", "workspace"]),
    ("Your account", &["whoami", "logout", "context", "auth", "token"]),
    ("Manage people", &["project", "user", "group", "role", "quota", "budget", "approval", "audit"]),
    (
        "Offer capacity",
        &["pool", "worker", "host", "chip", "adapter", "resource", "partner", "guest", "order", "vault"],
    ),
    (
        "Bill and pay",
        &[
            "booking",
            "tariff",
            "receipt",
            "credit-note",
            "statement",
            "invoice",
            "payment",
            "balance",
            "voucher",
            "netting",
            "ledger",
        ],
    ),
    ("Set up a region", &["setup", "init", "node", "config", "mail", "webhook", "scheduling", "lab"]),
    ("Operate it", &["doctor", "alert", "report", "region", "clock", "standby", "backup", "restore", "debug"]),
    ("Federation", &["member", "proposal", "registry", "id", "dict", "credit"]),
];

/// Groups the help at a terminal. A pipe gets one command a line under `Commands:`, which programs read.
pub(crate) fn for_stdout(root: Command) -> Command {
    if std::io::stdout().is_terminal() { grouped(root) } else { root }
}

/// Every command that has a place in the grouped help.
pub fn names() -> impl Iterator<Item = &'static str> {
    DESCRIBED.into_iter().chain(GROUPS.into_iter().flat_map(|(_, names)| names.iter().copied()))
}

/// Gives `root` the grouped help, which lists only the commands that it has.
pub fn grouped(root: Command) -> Command {
    let (header, literal) = (*root.get_styles().get_header(), *root.get_styles().get_literal());
    let mut text = format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{header}Run jobs:{header:#}\n");
    for name in DESCRIBED {
        let about =
            root.find_subcommand(name).and_then(Command::get_about).map(ToString::to_string).unwrap_or_default();
        let _ = writeln!(text, "  {literal}{name:<8}{literal:#}{about}");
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
    let _ = write!(text, "\n{header}Global options:{header:#}\n{{options}}{{after-help}}");
    // Described values would switch clap to its long layout. `--format` names its values itself.
    root.help_template(text)
        .mut_args(|arg| if arg.get_long() == Some("format") { arg.hide_possible_values(true) } else { arg })
}
