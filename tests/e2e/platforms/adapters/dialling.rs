//! Remote plugins that dial in to a real node, with client certificates issued through the CLI.

use super::{core_limits, id_of, is_up, run, start};
use e2e::bench::inventory::{cloud_of, in_step, node_over};
use e2e::bench::plugins::remote_entry;
use e2e::ports::Port;
use e2e::ring::{WAIT_TIMEOUT, binary, ended, output, shell_task, submit};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Command};

/// A plugin process started by the test, not by the node. Dropping this stops it.
struct Dialler(Child);

impl Dialler {
    fn start(command: &mut Command, door: &Port, pass: &str) -> Self {
        command.args(["--dial", &format!("127.0.0.1:{}", door.number)]);
        for part in ["ca", "cert", "key"] {
            command.args([format!("--{part}"), format!("{pass}/{part}.pem")]);
        }
        Self(command.spawn().expect("starts"))
    }
}

impl Drop for Dialler {
    fn drop(&mut self) {
        let pid = nix::unistd::Pid::from_raw(i32::try_from(self.0.id()).expect("a pid"));
        let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM);
        let _ = self.0.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_remote_plugin_dials_in_survives_a_node_kill_and_is_revoked() {
    let door = Port::take().expect("a port");
    let mut ring =
        start(remote_entry("own", door.number, "{ runs_dir = \"{dir}/runs\", devices.required = false }")).await;
    assert!(!is_up(&ring, "own").await);
    let pass = ring.folder().join("pass").display().to_string();
    let invited = run(&ring, &["adapter", "invite", "own", "--out", &pass], 0);
    assert!(invited.contains(&format!("--dial 127.0.0.1:{}", door.number)), "{invited}");
    let log = ring.folder().join("plugin.log");
    let mut program = Command::new(binary("causeway-adapter-local").expect("is built"));
    let plugin = Dialler::start(program.stderr(std::fs::File::create(&log).expect("a file")), &door, &pass);
    let said = |words: &str| std::fs::read_to_string(&log).expect("reads").matches(words).count();
    ring.wait_until("dials in", || is_up(&ring, "own")).await;
    assert_eq!(core_limits(plugin.0.id()), ["1", "1"], "a core file would hold credentials");

    let client = ring.client(0).expect("runs");
    let document = shell_task("far", "echo started >> out; while [ ! -e go ]; do sleep 0.05; done", &[]);
    let id = id_of(&submit(&client, &document, "far").await.expect("is accepted"));
    let before = ring.wait_for_state(0, &id, "running").await;

    ring.nodes[0].kill().expect("dies");
    ring.wait_until("its waits grow to the longest", || async { said("cannot be reached") >= 4 }).await;
    ring.nodes[0].start().expect("starts");
    let client = ring.nodes[0].wait_up(WAIT_TIMEOUT).await.expect("comes back");
    ring.wait_until("the plugin is back", || is_up(&ring, "own")).await;
    let runs = std::fs::read_dir(ring.nodes[0].data_dir.join("runs")).expect("a folder");
    let works: Vec<_> = runs.flatten().map(|run| run.path().join("work")).filter(|work| work.is_dir()).collect();
    assert_eq!(works.len(), 1, "{works:?}");
    std::fs::write(works[0].join("go"), "").expect("writes");
    let done = ended(&client, &id, WAIT_TIMEOUT).await.expect("ends");
    assert!(done["state"] == "succeeded" && done["fence"] == before["fence"], "{before}\n{done}");
    assert_eq!(output(&client, &done, "out").await.expect("is here"), b"started\n");

    let failures = || said("is gone") + said("cannot be reached");
    let so_far = failures();
    run(&ring, &["adapter", "revoke", "own", "--yes"], 0);
    assert!(run(&ring, &["adapter", "passes"], 0).contains("revoked"));
    ring.wait_until("it is cut off, and dials in vain", || async { failures() >= so_far + 2 }).await;
    assert!(!is_up(&ring, "own").await);
    let refused = || async {
        client.post("/v1/plans", document.clone()).await.is_ok_and(|plan| plan.to_string().contains("adapter_down"))
    };
    ring.wait_until("its pool takes no work", refused).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs podman and the image of the plugins: make backends BACKENDS=containers"]
async fn a_plugin_dials_in_from_the_image_with_the_manifests_restrictions() {
    let image = std::env::var("CAUSEWAY_PLUGINS_IMAGE").expect("CAUSEWAY_PLUGINS_IMAGE");
    let (door, cloud) = (Port::take().expect("a port"), cloud_of(4).await);
    let ring = node_over(&cloud, Some(door.number)).await.expect("starts");
    let pass = ring.folder().join("pass").display().to_string();
    run(&ring, &["adapter", "invite", "cloud", "--out", &pass], 0);
    // Mimic the ownership and mode that `fsGroup` and `defaultMode` give a Secret.
    for file in std::fs::read_dir(&pass).expect("a folder").flatten() {
        std::os::unix::fs::chown(file.path(), None, Some(65_532)).expect("needs root");
        std::fs::set_permissions(file.path(), std::fs::Permissions::from_mode(0o440)).expect("sets");
    }
    let mut podman = Command::new("podman");
    podman.args(["run", "--rm", "--log-driver=none", "--ulimit=nproc=1024:1024", "--ulimit=nofile=1024:1024"]);
    podman.args(["--read-only", "--read-only-tmpfs=false", "--cap-drop=all", "--security-opt=no-new-privileges"]);
    podman.args(["--memory=256m", &format!("--volume={pass}:/etc/causeway/pass:ro"), &image]);
    let _plugin = Dialler::start(podman.arg("/usr/local/bin/causeway-adapter-openstack"), &door, "/etc/causeway/pass");
    in_step(&ring.client(0).expect("runs"), &cloud).await.expect("the node offers what the plugin found");
}
