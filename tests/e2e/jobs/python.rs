//! The Python SDK, installed from its wheel, against a live node.

use e2e::ring::{Ring, RingOptions};
use std::process::Command;

const SCRIPT: &str = r#"
tools=$(scripts/python.sh)
"$tools/pip" wheel --quiet --no-deps --no-build-isolation --no-index --wheel-dir "$WORK" sdk/python
"$tools/pip" install --quiet --no-deps --no-index --target "$WORK/site" "$WORK"/*.whl
test -e "$WORK/site/causeway/py.typed"
mkdir "$WORK/bin"
ln -s "$CAUSEWAY_CLIENT_PROGRAM" "$WORK/bin/causeway"
PATH=$WORK/bin:$PATH PYTHONPATH=$WORK/site PYTHONDONTWRITEBYTECODE=1 "$tools/pytest" -q -p no:cacheprovider --basetemp "$WORK/tmp" sdk/python/tests
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_python_sdk_passes_its_tests() {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let work = tempfile::tempdir().unwrap();
    let done = Command::new("sh")
        .args(["-ec", SCRIPT])
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
        .env("CAUSEWAY_PROGRAM", e2e::ring::binary("causeway").unwrap())
        .env("CAUSEWAY_CLIENT_PROGRAM", e2e::ring::binary("causeway-client").unwrap())
        .env("WORK", work.path())
        .env("CAUSEWAY_ADDR", ring.client(0).unwrap().base())
        .env("CAUSEWAY_TOKEN", std::fs::read_to_string(ring.nodes[0].data_dir.join("api.key")).unwrap().trim())
        .output()
        .unwrap();
    let [stdout, stderr] = [&done.stdout, &done.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(done.status.success(), "{stdout}{stderr}");
}
