//! Makes the passwd entry of a Slurm job's user name the run's home. ssh and Java find the home by that entry, and not by
//! `HOME`. A pod gets its entry from the Kubernetes plugin.

use super::platform::is_slurm;
use adapter_builtin::OwnMounts;
use adapter_builtin::command::variables::Variables;
use nix::unistd::{getegid, geteuid};
use std::fs::read_to_string;
use std::io;
use std::path::{Path, PathBuf};

/// With the value `site` in the job's environment, the runner creates no namespace.
const SWITCH_VARIABLE: &str = "CAUSEWAY_PASSWD";

const PASSWD: &str = "/etc/passwd";
const NSSWITCH: &str = "/etc/nsswitch.conf";
/// The C library asks this cache before it reads any file.
const NSCD_SOCKET: &str = "/var/run/nscd/socket";
/// What `ssh_config` includes. ssh refuses these unless they are root's or the user's, and a user namespace has no root.
const SSH_INCLUDES: &str = "/etc/ssh/ssh_config.d";
const SSH_POLICY: &str = "/etc/crypto-policies/back-ends/openssh.config";

/// Enters the namespace that [`set_home`] needs. Call it before the first thread starts.
pub(super) fn prepare() -> Option<OwnMounts> {
    let keeps_entry = std::env::var_os(SWITCH_VARIABLE).is_some_and(|value| value == "site");
    if is_slurm() && !keeps_entry { OwnMounts::enter() } else { None }
}

/// Puts the command's `HOME` into its user's entry. `folder` is the runner's.
pub(super) fn set_home(mounts: &OwnMounts, variables: &Variables, folder: &Path) -> io::Result<()> {
    let mut ssh_files = vec![PathBuf::from(SSH_POLICY)];
    ssh_files.extend(std::fs::read_dir(SSH_INCLUDES).into_iter().flatten().flatten().map(|entry| entry.path()));
    let mut files: Vec<(PathBuf, String)> =
        ssh_files.into_iter().filter_map(|path| read_to_string(&path).ok().map(|text| (path, text))).collect();

    if let Some(home) = field(variables, "HOME")
        && let Ok(table) = read_to_string(PASSWD)
    {
        let name = field(variables, "USER").unwrap_or("causeway");
        files.push((PASSWD.into(), with_home(&table, name, geteuid().as_raw(), getegid().as_raw(), home)));

        if let Ok(sources) = read_to_string(NSSWITCH) {
            files.push((NSSWITCH.into(), with_files_first(&sources)));
        }
        if Path::new(NSCD_SOCKET).exists() {
            files.push((NSCD_SOCKET.into(), String::new()));
        }
    }

    mounts.replace(&files, &folder.join("etc"))
}

/// A variable's value, if a passwd entry can hold it.
fn field<'a>(variables: &'a Variables, name: &str) -> Option<&'a str> {
    let value = std::str::from_utf8(variables.get(name)?).ok()?;
    (!value.is_empty() && !value.contains([':', '\n'])).then_some(value)
}

/// Changes the home of `uid`. A user who is only in a directory such as LDAP gets an entry with `name`.
fn with_home(table: &str, name: &str, uid: u32, gid: u32, home: &str) -> String {
    let uid = uid.to_string();
    let mut entries: Vec<Vec<&str>> = table.lines().map(|line| line.split(':').collect()).collect();

    let Some(own) = entries.iter_mut().find(|fields| fields.len() == 7 && fields[2] == uid) else {
        return format!("{name}:x:{uid}:{gid}::{home}:/bin/sh\n{table}");
    };
    own[5] = home;
    entries.iter().map(|fields| fields.join(":") + "\n").collect()
}

/// Makes `/etc/passwd` precede other sources of users, such as `sss` and `slurm`.
fn with_files_first(nsswitch: &str) -> String {
    let reorder = |line: &str| match line.trim_start().strip_prefix("passwd:").map(str::trim_start) {
        Some(sources) if !sources.starts_with("files") => format!("passwd: files {sources}\n"),
        _ => format!("{line}\n"),
    };
    nsswitch.lines().map(reorder).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_local_user_keeps_the_rest_of_the_entry_and_a_directorys_user_gets_one() {
        let table = "root:x:0:0::/root:/bin/sh\nann:x:7:8:Ann:/home/ann:/bin/zsh\n+\n";
        assert_eq!(with_home(table, "bo", 7, 9, "/run"), table.replace("/home/ann", "/run"));
        assert_eq!(with_home(table, "bo", 8, 9, "/run"), format!("bo:x:8:9::/run:/bin/sh\n{table}"));
    }

    #[test]
    fn the_file_precedes_a_directory() {
        assert_eq!(with_files_first("passwd:  sss\ngroup: sss\n"), "passwd: files sss\ngroup: sss\n");
        assert_eq!(with_files_first("passwd: files sss\n"), "passwd: files sss\n");
    }
}
