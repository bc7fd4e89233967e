//! Tests of the survey, against shell scripts in the place of Slurm's commands.

use super::commands::with_port;
use super::{Flags, destination, origin_user};
use crate::adapter::add::access::{Access, Environment};
use crate::exit::CliError;
use serde_json::json;
use std::path::Path;
use std::process::Command;

const PROGRAMS: [(&str, &str); 4] = [
    ("sinfo", r#"[ "$SLURM_CONF" ] || { echo no configuration >&2; exit 1; }; echo gpu; echo staff"#),
    ("sacctmgr", "echo guests; echo closed; echo guests"),
    ("scontrol", "echo 'TmpFS                   = /scratch'"),
    ("sbatch", "exit 1"),
];

fn install(folder: &Path) {
    for (name, script) in PROGRAMS {
        // A file that this process had open for writing could be busy in the child of another test.
        let write = r#"printf '#!/bin/sh\n%s\n' "$2" >"$1" && chmod +x "$1""#;
        let status = Command::new("/bin/sh").args(["-c", write, "sh"]).arg(folder.join(name)).arg(script).status();
        assert!(status.unwrap().success());
    }
}

fn find(flags: Flags, folder: &Path, conf: &str) -> Result<Access, CliError> {
    let variables = [("PATH", folder.to_str().unwrap()), ("SLURM_CONF", conf)];
    let environment = Environment(variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
    Flags { local: true, allow_root: true, ..flags }.find(&environment, folder)
}

#[test]
fn the_survey_finds_the_commands_and_the_folder() {
    let folder = tempfile::tempdir().unwrap();
    install(folder.path());
    let path = folder.path().display();

    let access = find(Flags::default(), folder.path(), "/it's.conf").unwrap();
    let setup = format!(r#"export PATH='{path}':"$PATH"; export SLURM_CONF='/it'\''s.conf'"#);
    assert_eq!(json!(access.config), json!({ "commands": { "setup": setup }, "allow_root": true }));
    assert_eq!(json!(access.defaults), json!({ "runner": "download", "run_dir": "/scratch" }));
}

#[test]
fn a_failed_survey_names_its_cause() {
    let folder = tempfile::tempdir().unwrap();
    let error = |flags, conf| find(flags, folder.path(), conf).err().unwrap().to_string();
    assert_eq!(error(Flags::default(), "/s.conf"), "found no sbatch on this machine");

    install(folder.path());
    assert!(error(Flags::default(), "").starts_with("Slurm's commands fail on this machine: no configuration"));

    let flags = Flags { account: Some("physics".to_owned()), ..Flags::default() };
    assert!(error(flags, "/s.conf").ends_with("has no account physics"));
}

#[test]
fn origins_get_their_users_with_slurmrestd_too() {
    let find = |users: &[&str]| {
        let flags = Flags {
            url: Some("unix:/s".to_owned()),
            user: Some("causeway".to_owned()),
            origin_user: users.iter().map(|text| origin_user(text).unwrap()).collect(),
            ..Flags::default()
        };
        flags.find(&Environment([].into()), Path::new("/")).map_err(|error| error.to_string())
    };

    let access = find(&["north=guest-1", "south=guest-2"]).unwrap();
    assert_eq!(access.config["origins"], json!({ "north": { "user": "guest-1" }, "south": { "user": "guest-2" } }));
    assert!(find(&["north=a", "north=b"]).err().unwrap().contains("twice"));
    assert!(find(&["north=root"]).err().unwrap().contains("as root"));
}

#[test]
fn a_login_or_user_is_never_an_option_or_shell_code() {
    for text in ["", "-oProxyCommand=x", "login -p 22"] {
        assert!(destination(text).is_err(), "{text}");
    }
    for text in ["north", "north=", "=guest", "north=-u", "north=a;b", "north=a b"] {
        assert!(origin_user(text).is_err(), "{text}");
    }
}

#[test]
fn a_relay_keeps_its_port_when_the_command_is_repeated() {
    assert_eq!(with_port("login1:4000", "a"), "login1:4000");
    assert_eq!(with_port("login1", "a"), "login1:21863");
    assert_ne!(with_port("[fd00::1]", "a"), with_port("[fd00::1]", "b"));
}
