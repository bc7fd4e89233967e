//! Paths in datasets, appending, one element for each file, merged outputs and reuse.

use e2e::ring::{Ring, RingOptions, command};
use serde_json::{Value, json};
use std::path::PathBuf;

/// Writes the files that it sees, in capitals, below `out`.
const TOKENIZE: &str = "mkdir -p out/$(dirname $1); cat raw/*/* | tr a-z A-Z >out/$1";
const EACH: &str = "run --name tok --each data:raw/*/*.txt --save out/=tokens";

/// A project's folder, and the CLI in it.
struct Project<'a> {
    ring: &'a Ring,
    folder: PathBuf,
}

impl<'a> Project<'a> {
    fn new(ring: &'a Ring) -> Self {
        let folder = ring.folder().join("project");
        std::fs::create_dir(&folder).unwrap();
        Self { ring, folder }
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.folder.join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    fn read(&self, path: &str) -> Option<String> {
        std::fs::read_to_string(self.folder.join(path)).ok()
    }

    /// Expects `code`, and returns the standard output and standard error.
    #[track_caller]
    fn cli(&self, code: i32, line: &str) -> (String, String) {
        let mut command = command(&self.ring.nodes[0].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
        let done = command.current_dir(&self.folder).output().unwrap();
        assert_eq!(done.status.code(), Some(code), "{line}: {done:?}");
        (String::from_utf8(done.stdout).unwrap(), String::from_utf8(done.stderr).unwrap())
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.cli(0, &format!("-o json {line}")).0).unwrap()
    }

    /// Runs an array, and returns what became of its elements.
    #[track_caller]
    fn summary(&self, line: &str) -> String {
        self.json(line)["array"]["summary"].as_str().unwrap().to_owned()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_new_and_changed_files_run_and_all_results_make_one_version() {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let project = Project::new(&ring);
    project.write("tok.sh", TOKENIZE);
    for (path, text) in [("jan/a.txt", "a"), ("jan/b.txt", "b"), ("feb/c.txt", "c"), ("mar/d.md", "d")] {
        project.write(&format!("../months/{path}"), text);
    }

    // A stale copy in the project's folder must not replace the dataset's file.
    project.write("raw/jan/a.txt", "stale");
    project.cli(0, "data put raw/jan ../months/jan");
    project.cli(0, &format!("{EACH} -d --reuse -- sh tok.sh {{file}}"));
    let read =
        project.cli(0, "run --after tok --input data:tokens/raw/jan -- cat tokens/raw/jan/a.txt tokens/raw/jan/b.txt");
    assert_eq!(read.0.trim_end(), "AB");
    assert_eq!(project.json("status tok.1")["name"], "tok[jan/b.txt]");

    std::thread::scope(|scope| {
        scope.spawn(|| project.cli(0, "data put raw/feb ../months/feb"));
        scope.spawn(|| project.cli(0, "data put raw/mar ../months/mar"));
    });
    assert_eq!(project.json("data show raw@3")["files"], 4);
    assert_eq!(project.summary("run --from tok --latest"), "1 succeeded, 2 reused");

    // One file changes and one goes. The code has only a new time.
    project.write("tok.sh", TOKENIZE);
    project.write("../months/jan/a.txt", "new");
    std::fs::remove_file(project.folder.join("../months/jan/b.txt")).unwrap();
    project.cli(0, "data put raw/jan ../months/jan");
    assert_eq!(project.summary(&format!("{EACH} --reuse -- sh tok.sh {{file}}")), "1 succeeded, 1 reused");
    assert_eq!(project.summary("run --from tok --latest"), "2 reused");

    project.cli(0, "get data:tokens@4 ../all");
    let texts = ["jan/a.txt", "jan/b.txt", "feb/c.txt"].map(|path| project.read(&format!("../all/raw/{path}")));
    assert_eq!(texts, [Some("NEW".to_owned()), None, Some("C".to_owned())]);

    project.cli(0, "get data:tokens@1/raw/jan/b.txt ../one");
    assert_eq!([project.read("../one/raw/jan/a.txt"), project.read("../one/raw/jan/b.txt")], [None, Some("B".into())]);
    assert!(project.cli(0, "show data:tokens@1").0.contains("each of data:raw@1/*/*.txt"));

    assert_eq!(project.summary(&format!("{EACH} -- sh tok.sh {{file}}")), "2 succeeded");
    project.write("tok.sh", &format!("{TOKENIZE}; cp $1 out/last"));
    let clash = project.cli(7, &format!("{EACH} --reuse -- sh tok.sh {{file}}")).1;
    assert!(["\"last\"", "tok[feb/c.txt]", "tok[jan/a.txt]"].iter().all(|word| clash.contains(word)), "{clash}");
    assert_eq!(project.json("data show tokens")["version"], 5);

    let changes = project.cli(1, "task diff data:tokens@1 data:tokens@2").0;
    assert!(changes.contains("data:raw@1/") && changes.contains("data:raw@3/"), "{changes}");

    // What repeats an array gets the memory with which it was last retried.
    project.cli(7, "run --name greedy --each data:raw/feb/* --memory 100MiB -- false");
    project.cli(7, "task retry greedy --memory 300MiB --wait");
    assert_eq!(project.json("show greedy")["items"][0]["document"]["resources"]["memory"], 300 << 20);

    project.cli(0, "run --name read --input data:raw@1 --env STAGE=old -- true");
    project.write("tok.sh", "edited");
    project.cli(0, "workspace create debug --from read --size 50MiB");
    assert!(project.cli(0, "exec debug -- cat tok.sh raw/jan/b.txt").0.ends_with("out/lastb"));
    assert_eq!(project.cli(0, "exec debug -- printenv STAGE").0, "old\n");
    project.cli(0, "workspace delete debug --yes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_part_of_a_dataset_crosses_regions_only_within_its_restrictions() {
    let each = vec!["[negotiation]\nclassifications = { secret = [\"r0\"] }".to_owned()];
    let ring = Ring::start(RingOptions { nodes: 2, each, ..RingOptions::default() }).await.unwrap();
    let project = Project::new(&ring);

    // The version stays in the region that wrote it, so its home has to fetch it first.
    project.write("make.yaml", "name: make\nrun: mkdir out; echo far >out/a; echo other >out/b\ncopies: 1");
    project.cli(0, "run --in r1 --save out/=made make.yaml");
    assert_eq!(project.cli(0, "run --in r1 --input data:made/a -- cat made/a").0, "far\n");

    project.write("../secret/a", "near");
    project.cli(0, "data put secret ../secret --classification secret");
    project.cli(0, "data put secret/more ../secret --unrestricted");

    for reading in ["--input data:secret/more/a", "--each data:secret/**"] {
        let refused = project.cli(7, &format!("run --in r1 {reading} -- true")).1;
        assert!(refused.contains("residency_violated"), "{refused}");
    }
    project.cli(0, "run --name each --each data:secret/a --save out=derived -- cp {file} out");
    for object in ["derived", "task:each.0"] {
        assert_eq!(
            project.json(&format!("data restrictions {object}"))["classifications"],
            json!(["secret"]),
            "{object}"
        );
    }
}
