//! `causeway setup` and the checks around it, run as an operator runs them. Each "machine" is a folder with its own
//! environment, and every node listens on loopback.

use e2e::ports::Port;
use e2e::ring::{WAIT_TIMEOUT, binary, items, kill_runs_below, until};
use serde_json::Value;
use std::cell::Cell;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

struct Machine {
    folder: tempfile::TempDir,
    program: PathBuf,
    port: Port,
    /// The user that types the commands, with the folder as its home. Root if `None`.
    user: Option<nix::unistd::User>,
    commands: Cell<usize>,
}

impl Machine {
    fn new() -> Self {
        let folder = tempfile::Builder::new().prefix("causeway-setup-").tempdir().unwrap();
        std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
        let (program, port) = (binary("causeway").unwrap(), Port::take().unwrap());
        Self { folder, program, port, user: None, commands: Cell::new(0) }
    }

    /// A machine with a copy of the program that every user may run.
    fn shared() -> Self {
        let mut machine = Self::new();
        let copy = machine.path("causeway");
        // If this process wrote the copy, a concurrent fork could keep it open for writing and make it unrunnable.
        assert!(Command::new("cp").arg(&machine.program).arg(&copy).status().unwrap().success());
        machine.program = copy;
        machine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    fn command(&self, line: &str) -> Command {
        self.commands.set(self.commands.get() + 1);
        let mut command = Command::new(&self.program);
        command.args(line.split_whitespace()).current_dir(self.folder.path()).env_clear();
        // Only a `systemctl` that the test wrote is found.
        command.env("PATH", self.path("bin")).env("CAUSEWAY_NODE__WORKER_THREADS", "2");
        match &self.user {
            Some(user) => command.uid(user.uid.as_raw()).gid(user.gid.as_raw()).env("HOME", self.folder.path()),
            None => {
                command.env("CAUSEWAY_CONFIG", self.path("node.toml")).env("CAUSEWAY_NODES_DIR", self.path("nodes"))
            }
        };
        command
    }

    fn run(&self, line: &str, input: &str) -> Output {
        let mut command = self.command(line);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        child.wait_with_output().unwrap()
    }

    /// Runs a command, checks its exit code, and returns all that it printed.
    #[track_caller]
    fn expect(&self, code: i32, line: &str, input: &str) -> String {
        let output = self.run(line, input);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(output.status.code(), Some(code), "causeway {line}\n{text}");
        text
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_slice(&self.run(&format!("{line} -o json"), "").stdout).unwrap_or_default()
    }

    /// A `setup` command line with the flags that keep the node in this folder and on loopback.
    fn setup(&self, flags: &str) -> String {
        let data_dir = if self.user.is_some() { "" } else { "--data-dir data" };
        format!("setup {flags} {data_dir} --address 127.0.0.1 --port {} --http-port 0", self.port.number)
    }

    fn copy_to(&self, name: &str, other: &Self) {
        self.commands.set(self.commands.get() + 1);
        std::fs::copy(self.path(name), other.path(name)).unwrap();
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        kill_runs_below(self.folder.path());
    }
}

fn nobody() -> nix::unistd::User {
    nix::unistd::User::from_name("nobody").unwrap().expect("the user nobody exists")
}

#[tokio::test]
async fn three_regions_run_a_task_across_regions_after_at_most_eight_commands() {
    let machines = [Machine::new(), Machine::new(), Machine::new()];
    let [shenzhen, dalian, frankfurt] = &machines;
    let found = "--found --name shenzhen --city Shenzhen --start --invite dalian --invite frankfurt";
    shenzhen.expect(0, &shenzhen.setup(found), "");
    shenzhen.copy_to("dalian.token", dalian);
    shenzhen.copy_to("frankfurt.token", frankfurt);
    dalian.expect(0, &dalian.setup("--join dalian.token --city Dalian --start"), "");
    // The third region needs the approval of both members. Its `setup` waits for that.
    let mut joining = frankfurt.command(&frankfurt.setup("--join frankfurt.token --city Frankfurt --start"));
    let mut joining = joining.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut progress = BufReader::new(joining.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(progress.any(|line| line.contains("waiting for approval: 1 of 2")));
    let typed = dalian.commands.get();
    until(WAIT_TIMEOUT, || async { !items(&dalian.json("member list --pending")).is_empty() }).await.unwrap();
    // That polling stands for the time that an operator takes to reach the other terminal.
    dalian.commands.set(typed);
    dalian.expect(0, "member approve frankfurt", "");
    let rest: Vec<String> = progress.collect();
    assert!(joining.wait().unwrap().success(), "{rest:?}");
    let task = "{ name: hello, command: [/bin/echo, hello], resources: { storage: 1 MiB }, placement: { regions: [frankfurt] } }";
    let ran = shenzhen.expect(0, "task run - --wait --logs --timeout 3m", task);
    let commands: usize = machines.iter().map(|machine| machine.commands.get()).sum();
    assert!(commands <= 8, "{commands} commands");
    assert!(ran.contains("hello\n"), "{ran}");
    assert_eq!(items(&shenzhen.json("task list"))[0]["place"]["region"], "frankfurt");

    assert_eq!(shenzhen.json("member get frankfurt")["country"], "DE");
    assert_eq!(std::fs::metadata(shenzhen.path("dalian.token")).unwrap().mode() & 0o777, 0o600);
    until(WAIT_TIMEOUT, || async { items(&dalian.json("id search")).len() == 3 })
        .await
        .expect("each pool is registered");
    assert_eq!(dalian.json("dict get")["release"], 2);
    // A filter matches the derived identifier once the pool's capacity digest lists it.
    let listed = || items(&dalian.json("pool list")).iter().all(|pool| pool["identifiers"][0].is_string());
    until(WAIT_TIMEOUT, || async { listed() }).await.expect("the digests list the identifiers");
    let filtered = r#"{ name: hello, command: [/bin/true], resources: { storage: 1 MiB }, placement: { filter: 'city = "G440300"' } }"#;
    let is_placed = || dalian.run("task run - --wait --timeout 3m", filtered).status.success();
    until(WAIT_TIMEOUT, || async { is_placed() }).await.expect("the filter matches");
    assert_eq!(items(&dalian.json("task list"))[0]["place"]["region"], "shenzhen");
    let report = frankfurt.json("doctor");
    let capacity = report.as_array().unwrap().iter().find(|finding| finding["check"] == "capacity");
    assert_eq!(capacity.expect("is checked")["verdict"], "ok", "{report}");
}

#[test]
fn setup_can_be_repeated_and_never_replaces_a_set_up() {
    let (founder, joiner) = (Machine::new(), Machine::new());
    assert!(founder.expect(2, &founder.setup("--found --name a"), "").contains("--city"));
    assert!(founder.expect(2, &founder.setup("--found --name a --city Paris --invite b"), "").contains("--start"));
    // Earlier packages installed the reference configuration at the default path.
    let reference = founder.expect(0, "config print", "").replace("worker_threads = 2", "worker_threads = 0");
    std::fs::write(founder.path("node.toml"), &reference).unwrap();
    let found = founder.setup("--found --name a --city Paris");
    assert!(founder.expect(0, &found, "").contains("start the node with: causeway node --config /"));
    assert_eq!(founder.read("node.toml.dist"), reference);
    let written = (founder.read("node.toml"), founder.read("data/membership.json"));

    // An attempt that ended between admission and the rename is completed.
    std::fs::rename(founder.path("node.toml"), founder.path("node.toml.new")).unwrap();
    founder.expect(0, &format!("{found} --start --invite b"), "");
    let token = founder.read("b.token");
    founder.expect(0, &format!("{found} --start --invite b"), "");
    assert!(founder.expect(5, &founder.setup("--found --name other --city Paris"), "").contains("--name differs"));
    for unmet in ["--federation other", "--enterprise C91110108MA00CP019A"] {
        founder.expect(5, &format!("{found} {unmet}"), "");
    }
    founder.expect(2, &format!("{found} --region other"), "");
    founder.expect(5, &founder.setup("--found --name a --city Paris --config second.toml"), "");
    assert_eq!((founder.read("node.toml"), founder.read("data/membership.json")), written);
    assert_eq!(founder.read("b.token"), token);

    joiner.expect(2, &joiner.setup("--join - --city Lyon"), "not a token");
    joiner.expect(4, &joiner.setup("--join - --name wrong --city Lyon"), &token);
    assert!(!joiner.path("node.toml").exists());
    joiner.expect(0, &joiner.setup("--join - --city Lyon"), &token);
    joiner.expect(0, &joiner.setup("--join - --city Lyon"), &token);
    joiner.expect(5, &joiner.setup("--found"), "");
    founder.copy_to("b.token", &joiner);
    let again = joiner.expect(0, "member join --token-file b.token --config node.toml", "");
    assert!(again.contains("already belongs to member m2"), "{again}");
}

#[test]
fn setup_asks_on_a_terminal_until_an_answer_is_valid() {
    let machine = Machine::new();
    let terminal = nix::pty::openpty(None, None).unwrap();
    let mut keyboard = std::fs::File::from(terminal.master);
    keyboard.write_all(b"found\nNot Valid\nlyon\nAtlantis\nLyon\nno\nunmounted\n\n").unwrap();
    let output = machine.command(&machine.setup("")).stdin(terminal.slave).output().unwrap();
    let shown = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && shown.contains("no city \"Atlantis\""), "{shown}");
    assert!(machine.read("node.toml").contains("name = \"lyon\"\ncity = \"UFRLIO\""));
    assert!(shown.contains("there is no folder") && !machine.read("node.toml").contains("[backup]"), "{shown}");
}

#[test]
fn setup_schedules_backups_only_once_the_operator_has_their_key() {
    let machine = Machine::new();
    std::fs::create_dir(machine.path("nas")).unwrap();
    let setup = machine.setup("--found --name lyon --city Lyon --backup-dir nas");
    assert!(machine.expect(2, &setup, "").contains("--print-backup-key"));

    let log = std::fs::File::create(machine.path("setup.log")).unwrap();
    let logged = machine.command(&format!("{setup} --print-backup-key")).stdout(log).output().unwrap();
    assert!(!logged.status.success() && machine.read("setup.log").is_empty() && !machine.path("node.toml").exists());

    let terminal = nix::pty::openpty(None, None).unwrap();
    let mut keyboard = std::fs::File::from(terminal.master);
    let mut screen = BufReader::new(keyboard.try_clone().unwrap()).lines().map(Result::unwrap);
    let mut command = machine.command(&setup);
    let child = command.stdin(terminal.slave).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    drop(command);

    // The key's line ends with the echo of Enter, or with the next message.
    screen.find(|line| line.contains("password manager")).unwrap();
    keyboard.write_all(b"\nanother key\n").unwrap();
    let shown = screen.find_map(|line| Some(line[line.find("AGE-SECRET-KEY-PQ-1")?..].to_owned())).unwrap();
    let secret = &shown[..77];
    keyboard.write_all(format!("\n{secret}\n").as_bytes()).unwrap();

    let output = child.wait_with_output().unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && printed.matches("Paste the key").count() == 2, "{printed}");
    assert!(!printed.contains(secret));

    assert!(machine.expect(5, &format!("{setup} --print-backup-key"), "").contains("no key to print"));
    machine.expect(0, &machine.setup("--start"), "");
    let names =
        || machine.path("nas").read_dir().unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let deadline = std::time::Instant::now() + WAIT_TIMEOUT;
    let backup = loop {
        if let Some(name) = names().find(|name| name.ends_with(".tar.age")) {
            break name;
        }
        assert!(std::time::Instant::now() < deadline, "{}", machine.read("data/node.log"));
        std::thread::sleep(std::time::Duration::from_millis(100));
    };
    machine.expect(0, &format!("restore nas/{backup} --check --identity -"), secret);

    let has_secret = |file: &PathBuf| std::fs::read(file).is_ok_and(|it| String::from_utf8_lossy(&it).contains(secret));
    assert_eq!(e2e::ring::files_below(machine.folder.path()).into_iter().find(has_secret), None);
}

#[test]
fn a_new_schedule_without_a_recipient_is_refused() {
    let machine = Machine::new();
    machine.expect(0, &machine.setup("--found --name lyon --city Lyon"), "");
    let refused = machine.expect(1, "node --config node.toml --set backup.dir=nas", "");
    assert!(refused.contains("causeway backup --new-key"), "{refused}");
}

#[test]
fn an_ordinary_user_sets_up_a_node_in_its_home() {
    let (mut machine, user) = (Machine::shared(), nobody());
    std::os::unix::fs::chown(machine.folder.path(), Some(user.uid.as_raw()), None).expect("the test runs as root");
    machine.user = Some(user);
    machine.expect(0, &machine.setup("--found --name home --city Kyoto --start"), "");
    assert!(machine.path(".config/causeway/node.toml").exists() && machine.path(".local/share/causeway/keys").exists());
    assert_eq!(machine.json("version")["region"], "home");
}

#[test]
fn root_sets_up_the_systemd_service_for_its_user_and_finds_its_node() {
    let (machine, user) = (Machine::shared(), nobody());
    let (program, config) = (machine.program.display(), machine.path("node.toml"));
    let (config, uid, gid) = (config.display(), user.uid, user.gid);
    let proxy_file = machine.path("proxy.env").display().to_string();
    let systemctl = format!(
        "#!/bin/sh\nPATH=/usr/bin:/bin\ncase \"$*\" in\n\
         show*) echo 'ExecStart={{ path={program} ; argv[]={program} node --config {config} ; }}'; echo User=nobody\n\
           echo 'EnvironmentFiles={proxy_file} (ignore_errors=yes)' ;;\n\
         'enable --now causeway')\n\
           env -i setpriv --reuid {uid} --regid {gid} --clear-groups {program} node --config {config} >journal 2>&1 & ;;\n\
         *) exit 1 ;;\nesac\n"
    );
    std::fs::write(machine.path("script"), systemctl).unwrap();
    let mut install = Command::new("install");
    assert!(
        install.arg("-D").arg(machine.path("script")).arg(machine.path("bin/systemctl")).status().unwrap().success()
    );

    let found = machine.setup("--found --name service --city Kobe");
    assert!(machine.expect(2, &format!("{found} --user root"), "").contains("systemctl edit"));
    assert!(machine.expect(0, &found, "").contains("start the node with: systemctl enable --now causeway"));
    assert_eq!(std::fs::metadata(machine.path("data/keys")).unwrap().uid(), uid.as_raw());

    let mut start = machine.command("setup --start");
    let started = start.env("HTTPS_PROXY", "http://site:hunter2@127.0.0.1:1").output().unwrap();
    let printed = String::from_utf8_lossy(&started.stderr);
    assert!(started.status.success() && printed.contains(&format!("saved HTTPS_PROXY in {proxy_file}")), "{printed}");
    assert!(!printed.contains("hunter2") && !printed.contains("does not read that file"), "{printed}");
    assert!(machine.read("proxy.env").contains("HTTPS_PROXY=\"http://site:hunter2@127.0.0.1:1\"\n"));
    assert_eq!(std::fs::metadata(&proxy_file).unwrap().mode() & 0o777, 0o600);
    assert!(machine.read("journal").contains("the node is up"));
    assert_eq!(items(&machine.json("member list"))[0]["region"], "service");
}

#[test]
fn port_443_is_chosen_or_forwarded_and_a_missing_permission_is_explained() {
    // A network namespace of its own has port 443 free, and reserves it for root.
    let setup = |machine: &Machine, flags: &str| {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", r#"ip link set lo up && exec "$@""#, "sh"]);
        if let Some(user) = &machine.user {
            command.args(format!("setpriv --reuid {} --regid {} --clear-groups", user.uid, user.gid).split(' '));
        }
        let line = format!("setup --found --name hub --city Kobe --config node.toml --data-dir data {flags}");
        let output = command.arg(&machine.program).args(line.split(' ')).current_dir(machine.folder.path()).output();
        String::from_utf8(output.unwrap().stderr).unwrap()
    };

    let mut machine = Machine::shared();
    let printed = setup(&machine, "--address 192.0.2.1 --port 443 --user nobody");
    assert!(printed.contains("user nobody may not listen on port 443"), "{printed}");
    machine.user = Some(nobody());
    let printed = setup(&machine, "--address 192.0.2.1 --port 443");
    assert!(printed.contains("may not listen on port 443; run `setup` as root"), "{printed}");
    machine.user = None;
    let printed = setup(&machine, "--address 192.0.2.1 --port 443");
    assert!(printed.contains("/ip4/192.0.2.1/udp/443/") && printed.contains("TCP port 7581"), "{printed}");

    let machine = Machine::new();
    assert!(setup(&machine, "--address 192.0.2.1:443").contains("forward port 443 to port 7481"));
    let config = machine.read("node.toml");
    assert!(config.contains("/ip4/0.0.0.0/tcp/7481") && config.contains("/ip4/192.0.2.1/tcp/443"), "{config}");
    assert!(setup(&machine, "--address 192.0.2.1:443").contains("start the node with"));
    assert!(setup(&machine, "--address 192.0.2.1:444").contains("--address differs"));
}

#[test]
fn an_ordinary_user_logs_in_to_the_machines_node_without_an_address() {
    let (machine, user, http) = (Machine::shared(), nobody(), Port::take().unwrap());
    let found = machine.setup("--found --name service --city Kobe --start");
    machine.expect(0, &found.replace("--http-port 0", &format!("--http-port {}", http.number)), "");
    machine.expect(0, "user create ann --password", "a-long-test-password\n");
    let mut account = Machine::new();
    std::os::unix::fs::chown(account.folder.path(), Some(user.uid.as_raw()), None).unwrap();
    std::fs::write(account.path("password"), "a-long-test-password\n").unwrap();
    (account.program, account.user) = (machine.program.clone(), Some(user));
    let typed = |line: &str| {
        let mut command = account.command(line);
        command.env("CAUSEWAY_CONFIG", machine.path("node.toml"));
        command.stdin(std::fs::File::open(account.path("password")).unwrap()).output().unwrap()
    };
    let refused = String::from_utf8(typed("task list").stderr).unwrap();
    assert!(refused.contains("not logged in") && refused.contains("`causeway login`, or use sudo"), "{refused}");
    for line in ["dict get cities", "login ann", "whoami"] {
        let output = typed(line);
        assert!(output.status.success(), "{line}: {output:?}");
    }
}

fn write_config(path: &Path, region: &str, cpu_model: &str) {
    let text = format!(
        "[region]\n{region}\n[data]\ndir = \"data\"\n[http]\nlisten = \"127.0.0.1:0\"\n\
         [mesh]\nlisten = [\"/ip4/127.0.0.1/udp/0/quic-v1\"]\n\
         [[pools]]\nname = \"p\"\nbackend = \"local\"\nclass = \"GC\"\nfirmness = \"held\"\n\
         [[pools.classes]]\nname = \"c\"\ncpu_model = \"{cpu_model}\"\nservers = 400\n\
         per_server = {{ cpu_milli = 64000, memory_bytes = {0}, storage_bytes = {0}, chip_milli = 0 }}\n",
        1u64 << 50
    );
    std::fs::write(path, text).unwrap();
}

#[test]
fn a_configuration_is_compared_with_the_dictionary_and_the_machine() {
    let machine = Machine::new();
    let config = machine.path("node.toml");
    write_config(&config, "city = \"UDEFRA\"\ncountry = \"CN\"", "MYOWNCPU");
    let refused = machine.expect(2, "config check node.toml", "");
    assert!(refused.contains("UDEFRA is in DE") && refused.contains("use GENCPU"), "{refused}");
    assert!(machine.expect(2, "init --config node.toml", "").contains("UDEFRA is in DE"));

    write_config(&config, "city = \"UDEFRA\"", "GENCPU");
    assert!(machine.expect(0, "config check node.toml", "").contains("warning: the `local` pools declare 400 servers"));
    let report = machine.expect(0, "doctor --config node.toml", "");
    assert!(report.contains("does not exist yet") && !report.contains("chown"), "{report}");
    assert!(["25600 cores on", "of memory on", "of storage on"].iter().all(|part| report.contains(part)), "{report}");

    // A node that is already a member starts despite a mismatch.
    machine.expect(0, "init --config node.toml", "");
    write_config(&config, "city = \"UDEFRA\"\ncountry = \"CN\"", "MYOWNCPU");
    machine.expect(0, "setup --start", "");
    assert!(machine.read("data/node.log").contains("does not match its city"));
}

#[test]
fn init_gives_safe_defaults_and_the_node_completes_invitations_and_tariffs() {
    let machine = Machine::new();
    write_config(&machine.path("node.toml"), "city = \"UDEFRA\"", "GENCPU");
    machine.expect(0, "init --config node.toml", "");
    machine.expect(0, "setup --start", "");

    let policy = machine.json("member policy");
    assert!(policy["majority"] == true && policy["voters"] == 5, "{policy}");
    let terms = items(&machine.json("booking terms")).remove(0);
    assert!(terms["share_percent"] == 50 && terms["can_be_blocked_for_free"] == false, "{terms}");

    machine.expect(0, "member invite", "");
    let invitation = items(&machine.json("member invitations")).remove(0);
    let founder = items(&machine.json("member list")).remove(0);
    for codes in [&invitation["enterprises"], &founder["enterprise_codes"]] {
        assert!(codes[0].as_str().is_some_and(|code| code.starts_with('P')), "{codes}");
    }

    let undated = "name = 't'\npool = 'p'\ncurrency = 'EUR'\nprice.server_hour = 1\n";
    machine.expect(0, "tariff set -", undated);
    let tariff = machine.json("tariff get t");
    assert!(tariff["state"] == "current" && tariff["time_zone"] == "Europe/Berlin", "{tariff}");
}

#[test]
fn an_identifier_can_be_written_without_a_node() {
    let machine = Machine::new();
    let template = machine.expect(0, "id template", "");
    assert!(machine.expect(0, "id encode -", &template.replace("INX8480P", "GENCPU")).contains("-GENCPU-"));
    let refused = machine.expect(1, "id encode -", &template.replace("INX8480P", "MYOWNCPU"));
    assert!(refused.contains("dict get chips") && !refused.contains("id encode"), "{refused}");
    assert!(machine.expect(0, "dict get chips", "").contains("AMEP9554"));
}

#[test]
fn a_revoked_invitation_is_replaced_and_a_token_from_windows_is_read() {
    let machine = Machine::new();
    let found = machine.setup("--found --name shenzhen --city Shenzhen --start --invite dalian");
    machine.expect(0, &found, "");
    let first = machine.read("dalian.token");
    let again = machine.command("setup --invite dalian").env("CAUSEWAY_CONTEXT", "elsewhere").output().unwrap();
    assert!(again.status.success() && machine.read("dalian.token") == first, "{again:?}");
    machine.expect(0, "member revoke -", &format!("\u{feff}{}\r\n", first.trim()));
    assert!(machine.expect(0, "setup --invite dalian", "").contains("replacing dalian.token"));
    assert_ne!(machine.read("dalian.token"), first);
}
