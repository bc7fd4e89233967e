//! The operator's key for scheduled backups: `causeway backup --new-key`, handing the secret key over, and asking for it.

use super::backup::{BackupArgs, RestoreArgs, is_standard_stream, open_input, parent_of};
use anyhow::Context as _;
use node_backup::{Identities, OperatorKey, is_encrypted};
use node_cli::exit::{CliError, Exit};
use node_cli::{Context, installed, secret};
use node_config::Config;
use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// Far more than an identity file has.
const IDENTITY_BYTES_MAX: u64 = 1 << 20;
/// Moves up one line, and erases it.
const ERASE_LINE_ABOVE: &str = "\x1b[A\r\x1b[2K";

/// Runs `causeway backup --new-key`. The configuration changes only once the operator has the secret key.
pub(super) fn make(arguments: &BackupArgs, context: &Context) -> Result<Exit, CliError> {
    let key = OperatorKey::generate();
    let deliver = |forbidden: &[&Path]| {
        if io::stdin().is_terminal() && io::stdout().is_terminal() { hand_over(&key) } else { print(&key, forbidden) }
    };

    let Some(file) = &arguments.config else {
        deliver(&[])?;
        context.output.say(format!(
            "keep the secret key away from the node's machine. Add this line below [backup] in the node's configuration, \
             and restart the node:\nrecipient = \"{}\"",
            key.recipient()
        ));
        return Ok(Exit::Ok);
    };

    let config = node_config::load(Some(file), &[])?.config;
    context.check_local()?;
    context.check_selected(&config.data.dir, config.region.name.as_str())?;
    if !config.backup.recipient.is_empty() {
        node_cli::confirm("Replace `backup.recipient`, whose key will then open none of the backups", arguments.yes)?;
    }

    let file = file.canonicalize()?;
    let draft = draft_with_recipient(&file, &key.recipient())
        .with_context(|| format!("cannot edit {}; omit --config, and add the line yourself", file.display()))?;
    deliver(&[&file, &config.data.dir, &config.backup.dir])?;
    install(draft, &file)?;

    context.output.say(format!(
        "wrote `backup.recipient` to {}. Copy that line to a standby's configuration, and restart the node. It then \
         encrypts the backups in `backup.dir` to this key, also the earlier ones",
        file.display()
    ));
    Ok(Exit::Ok)
}

/// Sets the recipient in the configuration that a restore has written, if the operator has shown another key. The backup
/// may be from before that was set, and the schedule would then go back to a lost key or to none.
pub(super) fn keep_recipient(identities: &Identities, file: &Path, config: &Config, context: &Context) {
    let of_node = Identities::of_node(&config.data.dir).unwrap_or_default().recipients();
    let mut shown = identities.recipients();
    shown.retain(|recipient| !of_node.contains(recipient));

    let is_current = shown.iter().any(|recipient| recipient == config.backup.recipient.trim());
    let Some(recipient) = shown.first().filter(|_| config.backup.is_scheduled() && !is_current) else { return };

    context.output.say(match draft_with_recipient(file, recipient).and_then(|draft| install(draft, file)) {
        Ok(()) => {
            "`backup.recipient` is now the key that you have used, because the backup is older than that".to_owned()
        }
        Err(error) => format!("warning: `backup.recipient` is not the key that you have used; set it ({error:#})"),
    });
}

fn install(draft: NamedTempFile, file: &Path) -> anyhow::Result<()> {
    let cannot_write = || format!("cannot write {}", file.display());
    draft.persist(file).with_context(cannot_write)?;
    File::open(parent_of(file)).and_then(|folder| folder.sync_all()).with_context(cannot_write)
}

/// A copy of the configuration file that differs only in `backup.recipient`.
fn draft_with_recipient(file: &Path, recipient: &str) -> anyhow::Result<NamedTempFile> {
    let text = node_config::decode_text(&std::fs::read(file)?)?;
    let metadata = file.metadata()?;

    let mut draft = tempfile::Builder::new().suffix(".toml").tempfile_in(parent_of(file))?;
    draft.write_all(with_recipient(&text, recipient).as_bytes())?;
    std::os::unix::fs::fchown(draft.as_file(), Some(metadata.uid()), Some(metadata.gid()))?;
    draft.as_file().set_permissions(metadata.permissions())?;
    draft.as_file().sync_all()?;

    let mut expected = node_config::load(Some(file), &[])?.config;
    recipient.clone_into(&mut expected.backup.recipient);
    let edited = node_config::load(Some(draft.path()), &[]);
    let is_right = edited.is_ok_and(|edited| edited.config.to_toml() == expected.to_toml());
    anyhow::ensure!(is_right, "`backup` is written in an unusual way, or a variable overrides it");
    Ok(draft)
}

/// Keeps the comments and the layout of `text`.
fn with_recipient(text: &str, recipient: &str) -> String {
    let end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let setting = format!("recipient = \"{recipient}\"");
    let compact = |line: &str| String::from_iter(line.split('#').next().unwrap_or_default().split_whitespace());

    let mut lines = Vec::from_iter(text.lines().map(str::to_owned));
    let find = |lines: &[String], start: &str| lines.iter().position(|line| compact(line).starts_with(start));

    if let Some(header) = find(&lines, "[backup]") {
        let section = &lines[header + 1..];
        let section = &section[..find(section, "[").unwrap_or(section.len())];
        match find(section, "recipient=") {
            Some(old) => lines[header + 1 + old] = setting,
            None => lines.insert(header + 1, setting),
        }
    } else if let Some(old) = find(&lines, "backup.recipient=") {
        lines[old] = format!("backup.{setting}");
    } else if let Some(dotted) = find(&lines, "backup.") {
        lines.insert(dotted, format!("backup.{setting}"));
    } else {
        lines.extend([String::new(), "[backup]".to_owned(), setting]);
    }
    lines.join(end) + end
}

/// Shows the secret key on the terminal, hides it, and returns once the operator has entered it from her own copy.
pub(super) fn hand_over(key: &OperatorKey) -> Result<(), CliError> {
    // The output streams may be copied to a log on this machine.
    let mut terminal = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let secret = key.secret();

    loop {
        write!(
            terminal,
            "\nThis is the secret key of the region's backups. No backup can be restored without it, and this machine does\n\
             not keep it. Save it elsewhere now, such as in a password manager, and then press Enter.\n\n{secret}"
        )?;
        if io::stdin().read_line(&mut String::new())? == 0 {
            return Err(CliError::usage("the key was not confirmed, so it is not used"));
        }
        write!(terminal, "{ERASE_LINE_ABOVE}")?;

        match secret::read("Paste the key from where you saved it") {
            Ok(entered) if entered.to_uppercase().contains(&secret) => return Ok(()),
            Ok(_) | Err(CliError::Usage { .. }) => writeln!(terminal, "That is not the key.")?,
            Err(error) => return Err(error),
        }
    }
}

/// Prints an identity file, unless it would be discarded, or stored on a disk of one of the `forbidden` paths.
pub(super) fn print(key: &OperatorKey, forbidden: &[&Path]) -> Result<(), CliError> {
    let mut out = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let target = out.metadata()?;

    let is_same_disk = |path: &&Path| {
        path.ancestors().find_map(|path| path.metadata().ok()).is_some_and(|found| found.dev() == target.dev())
    };
    let is_discarded = target.file_type().is_char_device() && !out.is_terminal();
    if is_discarded || (target.is_file() && forbidden.iter().any(is_same_disk)) {
        let message =
            "standard output would discard the secret key, or store it with the node or its backups".to_owned();
        let hint = "use a terminal, or redirect on your own computer: ssh NODE causeway ... > backup-key.txt";
        return Err(CliError::Usage { message, hint: Some(hint.to_owned()) });
    }

    let text = format!(
        "# Restores a Causeway region's backups: causeway restore FILE --identity THIS_FILE\n# public key: {}\n{}\n",
        key.recipient(),
        key.secret()
    );
    out.write_all(text.as_bytes()).context("cannot print the secret key, so it is not used")?;
    Ok(())
}

/// The keys with which `restore` opens `file`.
pub(super) fn identities(arguments: &RestoreArgs, file: &Path, context: &Context) -> Result<Identities, CliError> {
    if let Some(identity) = &arguments.identity {
        if is_standard_stream(identity) && is_standard_stream(file) {
            return Err(CliError::usage("the backup and --identity cannot both be standard input"));
        }
        return read_identity(identity);
    }
    if is_standard_stream(file) || !is_encrypted(file) {
        return Ok(Identities::default());
    }

    let data_dir = (arguments.check || arguments.drill).then(|| local_data_dir(arguments, context)).flatten();
    if let Some(own) = data_dir.and_then(|dir| Identities::of_node(&dir).ok()).filter(|own| own.decrypts(file)) {
        context
            .output
            .say("using the node's own key, which would be lost with this machine; to test yours, add --identity FILE");
        return Ok(own);
    }

    if !io::stdin().is_terminal() {
        return Ok(Identities::default());
    }
    let entered = secret::read("Secret key of the backup (AGE-SECRET-KEY-PQ-1...)")?;
    Identities::parse(&entered).map_err(|error| CliError::usage(error.to_string()))
}

fn read_identity(file: &Path) -> Result<Identities, CliError> {
    // The key itself may have been given in place of a file, and must not be repeated.
    if Identities::parse(&file.to_string_lossy()).is_ok() {
        return Err(CliError::usage("--identity takes a file with the key; omit it on a terminal to paste the key"));
    }

    let invalid = |error: &dyn std::fmt::Display| CliError::usage(format!("--identity {}: {error}", file.display()));
    let mut bytes = Vec::new();
    open_input(file)?.take(IDENTITY_BYTES_MAX).read_to_end(&mut bytes).map_err(|error| invalid(&error))?;

    let text = node_config::decode_text(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned());
    Identities::parse(&text).map_err(|error| invalid(&error))
}

fn local_data_dir(arguments: &RestoreArgs, context: &Context) -> Option<PathBuf> {
    let configured =
        || Some(node_config::load(Some(arguments.config.as_deref()?), &arguments.set).ok()?.config.data.dir);
    let selected = || context.selected_data_dir().map(Path::to_owned);
    let running = || Some(context.target().ok()?.node?.data_dir);
    configured().or_else(selected).or_else(running).or_else(installed::data_dir)
}

#[cfg(test)]
mod tests {
    use super::with_recipient;

    #[test]
    fn the_recipient_is_set_wherever_the_file_has_the_section() {
        for (before, after) in [
            ("[data]", "[data]\n\n[backup]\nrecipient = \"new\"\n"),
            ("[ backup ] # NAS\r\ndir = 'x'\r\n", "[ backup ] # NAS\r\nrecipient = \"new\"\r\ndir = 'x'\r\n"),
            ("[backup]\n# Why.\nrecipient=''\n[mail]\n", "[backup]\n# Why.\nrecipient = \"new\"\n[mail]\n"),
            ("[backup]\n[a]\nrecipient = 1\n", "[backup]\nrecipient = \"new\"\n[a]\nrecipient = 1\n"),
            ("backup.dir = 'x'\n", "backup.recipient = \"new\"\nbackup.dir = 'x'\n"),
            ("backup.recipient = 'old'\n", "backup.recipient = \"new\"\n"),
        ] {
            assert_eq!(with_recipient(before, "new"), after);
        }
    }
}
