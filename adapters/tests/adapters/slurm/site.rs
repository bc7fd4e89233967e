//! Chip names and the operator's settings on a real Slurm.

use super::support::{eventually, output_of, servers, shown};
use super::{USER, cluster, has_accounting, lab, lab_with, request};
use adapter_contract::contract::{Adapter as _, RunRequest};
use adapter_contract::job::ORIGIN_VARIABLE;
use serde_json::json;
use std::os::unix::fs::PermissionsExt as _;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn untyped_and_detected_gpus_are_offered_and_jobs_get_the_right_ones() {
    let cluster = cluster();
    let lab = lab(&cluster, "gres", false).await;
    let notes = lab.adapter.health().await.notes.concat();
    assert!(notes.contains(r#"chip_names = { "gpu" = "MODEL" }"#) && notes.contains("run as root"), "{notes}");
    assert!(notes.contains("TmpDisk"), "{notes}");
    let offered: Vec<_> = servers(&lab, "gpu").await.into_iter().map(|one| (one.class, one.total.cpu_milli)).collect();
    // Four cores of the first node are reserved for the system.
    assert_eq!(offered, [("nvl40s-8".to_owned(), 60_000), ("gengpu-4".to_owned(), 64_000)]);
    for (pool, class, node) in [("main", "nvh100s80-8", "n1"), ("gpu", "nvl40s-8", "n7"), ("gpu", "gengpu-4", "n8")] {
        let mut asked = request(&["sh", "-c", "echo $SLURMD_NODENAME $CUDA_VISIBLE_DEVICES"]);
        (asked.pool, asked.class, asked.need.chip_milli) = (pool.to_owned(), class.to_owned(), 2000);
        let output = output_of(&lab, &asked).await;
        assert_eq!((output.split(' ').next(), output.matches(',').count()), (Some(node), 1), "{output}");
    }
    let named = json!({ "allow_root": true, "scratch_bytes": 1_u64 << 40,
        "chip_names": { "gpu": { "gpu": "T4" }, "parts": { "a100": "NVA100S80" } } });
    let lab = lab_with(&cluster, "named", false, named).await;
    assert_eq!(servers(&lab, "gpu").await[1].class, "nvt4-4");
    assert_eq!(lab.adapter.health().await.notes, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn job_options_and_the_preamble_reach_the_job() {
    let cluster = cluster();
    let config = json!({
        "preamble": "shopt -q login_shell\r\nexport SITE=\"it's $USER\"\r\n",
        "wckey": "grant", "licenses": "solver:1", "constraint": "cpu-64|ib", "account": "shared",
        "pools": { "main": { "exclusive": true } },
        "origins": { "north": { "account": "guests", "qos": "short" } },
    });
    let lab = lab_with(&cluster, "site", true, config).await;
    for (origin, accounting) in [("south", "shared normal"), ("north", "guests short")] {
        let mut asked = request(&["sh", "-c", "echo $SITE"]);
        asked.env.insert(ORIGIN_VARIABLE.to_owned(), origin.to_owned());
        assert_eq!(output_of(&lab, &asked).await, format!("it's {USER}"));
        assert_eq!(shown(&cluster, &asked.key, "%w %W %f %C"), "grant solver:1 cpu-64&(cpu-64|ib) 64");
        assert!(!has_accounting(&cluster) || shown(&cluster, &asked.key, "%a %q") == accounting);
    }
}

/// Serves HTTP CONNECT, and reports each tunnel.
async fn proxy(listener: TcpListener, tunnels: tokio::sync::mpsc::UnboundedSender<()>) {
    while let Ok((stream, _)) = listener.accept().await {
        let (mut client, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") && client.read_line(&mut head).await.expect("a line") > 0 {}
        let target = head.strip_prefix("CONNECT ").and_then(|rest| rest.split(' ').next()).expect("a tunnel");
        let mut server = TcpStream::connect(target).await.expect("the gateway");
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.expect("written");
        tunnels.send(()).expect("the test runs");
        tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn jobs_download_the_runner_through_a_proxy_and_delete_it() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let (sender, tunnels) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(proxy(listener, sender));
    let lab = lab_with(&cluster(), "download", true, json!({ "runner": "download", "proxy": url })).await;
    for ranks in [1, 2] {
        assert!(output_of(&lab, &RunRequest { ranks, ..request(&["echo", "fetched"]) }).await.contains("fetched"));
    }
    // Each of the three runners is downloaded and then connects.
    assert!(tunnels.len() >= 6, "{}", tunnels.len());
    let is_left = |entry: std::io::Result<std::fs::DirEntry>| entry.is_ok_and(|entry| entry.path().is_dir());
    eventually("nothing is left", async || !lab.dir.path().join("runs").read_dir().expect("a folder").any(is_left))
        .await;
}

/// The stand-in for Apptainer takes the image from its arguments and starts the runner that is to be mounted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Slurm: make backends BACKENDS=slurm"]
async fn an_image_runs_through_apptainer() {
    let cluster = cluster();
    let stand_in = cluster.join("shared").canonicalize().expect("a folder").join("apptainer");
    let script = "#!/bin/sh\n[ \"$1 $2 $3 $6\" = 'exec --no-home --bind /.causeway-runner' ] || exit 2\n\
                  runner=${4#*,}; IMAGE=$5 exec \"${runner%%:*}\"\n";
    std::fs::write(&stand_in, script).expect("written");
    std::fs::set_permissions(&stand_in, std::fs::Permissions::from_mode(0o755)).expect("executable");
    let site = json!({ "images": "apptainer", "apptainer": stand_in, "pin_images": false });
    let lab = lab_with(&cluster, "image", true, site).await;
    assert!(lab.adapter.describe().runs_images);
    let asked = RunRequest { image: Some("python:3".to_owned()), ..request(&["sh", "-c", "echo $IMAGE"]) };
    assert_eq!(output_of(&lab, &asked).await, "docker://python:3");
}
