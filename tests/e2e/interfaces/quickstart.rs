//! Follows the two quickstarts of `docs/start` as their readers do: the operator's, and then the submitter's with the
//! link that it printed. Code blocks that are marked `sh tested` are typed into a shell.

use e2e::ports::Port;
use e2e::ring::{binary, kill_runs_below};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

/// A fenced code block of a page.
#[derive(Debug, PartialEq)]
struct Block {
    /// The words after the opening fence.
    info: String,
    text: String,
}

fn code_blocks(page: &str) -> Vec<Block> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/start").join(page);
    let markdown = std::fs::read_to_string(path).expect("the page");

    let fenced = markdown.split("```").skip(1).step_by(2);
    fenced
        .map(|block| block.split_once('\n').expect("a line after the fence"))
        .map(|(info, text)| Block { info: info.to_owned(), text: text.to_owned() })
        .collect()
}

fn tested_commands(page: &str) -> String {
    code_blocks(page).into_iter().filter(|block| block.info == "sh tested").map(|block| block.text).collect()
}

/// A reader's machine: an empty home folder, and one of Causeway's programs installed as `causeway`.
struct Machine {
    home: tempfile::TempDir,
}

impl Machine {
    fn with(program: &str) -> Self {
        let home = tempfile::Builder::new().prefix("causeway-quickstart-").tempdir().unwrap();
        // Runs have user ids of their own, and their folders are below this one.
        std::fs::set_permissions(home.path(), std::fs::Permissions::from_mode(0o755)).unwrap();

        let machine = Self { home };
        std::fs::create_dir(machine.path("bin")).unwrap();
        symlink(binary(program).unwrap(), machine.path("bin/causeway")).unwrap();
        machine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// Runs `commands` until the first failure, with `typed` on standard input. Returns all that they printed.
    fn follow(&self, commands: &str, typed: &str) -> String {
        std::fs::write(self.path("typed"), typed).unwrap();

        let mut shell = Command::new("sh");
        shell.args(["-e", "-c", &format!("exec <typed 2>&1\n{commands}")]).current_dir(self.home.path());
        shell.env_clear().env("HOME", self.home.path());
        shell.env("PATH", format!("{}:/usr/bin:/bin", self.path("bin").display()));
        // Root's configuration and nodes are otherwise those of the whole machine.
        shell.env("CAUSEWAY_CONFIG", self.path("node.toml")).env("CAUSEWAY_NODES_DIR", self.path("nodes"));
        shell.env("CAUSEWAY_NODE__WORKER_THREADS", "2");

        let output = shell.output().expect("a shell");
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{printed}");
        printed
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        kill_runs_below(self.home.path());
    }
}

#[test]
fn the_quickstarts_lead_from_a_bare_machine_to_a_trained_model() {
    let port = Port::take().unwrap();
    let server = Machine::with("causeway");
    let laptop = Machine::with("causeway-client");

    // The only change to the operator's commands keeps the node in its folder and on loopback.
    let setup = format!("causeway setup --data-dir data --address 127.0.0.1 --port {} --http-port 0", port.number);
    let commands = tested_commands("operator-quickstart.md").replace("causeway setup", &setup);
    let printed = server.follow(&commands, "");
    assert!(printed.lines().any(|line| line == "hello"), "{printed}");
    let link = printed.lines().find(|line| line.contains("/join#invitation=")).expect("an invitation link");

    let commands = tested_commands("quickstart.md").replace("LINK", link);
    let printed = laptop.follow(&commands, "a long password\n");

    // The page shows what the script prints and writes, which includes that the second task resumed the first.
    let from_script =
        |line: &&str| ["starting after", "step ", "{\"slope\""].iter().any(|start| line.starts_with(start));
    let outputs = code_blocks("quickstart.md").into_iter().filter(|block| block.info == "text");
    let shown: String = outputs.map(|block| block.text).collect();
    let shown: Vec<&str> = shown.lines().filter(from_script).collect();
    assert!(shown.contains(&"starting after step 100"), "{shown:?}");
    assert_eq!(printed.lines().filter(from_script).collect::<Vec<_>>(), shown, "{printed}");
}

#[test]
fn the_chinese_quickstarts_have_the_same_commands_and_outputs() {
    for page in ["quickstart", "operator-quickstart"] {
        assert_eq!(code_blocks(&format!("{page}.zh.md")), code_blocks(&format!("{page}.md")), "{page}");
    }
}
