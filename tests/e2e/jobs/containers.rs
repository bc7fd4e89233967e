//! Container images on a plain machine: Debian's podman with storage of its own, and real registries on loopback.

use super::accelerators::{nvidia, pool, printed, script, start};
use super::secrets::ok;
use e2e::images::{Registry, podman, push, shell};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, ended, files_below, holds, output, processes_below, shell_task};
use serde_json::{Value, json};

const LOGIN: &str = "ada:open sesame";
/// The same with bcrypt, and in Base64.
const HTPASSWD: &str = "ada:$2b$04$s5VaLEuOhKzD2N7l21FHI.1cWTg5Mc/2/RxYvIbp3HAZaevZQ1shi\n";
const LOGIN_ENCODED: &str = "YWRhOm9wZW4gc2VzYW1l";

fn task(name: &str, image: &str, script: &str) -> Value {
    let mut task = shell_task(name, script, &[]);
    (task["image"], task["outputs"], task["retry"]) = (json!(image), json!([]), json!({ "max_attempts": 1 }));
    task
}

async fn end(ring: &Ring, id: &str) -> Value {
    ended(&ring.client(0).unwrap(), id, WAIT_TIMEOUT).await.unwrap()
}

async fn assert_fails(ring: &Ring, task: &Value, reason: &str) {
    let done = end(ring, &start(ring, task).await).await;
    assert_eq!(done["reason"]["code"], reason, "{done}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_without_an_ssh_server_is_entered_and_serves_as_a_replica() {
    let folder = tempfile::tempdir().unwrap();
    let registry = Registry::start(folder.path(), "").await.unwrap();
    let (engine, image) =
        (podman(folder.path(), &[&registry.address]).unwrap(), format!("{}/busybox:1", registry.address));
    push(folder.path(), &image).unwrap();
    let local = format!("[adapters.local]\nfilter_syscalls = true\nimage_engine = {engine:?}\n");
    let pools = vec![Some(pool(&[("", 0)]) + &local)];
    let extra = "[gateway]\nlisten = '127.0.0.1:0'".to_owned();
    let ring = Ring::start(RingOptions { nodes: 1, pools, extra, ..RingOptions::default() }).await.unwrap();
    super::entering::scenario(&ring, "image", &[("IMAGE", image.as_str())]);
    super::entering::scenario_in("serving", &ring, "container", &[("IMAGE", image.as_str())]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_array_asks_the_registry_once() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    let registry = Registry::start(dir, "").await.unwrap();
    let real_engine = podman(dir, &[&registry.address]).unwrap();
    let image = format!("{}/busybox:1", registry.address);
    push(dir, &image).unwrap();

    let engine = dir.join("counting/podman");
    let calls = dir.join("calls");
    std::fs::create_dir(dir.join("counting")).unwrap();
    script(&engine, &format!("printf '%s\\n' \"$@\" >> {calls:?}\nexec {real_engine:?} \"$@\""));
    let pools = vec![Some(format!("{}[adapters.local]\nimage_engine = {engine:?}\n", pool(&[("", 0)])))];
    let ring = Ring::start(RingOptions { nodes: 1, pools, ..RingOptions::default() }).await.unwrap();

    for arrays in 1..=2 {
        let mut array = task(&format!("sweep-{arrays}"), &image, "test -e /app/show && mkdir /app/own");
        array["array"] = json!("1-3%1");
        let done = end(&ring, &start(&ring, &array).await).await;
        assert_eq!(done["state"], "succeeded", "{done}");

        let arguments = std::fs::read_to_string(&calls).unwrap();
        assert_eq!(arguments.lines().filter(|argument| *argument == "pull").count(), arrays, "{arguments}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_whose_driver_is_too_old_for_the_image_is_passed_over() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    let registry = Registry::start(dir, "").await.unwrap();
    let (engine, image) = (podman(dir, &[&registry.address]).unwrap(), format!("{}/busybox:1", registry.address));
    push(dir, &image).unwrap();
    let pools = [("535.216.01", "12.2"), ("550.90.12", "12.4")].map(|(driver, cuda)| {
        let tools = dir.join(driver);
        std::fs::create_dir(&tools).unwrap();
        let settings = nvidia(&tools);
        let listing = std::fs::read_to_string(tools.join("nvidia-smi")).unwrap();
        script(
            &tools.join("nvidia-smi"),
            &format!("echo 'Driver Version : {driver}\nCUDA Version : {cuda}'\n{listing}"),
        );
        Some(format!("{}[adapters.local]\nimage_engine = {engine:?}\n{settings}", pool(&[("", 0)])))
    });
    let ring = Ring::start(RingOptions { nodes: 2, pools: pools.into(), ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();

    ok(&ring, 1, "pool cordon main");
    let mut task = task("cuda", &image, "echo $LD_LIBRARY_PATH");
    task["resources"]["gpus"] = json!("H800:1");
    let id = start(&ring, &task).await;
    let events = || ok(&ring, 0, &format!("task events {id}"));
    ring.wait_for_output(0, &format!("task events {id}"), "the driver is 535.216.01 with CUDA 12.2").await;
    ok(&ring, 1, "pool uncordon main");
    let done = end(&ring, &id).await;
    assert_eq!(done["state"], "succeeded", "its only attempt was used: {done}");
    assert_eq!(printed(&ring, &id).await, "/usr/local/cuda/compat:/usr/local/nvidia/lib64\n");
    assert_eq!(events().matches("run_ended").count(), 2, "the old driver was tried again: {}", events());
    let purchase = client.get(&format!("/v1/tasks/{id}/purchase"), vec![]).await.unwrap();
    assert_eq!(purchase["declared_chips"], false, "{purchase}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn images_run_with_the_limits_devices_and_lifetime_of_processes() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    std::fs::write(dir.join("htpasswd"), HTPASSWD).unwrap();
    let auth = format!("auth: {{htpasswd: {{realm: test, path: {:?}}}}}", dir.join("htpasswd"));
    let (public, private) = (Registry::start(dir, "").await.unwrap(), Registry::start(dir, &auth).await.unwrap());
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let stalled = silent.local_addr().unwrap().to_string();
    let registries = [public.address.as_str(), &private.address, &stalled];
    let engine = podman(dir, &registries).unwrap();
    let image = format!("{}/busybox:1", public.address);
    push(dir, &image).unwrap();
    std::fs::write(dir.join("libcuda.so.1"), "driver\n").unwrap();
    shell(dir, "cc -shared -Wl,-soname,libnvidia-ml.so.1 -o libnvidia-ml.so.1 -x c /dev/null").unwrap();
    let extra = format!(
        "[adapters.local]\nfilter_syscalls = true\nimage_engine = {engine:?}\n\
        image_registries = {registries:?}\n{}",
        nvidia(dir)
    );
    let pools = vec![Some(pool(&[("", 0)]).replacen('\n', "\nnetwork = 'none'\nallow_root = true\n", 1))];
    let mut ring = Ring::start(RingOptions { nodes: 1, extra, pools, ..RingOptions::default() }).await.unwrap();
    let client = ring.client(0).unwrap();

    // The tag moves during a task's first run, whose image the second run gets too.
    let moving = format!("{}/busybox:moving", public.address);
    shell(dir, &format!("./podman pull -q {image}; ./podman push -q {image} {moving}")).unwrap();
    let id = start(&ring, &task("pinned", &moving, "echo $A $CAUSEWAY_FENCE; sleep 600")).await;
    let first = printed(&ring, &id).await;
    shell(dir, &format!("tar -C fs -c . | ./podman import -q -c ENV=A=moved - {moving}; ./podman push -q {moving}"))
        .unwrap();
    ok(&ring, 0, "host exclude @node --move-runs");
    ok(&ring, 0, "host return @node");
    let second = ring.wait_for_value("the second run", async || printed(&ring, &id).await, |log| *log != first).await;
    assert!(!second.contains("moved"), "{second}");
    ok(&ring, 0, &format!("task cancel {id} --yes"));

    let mut waiting = task("stalled", &format!("{stalled}/busybox:1"), "true");
    waiting["max_runtime"] = json!("1s");
    let waiting = start(&ring, &waiting).await;

    let script = r#"set -e; exec > out; echo $(whoami) $PWD $HOME $A $B $(cat /root/weights) $(ls /dev/nvidia?)
        echo $NVIDIA_VISIBLE_DEVICES $(cat $LD_LIBRARY_PATH/libcuda.so.1) $(grep -c : /proc/net/dev) $(grep CapEff /proc/self/status)
        strings /etc/ld.so.cache | grep $LD_LIBRARY_PATH/libnvidia-ml.so.1 > /dev/null
        true <> /dev/nvidia2; test ! -e /usr/bin/podman; nvidia-smi > /dev/shm/list; echo changed > /root/weights"#;
    for name in ["environment", "unchanged"] {
        let mut task = task(name, &image, script);
        (task["env"], task["outputs"], task["resources"]["gpus"]) =
            (json!({ "B": "task" }), json!(["out"]), json!("H800:1"));
        let id = start(&ring, &task).await;
        let done = end(&ring, &id).await;
        assert_eq!(done["state"], "succeeded", "{done}\n{}", ok(&ring, 0, &format!("task logs {id}")));
        let expected = "causeway /run/causeway/run /run/causeway/run image task model /dev/nvidia2\n\
            GPU-a driver 1 CapEff: 0000000000000000\n";
        assert_eq!(String::from_utf8(output(&client, &done, "out").await.unwrap()).unwrap(), expected);
    }
    assert_eq!(std::fs::read_to_string(dir.join("canary")).unwrap(), "kept\n");

    let script =
        "set -e; cd /root; before=$(stat -c '%U %a' weights); chmod 600 weights; echo $before $(stat -c %a weights)";
    assert_eq!(printed(&ring, &start(&ring, &task("owner", &image, script)).await).await, "causeway 640 600\n");

    let script = "set -e; chown 42:42 /root/weights; read inside outside count < /proc/self/uid_map; test $outside != 0
        echo $(id -u) $USER $(stat -c %u /root/weights) $count";
    let mut root = task("root", &image, script);
    root["user"] = json!("root");
    assert_eq!(printed(&ring, &start(&ring, &root).await).await, "0 root 0 1\n");

    let mut default = task("default", &image, "");
    default.as_object_mut().unwrap().remove("command");
    assert_eq!(printed(&ring, &start(&ring, &default).await).await, "/app default\n");
    (default["name"], default["args"]) = (json!("args"), json!(["two  words", "$HOME"]));
    assert_eq!(printed(&ring, &start(&ring, &default).await).await, "/app two  words $HOME\n");
    assert_fails(&ring, &task("memory", &image, "tail /dev/zero"), "oom").await;
    assert_fails(&ring, &task("missing", &format!("{}/busybox:2", public.address), "true"), "image_missing").await;

    // The engine has the image after the first of these, and the registry still decides.
    std::fs::write(dir.join("login"), LOGIN).unwrap();
    ok(&ring, 0, &format!("secret set LOGIN --from-file {}", dir.join("login").display()));
    let closed = format!("{}/busybox:1", private.address);
    let mut allowed = task("allowed", &closed, "echo in");
    allowed["image_pull_secret"] = json!("LOGIN");
    assert_eq!(printed(&ring, &start(&ring, &allowed).await).await, "in\n");
    assert_fails(&ring, &task("anonymous", &closed, "true"), "image_missing").await;
    for file in files_below(ring.folder()) {
        let bytes = std::fs::read(&file).unwrap_or_default();
        assert!(!holds(&bytes, LOGIN) && !holds(&bytes, LOGIN_ENCODED), "{}", file.display());
    }

    // A pull and a run both outlast the node. The pull also outlasts its time limit.
    ring.wait_for_output(0, &format!("task events {waiting}"), "pulling image").await;
    let lasting =
        start(&ring, &task("lasting", &image, "trap 'echo saved; exit' TERM; echo up; sleep 60 & wait")).await;
    printed(&ring, &lasting).await;
    ring.kill_and_restart(0).await.unwrap();
    for id in [&waiting, &lasting] {
        ok(&ring, 0, &format!("task cancel {id} --yes"));
        assert_eq!(end(&ring, id).await["state"], "cancelled");
    }
    ring.wait_until("the run has saved", || async { printed(&ring, &lasting).await == "up\nsaved\n" }).await;
    drop((public, private));

    // Without its registry, a stored image starts for the login that has pulled it, and for no other.
    allowed["name"] = json!("still-allowed");
    for stored in [task("stored", &image, "true"), allowed] {
        let id = start(&ring, &stored).await;
        assert_eq!(end(&ring, &id).await["state"], "succeeded");
    }
    let mut unstored = task("never-allowed", &closed, "true");
    unstored["max_runtime"] = json!("1m");
    assert_fails(&ring, &unstored, "transfer_failed").await;
    (unstored["name"], unstored["max_runtime"]) = (json!("patient"), json!("1d"));
    let id = start(&ring, &unstored).await;
    ring.wait_for_output(0, &format!("task events {id}"), "waiting for the registry").await;
    ok(&ring, 0, &format!("task cancel {id} --yes"));
    assert_eq!(end(&ring, &id).await["state"], "cancelled");
    ring.wait_until("no process is left", || async { processes_below(dir).is_empty() }).await;
    assert_eq!(shell(dir, "./podman ps --all --quiet").unwrap(), "");
}
