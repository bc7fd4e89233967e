//! Tests the built-in rules and the volume mounting in a run's script.

use super::script;
use adapter_contract::contract::RunVolume;
use adapter_contract::ticket::RunnerTicket;
use cpi::resource::GIB;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

#[test]
fn built_in_rules_pass_their_examples() {
    super::config::Config::rules().expect("the built-in rules");
}

/// Installs a stub for a guest program. Each call appends a line to the file `done`.
fn play(folder: &Path, name: &str, script: &str) {
    let path = folder.join(name);
    let text = format!("#!/bin/sh\necho {name} \"$@\" >> {}/done\n{script}\n", folder.display());
    std::fs::write(&path, text).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o700)).unwrap();
}

#[test]
fn only_blank_disks_of_the_right_size_become_volumes() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path();
    // `PATH` holds only these tools and the stubs, so the real disks cannot be touched.
    for real in ["awk", "mktemp", "mkdir", "rmdir"] {
        symlink(Path::new("/usr/bin").join(real), folder.join(real)).unwrap();
    }
    let gib = |count: u64| count * GIB;
    let disks = [("vda", 10), ("vdb", 2), ("vdc", 1), ("vdd", 2), ("vde", 2), ("vdf", 2), ("vdg", 3)];
    let disks = disks.map(|(name, size)| format!("{name} disk {}", gib(size)));
    play(folder, "lsblk", &format!("echo '{}'", disks.join("\n")));
    // vdb already has data, as does every disk once it is formatted.
    play(folder, "blkid", &format!("[ \"$2\" != /dev/vdb ] && ! [ -e \"{}/${{2##*/}}\" ] && exit 2", folder.display()));
    play(folder, "mkfs.ext4", &format!(": > \"{}/${{2##*/}}\"", folder.display()));
    // These two disks fail to mount.
    play(folder, "mount", "case \"$1\" in /dev/vdd | /dev/vdg) exit 1 ;; esac");
    play(folder, "runner", "");
    let ticket = RunnerTicket {
        run: "r".to_owned(),
        url: "http://desk".to_owned(),
        token: "t".to_owned(),
        ca_pem: String::new(),
        linger_ms: 0,
    };
    let volume = |name: &str, size_bytes| RunVolume { name: name.to_owned(), path: name.to_owned(), size_bytes };
    let volumes = [volume("one", gib(2)), volume("two", gib(1) + 1), volume("three", 5), volume("four", gib(3))];
    let text = script::runner_data("tag", "runner", &ticket, &volumes);
    let text = text.strip_suffix("poweroff\n").expect("the server goes off at the end");
    let ran = std::process::Command::new("/bin/sh")
        .args(["-c", text])
        .env_clear()
        .envs([("PATH", folder), ("TMPDIR", folder), ("CAUSEWAY_CONSOLE", Path::new("/dev/null"))])
        .output()
        .unwrap();
    assert!(ran.status.success(), "{ran:?}");
    let done = std::fs::read_to_string(folder.join("done")).unwrap();
    let mounted: Vec<(&str, &str)> = done
        .lines()
        .filter_map(|line| line.strip_prefix("mount /dev/")?.split_once(' '))
        .map(|(disk, at)| (disk, at.rsplit('/').next().unwrap_or_default()))
        .collect();
    let expected = [("vdd", "one"), ("vde", "one"), ("vdf", "two"), ("vdc", "three"), ("vdg", "four")];
    assert_eq!(mounted, expected, "{done}");
    let folder_of = |disk: &str| done.lines().find_map(|line| line.strip_prefix(&format!("mount /dev/{disk} ")));
    assert!(Path::new(folder_of("vde").unwrap()).is_dir(), "{done}");
    assert!(!Path::new(folder_of("vdg").unwrap()).exists(), "a folder without its disk stays");
    assert!(done.ends_with("\nrunner\n"), "{done}");
}
