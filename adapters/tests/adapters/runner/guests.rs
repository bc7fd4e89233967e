//! Other regions' tasks in Slurm jobs that share one Unix user.

use super::entering::exec;
use super::{OWNER, code, end, gang, is, log, open_gateway, request};
use adapter_contract::attach::Target;
use adapter_contract::contract::{LogStream, RunKey, RunOutput, RunRequest, RunState};
use adapter_contract::isolation::{GuestIsolation, SANDBOX_VARIABLE, SiteSandbox};
use adapter_contract::job::{RunMount, RunOptions};
use adapter_contract::ticket::RANK_VARIABLE;
use adapter_files::outputs::report::{LEFT_BEHIND_OUTPUT, REPORT_OUTPUT};
use adapter_protocol::wire::write_mounts;
use adapter_runner::RunnerGateway;
use cpi::reason::ReasonCode;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};

const AS_ACCOUNT: &str = "setpriv --reuid 54322 --regid 54322 --clear-groups";

/// A cluster's node, on which the jobs' user may write in every folder of the test.
struct Site {
    dir: tempfile::TempDir,
    gateway: RunnerGateway,
    /// What starts the runner as the jobs' user.
    wrapper: &'static str,
    sandbox: SiteSandbox,
}

impl Site {
    async fn new(wrapper: &'static str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let gateway = open_gateway(dir.path()).await;
        let site = Self { dir, gateway, wrapper, sandbox: SiteSandbox::default() };

        for folder in ["", "jobs", "home", "gcc", "gcc/bin", "volumes", "volumes/own", "volumes/other"] {
            std::fs::create_dir_all(site.path(folder)).unwrap();
            std::fs::set_permissions(site.path(folder), std::fs::Permissions::from_mode(0o777)).unwrap();
        }
        let mut copy = Command::new("cp");
        assert!(
            copy.arg(env!("CARGO_BIN_EXE_causeway-runner")).arg(site.path("runner")).status().await.unwrap().success()
        );
        site
    }

    /// Only root can start the runner as another user.
    async fn of_each_user() -> Vec<Self> {
        let mut sites = vec![Self::new("env").await];
        if nix::unistd::geteuid().is_root() {
            sites.push(Self::new(AS_ACCOUNT).await);
        }
        sites
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn accept(&self, run: &RunRequest, is_required: bool, wants_own_network: bool) {
        let options =
            RunOptions { guest: Some(GuestIsolation { is_required, wants_own_network }), ..Default::default() };
        self.gateway.accept_job(OWNER, run, &options).unwrap();
    }

    fn start(&self, key: &RunKey, variables: &[(&str, &str)]) -> Child {
        let mut runner = Command::new("/usr/bin/env");
        runner.args(self.wrapper.split(' ')).arg(self.path("runner")).env_clear();
        runner.envs(self.gateway.ticket(key).variables()).env("CAUSEWAY_RUN_DIR", self.path("jobs"));
        runner.env(SANDBOX_VARIABLE, serde_json::to_string(&self.sandbox).unwrap());
        runner.env("PATH", format!("/usr/bin:/bin:{}", self.path("gcc/bin").display()));
        runner.env("SLURM_JOB_ID", "7").envs(variables.iter().copied());
        runner.kill_on_drop(true).spawn().unwrap()
    }

    async fn stdout(&self, key: &RunKey) -> String {
        let ended = end(&self.gateway, key).await;
        assert_eq!(ended.reason, None, "{}: {}", self.wrapper, log(&self.gateway, key, LogStream::Stderr));
        log(&self.gateway, key, LogStream::Stdout)
    }
}

#[tokio::test]
async fn a_guest_reaches_no_file_process_or_socket_of_the_accounts_other_jobs() {
    for site in Site::of_each_user().await {
        for file in ["home/key", "volumes/other/weights", "gcc/version"] {
            std::fs::write(site.path(file), "text\n").unwrap();
        }
        let _munge = UnixListener::bind(site.path("munge.socket")).unwrap();

        let neighbour = request(&["sh", "-c", "echo a | tee weights /tmp/weights /dev/shm/weights; exec sleep 987"]);
        site.accept(&neighbour, true, false);
        let neighbours_runner = site.start(&neighbour.key, &[]);
        is(&site.gateway, &neighbour.key, RunState::Running).await;
        exec(&site.gateway, neighbour.key, "until [ -s /dev/shm/weights ]; do sleep 0.05; done").await;

        let script = r#"cd "$1"
            find jobs /tmp/weights /dev/shm -name weights
            for path in home/key volumes/other munge.socket /etc/shadow; do [ ! -e $path ] || echo sees $path; done
            grep -ls '^sleep.987' /proc/*/cmdline
            kill -0 $2 && echo signals the runner
            touch gcc/bin/cc && echo writes software
            cat gcc/version; echo kept > volumes/own/file"#;
        let mut run = request(&["sh", "-c", script, "sh", site.dir.path().to_str().unwrap()]);
        run.command.push(neighbours_runner.id().unwrap().to_string());
        write_mounts(&[RunMount::writable("volume", site.path("volumes/own"))], &mut run.env).unwrap();
        site.accept(&run, true, false);

        let mut runner = site.start(&run.key, &[]);
        assert_eq!(site.stdout(&run.key).await, "text\n", "{}", site.wrapper);
        assert_eq!(std::fs::read_to_string(site.path("volumes/own/file")).unwrap(), "kept\n");
        assert!(runner.wait().await.unwrap().success());

        // Sessions are in the sandbox too.
        let session = format!("cat weights; [ ! -e {} ]", site.path("home/key").display());
        assert_eq!(exec(&site.gateway, neighbour.key, &session).await, ("a\n".to_owned(), 0));
    }
}

#[tokio::test]
async fn a_guest_saves_at_its_cancellation_and_returns_what_it_wrote_in_tmp() {
    for site in Site::of_each_user().await {
        let script = "trap 'echo saved > result; echo model > /tmp/model; exit 0' TERM; touch ready $TMPDIR/scratch; \
                      while :; do sleep 1 & wait; done";
        let mut run = request(&["sh", "-c", script]);
        let output = |path: &str| RunOutput { path: path.to_owned(), optional: true };
        run.outputs = ["result", LEFT_BEHIND_OUTPUT, REPORT_OUTPUT].map(output).into();
        site.accept(&run, true, false);

        let mut runner = site.start(&run.key, &[]);
        is(&site.gateway, &run.key, RunState::Running).await;
        exec(&site.gateway, run.key, "until [ -e ready ]; do sleep 0.05; done").await;

        // The sandbox's own processes do not use up the grace period.
        site.gateway.cancel(&run.key, 3_600_000).unwrap();
        let ended = end(&site.gateway, &run.key).await;
        let returned: Vec<_> = ended.outputs.iter().map(|it| std::fs::read(&it.source).unwrap()).collect();
        assert_eq!(returned[0], b"saved\n");
        assert!(returned.iter().any(|file| String::from_utf8_lossy(file).contains(".causeway-tmp/model")));

        runner.wait().await.unwrap();
        assert_eq!(site.path("jobs").read_dir().unwrap().count(), 0);
    }
}

#[tokio::test]
async fn a_guests_ranks_log_in_to_each_others_sandboxes() {
    for mut site in Site::of_each_user().await {
        site.sandbox.keeps_host_network = true;
        let run = gang(
            "if [ $CAUSEWAY_RANK = 0 ]; then causeway-ssh rank1 'echo at $CAUSEWAY_RANK; ls /etc/shadow; touch go'; \
             else until [ -e go ]; do sleep 0.1; done; fi",
        );
        site.accept(&run, true, true);

        let _runners = ["0", "1"].map(|rank| site.start(&run.key, &[(RANK_VARIABLE, "RANK"), ("RANK", rank)]));
        let printed = site.stdout(&run.key).await;
        assert!(printed.starts_with("at 1\n") && !printed.contains("shadow"), "{printed}");
    }
}

#[tokio::test]
async fn a_guests_ranks_start_beside_other_jobs_only_if_it_accepts_that_or_has_its_own_user() {
    let mut site = Site::new("env").await;

    for (is_required, has_own_user, starts) in [(true, false, false), (false, false, true), (true, true, true)] {
        site.sandbox.has_own_user = has_own_user;
        let run = gang("true");
        site.accept(&run, is_required, true);
        let _runners = ["0", "1"].map(|rank| site.start(&run.key, &[(RANK_VARIABLE, "RANK"), ("RANK", rank)]));

        let ended = end(&site.gateway, &run.key).await;
        if starts {
            assert_eq!(ended.reason, None);
        } else {
            assert_eq!(code(&ended), Some(ReasonCode::BackendUnsupported));
            assert!(ended.reason.unwrap().detail.contains("all the cores or all the chips"));
        }
    }
}

#[tokio::test]
async fn a_guest_that_shares_its_machine_has_ports_of_its_own() {
    let mut site = Site::new("env").await;

    // This port is taken in the machine's network.
    let port = site.gateway.address().port();
    let server = format!(
        "import socket\nown = socket.create_server(('127.0.0.1', {port}))\nopen('listens', 'w')\n\
        own.accept()[0].sendall(b'hello')"
    );
    let run = request(&["python3", "-c", &server]);
    site.accept(&run, true, true);
    let _runner = site.start(&run.key, &[]);
    is(&site.gateway, &run.key, RunState::Running).await;
    exec(&site.gateway, run.key, "until [ -e listens ]; do sleep 0.05; done").await;

    let mut greeting = [0; 5];
    site.gateway.attach(run.key, 0, Target::Port { port }).await.unwrap().read_exact(&mut greeting).await.unwrap();
    assert_eq!(&greeting, b"hello");

    site.sandbox.keeps_host_network = true;
    let run = request(&["python3", "-c", &format!("import socket; socket.create_connection(('127.0.0.1', {port}))")]);
    site.accept(&run, true, true);
    let _runner = site.start(&run.key, &[]);
    site.stdout(&run.key).await;
}

#[tokio::test]
async fn a_guest_in_an_image_sees_all_of_it_but_no_other_job() {
    let mut site = Site::new("env").await;
    site.sandbox.is_in_image = true;
    std::fs::create_dir(site.path("jobs/causeway-other")).unwrap();

    let run = request(&["sh", "-c", "[ -e /etc/profile.d ] && [ -d /var/lib ] && ls ../.. | grep -c other; true"]);
    site.accept(&run, true, false);
    let _runner = site.start(&run.key, &[]);
    assert_eq!(site.stdout(&run.key).await, "0\n");
}

#[tokio::test]
async fn a_guest_starts_without_a_sandbox_only_if_it_accepts_that_or_has_its_own_user() {
    let mut site = Site::new("env CAUSEWAY_PASSWD=site").await;

    for (is_required, has_own_user, starts) in [(true, false, false), (false, false, true), (true, true, true)] {
        site.sandbox.has_own_user = has_own_user;
        let run = request(&["true"]);
        site.accept(&run, is_required, false);
        let _runner = site.start(&run.key, &[]);

        let ended = end(&site.gateway, &run.key).await;
        if starts {
            assert_eq!(ended.reason, None);
            assert!(log(&site.gateway, &run.key, LogStream::Stderr).contains("can read this run's files"));
        } else {
            assert_eq!((ended.exit_code, code(&ended)), (None, Some(ReasonCode::BackendUnsupported)));
            assert!(ended.reason.unwrap().detail.contains("accept_unisolated"));
        }
    }
}
