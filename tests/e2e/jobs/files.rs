//! Folders, patterns, links and pipes as inputs and outputs, through the CLI and three regions.

use super::transfers::fetched;
use adapter_files::sealed::is_encrypted_name;
use cpi::ids::ContentDigest;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, command, ended, files_below, input, shell_task, submit};
use serde_json::{Value, json};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A user's folder and terminal at the first region.
struct User<'a> {
    ring: &'a Ring,
    folder: PathBuf,
}

struct Finished {
    code: i32,
    stdout: String,
    stderr: String,
}

impl<'a> User<'a> {
    /// Prepares a new folder with a shell script.
    fn new(ring: &'a Ring, name: &str, script: &str) -> Self {
        let user = Self { ring, folder: ring.folder().join(name) };
        std::fs::create_dir(&user.folder).unwrap();
        user.shell(script);
        user
    }

    fn shell(&self, script: &str) {
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&self.folder).status().unwrap().success());
    }

    fn cli(&self, arguments: &[&str], stdin: &str) -> Finished {
        let mut command = command(&self.ring.nodes[0].data_dir, arguments).unwrap();
        command.current_dir(&self.folder).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(stdin.as_bytes()).unwrap();
        let done = child.wait_with_output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Finished { code: done.status.code().unwrap(), stdout: text(done.stdout), stderr: text(done.stderr) }
    }

    /// Runs `script` in the second region, and downloads its outputs into `../NAME.out`.
    fn run(&self, script: &str, fields: Value, stdin: &str) -> Finished {
        let mut document = shell_task("files", &format!("set -ex; {script}"), &["r1"]);
        document["resources"]["storage"] = json!("64 MiB");
        document.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        std::fs::write(self.folder.join("task.json"), document.to_string()).unwrap();
        let results = self.result("");
        self.cli(&["task", "run", "task.json", "--wait", "-o", "json", "--output", results.to_str().unwrap()], stdin)
    }

    fn result(&self, path: &str) -> PathBuf {
        self.folder.with_extension("out").join(path)
    }

    fn read(&self, path: &str) -> String {
        std::fs::read_to_string(self.result(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
    }
}

impl Finished {
    #[track_caller]
    fn expect(&self, code: i32, message: &str) {
        assert!(self.code == code && self.stderr.contains(message), "{}: {}", self.code, self.stderr);
    }

    fn id(&self) -> String {
        serde_json::from_str::<Value>(&self.stdout).unwrap()["id"].as_str().unwrap().to_owned()
    }
}

fn is_executable(path: &Path) -> bool {
    path.metadata().unwrap().permissions().mode() & 0o100 != 0
}

/// Counts a node's bundles, or else its plain files. Manifests, logs, outputs and folders of one file are too small to count.
fn large_files(data_dir: &Path, are_bundles: bool) -> usize {
    let is_counted = |path: &&PathBuf| {
        let digest = format!("sha256:{}", path.file_stem().unwrap().display()).parse().unwrap();
        path.metadata().unwrap().len() > 8192 && is_encrypted_name(&digest) == are_bundles
    };
    files_below(&data_dir.join("artifacts/sha256")).iter().filter(is_counted).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_travel_to_another_region_and_back() {
    let ring = Ring::start(RingOptions::default()).await.unwrap();
    a_project_arrives_as_it_is_and_only_changes_are_sent_again(&ring).await;
    a_custodian_gets_only_the_changes_of_an_encrypted_folder(&ring).await;
    folders_and_patterns_come_back_also_after_a_failure(&ring);
    links_that_leave_are_refused(&ring);
    an_uploaded_folder_is_not_trusted(&ring).await;
}

async fn a_project_arrives_as_it_is_and_only_changes_are_sent_again(ring: &Ring) {
    let user = User::new(
        ring,
        "project",
        "mkdir -p .git empty 数据 many data; echo x > .git/HEAD; echo 权重 > '数据/a b'; ln -s '数据/a b' link
        printf '#!/bin/sh\\necho ran\\n' | tee run.sh > ../single.sh; chmod 750 run.sh ../single.sh
        printf 'data/\\r\\n*.log\\r\\nmany/\\r\\n' > .gitignore; echo '!keep.log' > .causewayignore
        echo 1 | tee a.log keep.log data/set.csv config > /dev/null; echo 2 > ../config
        head -c 600000 /dev/urandom > large; chmod 751 large
        for n in $(seq 1100); do echo $n > many/$n.txt; done; echo > many/other",
    );
    let script =
        "[ $(./run.sh) = ran ]; [ $(./single) = ran ]; [ $(stat -c %a run.sh) = 750 ]; [ -d empty ]; [ -L link ]
        [ $(stat -c %a large) = 751 ]; [ ! -e .git ]; [ ! -e a.log ]; [ ! -e many ]; [ $(ls texts | wc -l) = 1100 ]
        cat link keep.log data/set.csv config piped > out; sha256sum < large >> out";
    let fields = json!({ "workdir": ".", "durability": "quorum", "inputs": [
        { "path": "data", "from": "data" },
        { "path": "texts", "from": "many/*.txt" },
        { "path": "single", "from": "../single.sh" },
        { "path": "config", "from": "../config" },
        { "path": "piped", "from": "/dev/stdin" },
    ]});
    user.run(script, fields.clone(), "from a pipe\n").expect(0, "\"a.log\"");
    let large = ContentDigest::of(&std::fs::read(user.folder.join("large")).unwrap()).hex();
    assert_eq!(user.read("out"), format!("权重\n1\n1\n2\nfrom a pipe\n{large}  -\n"));

    // The third region is a custodian, and gets a bundle of each folder.
    let parts = || [0, 1, 2].map(|at| large_files(&ring.nodes[at].data_dir, false));
    let has_bundles = |count| std::future::ready(large_files(&ring.nodes[2].data_dir, true) == count);
    ring.wait_until("the custodian has both large folders and the file index", || has_bundles(3)).await;
    let [before, ..] = parts();
    assert_eq!(parts(), [before, before, 0]);

    user.shell("echo new > many/500.txt");
    user.cli(&["task", "plan", "task.json"], "from a pipe\n").expect(1, "not uploaded yet");
    user.run(script, fields, "from a pipe\n").expect(0, "");
    ring.wait_until("the custodian has the changed folder and index", || has_bundles(5)).await;
    // One archive and the file index.
    assert_eq!(parts(), [before + 2, before + 2, 0]);

    user.run("true", json!({ "inputs": [{ "path": "a", "from": "absent.txt" }] }), "").expect(2, "absent.txt");
    user.run("true", json!({ "inputs": [{ "path": "a", "from": "many/*.csv" }] }), "").expect(2, "many/*.csv");
}

async fn a_custodian_gets_only_the_changes_of_an_encrypted_folder(ring: &Ring) {
    let user = User::new(ring, "shards", "for n in $(seq 7); do head -c 1100000 /dev/urandom > $n; done");
    let received_by_custodian = async |count: usize| {
        user.run("touch out", json!({ "workdir": ".", "durability": "quorum" }), "").expect(0, "");
        let all = async || fetched(ring, 2, "received_bytes");
        ring.wait_for_value("the folder's bundle", all, |all| all.len() == count).await[count - 1]
    };
    assert!(received_by_custodian(1).await > 7_700_000);

    // The part that follows the folder's manifest shares a chunk with it.
    user.shell("head -c 1100000 /dev/urandom > 3");
    let received_bytes = received_by_custodian(2).await;
    assert!(received_bytes < 2_300_000, "{received_bytes}");
}

fn folders_and_patterns_come_back_also_after_a_failure(ring: &Ring) {
    let user = User::new(ring, "results", "mkdir -p ../results.out/ckpt; echo mine > ../results.out/ckpt/old");
    let script = "mkdir -p ckpt/empty plain deep/er; echo w | tee ckpt/1.pt plain/a top.bin deep/er/m.json > tool
        chmod +x tool plain/a; ln -s 1.pt ckpt/last; ln -s ../top.bin ckpt/top; echo '{}' > a.json; exit 3";
    let outputs = ["ckpt/", "plain", "**/*.json", "tool", "top.bin"].map(|path| json!({ "path": path }));
    let failed = user.run(script, json!({ "outputs": outputs }), "");
    failed.expect(7, "exit code 3");
    for path in ["ckpt/1.pt", "ckpt/last", "ckpt/top", "plain/a", "deep/er/m.json", "tool"] {
        assert_eq!(user.read(path), "w\n");
    }
    assert_eq!(user.read("ckpt/old"), "mine\n");
    assert!(user.result("ckpt/last").is_symlink() && user.result("ckpt/empty").is_dir());
    assert_eq!(["tool", "plain/a", "top.bin"].map(|path| is_executable(&user.result(path))), [true, true, false]);

    let id = failed.id();
    let print = |name| user.cli(&["task", "artifacts", &id, name, "--output", "-"], "");
    assert_eq!((print("tool").stdout, print("a.json").stdout), ("w\n".to_owned(), "{}\n".to_owned()));
    print("b.json").expect(3, "b.json");

    user.shell("mkdir elsewhere target; ln -s ../elsewhere target/plain");
    user.cli(&["task", "artifacts", &id, "--output", "target"], "").expect(1, "unsafe_path");
    assert!(files_below(&user.folder.join("elsewhere")).is_empty() && user.folder.join("target/tool").exists());
}

fn links_that_leave_are_refused(ring: &Ring) {
    let user = User::new(ring, "links", "mkdir src; echo key > secret; ln -s ../secret src/key");
    user.run("true", json!({ "inputs": [{ "path": "src", "from": "src" }] }), "").expect(2, "src/key");
    let script = "mkdir d; echo kept > d/a; ln -s ../../request.json d/up";
    user.run(script, json!({ "outputs": [{ "path": "d/" }] }), "").expect(0, "d/up");
    assert_eq!(files_below(&user.result("")), [user.result("d/a")]);
}

async fn an_uploaded_folder_is_not_trusted(ring: &Ring) {
    let client = ring.client(0).unwrap();
    let with_folder = async |content: &[u8], parts_bytes: usize| {
        let mut folder = input(&client, "in", content).await.unwrap();
        (folder["folder"], folder["size_bytes"]) = (json!(true), json!(content.len() + parts_bytes));
        let mut document = shell_task("folder", "cp in/a out", &["r1"]);
        document["inputs"] = json!([folder]);
        submit(&client, &document, &ContentDigest::of(content).hex()).await
    };
    let user = User::new(ring, "tars", "echo a > a; tar cf good.tar a; ln -s ../../.. up; tar cf bad.tar a up");
    for (archive, reason) in [("good.tar", Value::Null), ("bad.tar", json!("unsafe_path"))] {
        let task = with_folder(&std::fs::read(user.folder.join(archive)).unwrap(), 0).await.unwrap();
        let task = ended(&client, task["id"].as_str().unwrap(), WAIT_TIMEOUT).await.unwrap();
        assert_eq!(task["reason"]["code"], reason, "{task}");
    }
    input(&client, "", b"a").await.unwrap();
    for (path, content, cause) in [("../a", b"a", "not a relative path"), ("a", b"b", "sha256:3e23e8")] {
        let file = json!({ "path": path, "digest": ContentDigest::of(content).to_string(), "size_bytes": 1 });
        let manifest = json!({ "causeway_folder": 1, "files": [file] }).to_string();
        let error = with_folder(manifest.as_bytes(), 1).await.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}
