//! Tests that imported jobs are valid tasks which do what the originals do.

use super::{check, convert};
use cpi::task::TaskDocument;
use serde_json::json;

const SWEEP: &str = r#"#!/bin/bash -l
#SBATCH -J "my sweep"   # it's a name
#SBATCH --partition=gpu --account abc
#SBATCH -n2 -c 4
#SBATCH --mem-per-cpu=2GB
#SBATCH --gres=gpu:a100:2,lscratch:10
#SBATCH --time=4:00
#SBATCH --array=1-9:2%3
#SBATCH --export=ALL,MODE=no
##SBATCH --exclusive

module load cuda/12.4
#SBATCH --nodes=9
false
cat <<END
	$SLURM_ARRAY_TASK_ID/$SLURM_ARRAY_TASK_COUNT $SLURM_CPUS_PER_TASK $MODE$SLURM_CLUSTER_NAME
END
srun --label -c 4 \
  sh -c 'echo "task $SLURM_PROCID of $SLURM_NTASKS"' | sort
srun -n 1 sh -c 'exit 3'
"#;

const JOB: &str = r#"apiVersion: v1
kind: ConfigMap
---
apiVersion: batch/v1
kind: Job
metadata: { generateName: shards-, namespace: ml, creationTimestamp: null }
spec:
  completions: 5
  parallelism: 2
  completionMode: Indexed
  backoffLimit: 0
  activeDeadlineSeconds: 600
  template:
    spec:
      restartPolicy: Never
      nodeSelector: { nvidia.com/gpu.product: NVIDIA-H100-80GB-HBM3, pool: a }
      containers:
      - name: main
        image: python:3.12
        command: [printf, "%s|"]
        args: ["$(OUT)/it's $(JOB_COMPLETION_INDEX)", "$$(OUT) $(OTHER) $HOME", "$(TOKEN)"]
        env:
        - { name: BASE, value: "007" }
        - { name: OUT, value: "$(BASE)/out" }
        - { name: TOKEN, valueFrom: { secretKeyRef: { name: hub, key: token } } }
        resources:
          requests: { cpu: 500m, memory: 1Gi }
          limits: { memory: 16G, nvidia.com/gpu: 2, hugepages-2Mi: 1Gi }
        volumeMounts: [{ name: data, mountPath: /data }]
      - { name: proxy, image: envoy }
"#;

/// The task, and the line and subject of each note that has a line.
fn import(text: &str) -> (TaskDocument, Vec<String>) {
    let draft = convert(text, "file").unwrap();
    let yaml = draft.to_yaml();
    assert!(draft.notes().iter().all(|note| yaml.contains(&format!("# - {note}\n"))), "{yaml}");
    let subject = |note: &String| Some(note.strip_prefix("line ")?.split(": ").take(2).collect::<Vec<_>>().join(" "));
    (check(&yaml).unwrap_or_else(|error| panic!("{error}\n{yaml}")), draft.notes().iter().filter_map(subject).collect())
}

/// Runs the task's command as the array's element 3.
fn run(task: &TaskDocument) -> (Option<i32>, String) {
    let folder = tempfile::tempdir().unwrap();
    let mut command = std::process::Command::new(&task.command[0]);
    command.args(&task.command[1..]).envs(&task.env).envs([("CAUSEWAY_ARRAY_INDEX", "3"), ("TOKEN", "a b")]);
    let output = command.current_dir(folder.path()).output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

#[test]
fn an_sbatch_script_does_what_it_does_under_slurm() {
    let (task, notes) = import(SWEEP);
    let fields = json!(task);
    let chips = json!({ "model": "a100", "count": 2 });
    assert_eq!(fields["resources"], json!({ "cpu": 8, "memory": 16u64 << 30, "storage": 1 << 30, "chips": chips }));
    assert_eq!(fields["array"], json!({ "indices": "1-9:2", "concurrency": 3 }));
    assert_eq!((task.name.as_str(), task.ranks, task.max_runtime.ms), ("my sweep", 1, 240_000));
    assert_eq!(run(&task), (Some(3), "\t3/5 4 no\ntask 0 of 2\ntask 1 of 2\n".to_owned()));
    let expected = "1 -l|3 --partition=gpu|3 --account abc|6 --gres=gpu:a100:2,lscratch:10|9 --export=ALL|\
        12 module load cuda/12.4|13 #SBATCH --nodes=9|16 SLURM_CLUSTER_NAME|18 srun";
    assert_eq!(notes.join("|"), expected);
    assert_eq!(import(&SWEEP.replace('\n', "\r\n")).0, task);
}

#[test]
fn slurm_totals_become_amounts_per_server() {
    for (options, expected) in [
        ("-N 2 -n 8 -c 2 --gpus=8 --mem=4096 -t 90", json!([2, 8, 4, 4096, 5400])),
        ("-n 6 --ntasks-per-node=2 --gpus-per-task=1 --mem-per-gpu=1g -t 1-12", json!([3, 2, 2, 2048, 129_600])),
        ("--nodes=2-4 --gres=gpu --cpus-per-gpu=6 --time=UNLIMITED", json!([2, 6, 1, 6144, 90 * 86_400])),
        ("--gres=gpu:0 --mem=0 --array=7", json!([1, 1, null, 1024, 3600])),
    ] {
        let (task, _) = import(&format!("#!/bin/sh\n#SBATCH {options}\ntrue\n"));
        let (each, seconds) = (&task.resources, task.max_runtime.ms / 1000);
        let gpus = each.chips.as_ref().map(|chips| chips.count);
        assert_eq!(json!([task.ranks, each.cpu, gpus, each.memory.0 >> 20, seconds]), expected, "{options}");
    }
}

#[test]
fn a_script_keeps_its_interpreter_and_its_options() {
    assert_eq!(run(&import("#!/bin/bash -e\nsrun echo a\nfalse\necho b\n").0), (Some(1), "a\n".to_owned()));
    let (task, _) = import("#!/bin/cat\n#SBATCH -J 'a: b # c'\n$x \u{1b}[0m\nEND_OF_JOB\n");
    assert_eq!((task.name.as_str(), run(&task).1.as_str()), ("a: b # c", "$x \u{1b}[0m\nEND_OF_JOB\n"));
}

#[test]
fn an_indexed_job_becomes_an_array() {
    let (task, notes) = import(JOB);
    let fields = json!(task);
    let chips = json!({ "model": "NVIDIA-H100-80GB-HBM3", "count": 2 });
    assert_eq!(
        fields["resources"],
        json!({ "cpu": "500m", "memory": 16_000_000_000u64, "storage": 1 << 30, "chips": chips })
    );
    assert_eq!(fields["array"], json!({ "indices": "0-4", "concurrency": 2 }));
    assert_eq!(json!([task.name, task.image, task.job.secrets]), json!(["shards", "python:3.12", ["TOKEN"]]));
    assert_eq!((task.retry.max_attempts, task.max_runtime.ms), (1, 600_000));
    assert_eq!(run(&task).1, "007/out/it's 3|$(OUT) $(OTHER) $HOME|a b|");
    let expected = "1 ConfigMap|6 metadata.namespace|12 spec.activeDeadlineSeconds|16 spec.template.spec.nodeSelector.pool|\
        25 env TOKEN|28 containers[0].resources.limits.hugepages-2Mi|29 containers[0].volumeMounts|30 container proxy";
    assert_eq!(notes.join("|"), expected);
}

#[test]
fn a_plain_job_keeps_its_command() {
    let command = json!(["sh", "-c", "echo a\n  echo 'b'", "", "yes", " x\n\n"]);
    let pod = json!({ "containers": [{ "image": "busybox", "command": command }] });
    let job = json!({ "apiVersion": "batch/v1", "kind": "Job", "spec": { "template": { "spec": pod } } });
    let (task, notes) = import(&format!("{job:#}"));
    assert_eq!(json!([task.name, task.command, task.job.array, notes]), json!(["file", command, null, []]));
}

#[test]
fn what_the_source_would_refuse_is_refused_with_its_line() {
    for (text, message) in [
        ("#!/bin/sh\n#SBATCH --time=soon\nls", "line 2: --time=soon: expected minutes"),
        ("#!/bin/sh\n#SBATCH –mem=1G\nls", "line 2: \"–mem=1G\" is not an option"),
        ("#!/bin/sh\n#SBATCH -N 0\nls", "line 2: -N 0: expected a whole number"),
        ("#!/bin/sh\n#SBATCH -N 1\n", "the script has no commands"),
        ("apiVersion: apps/v1\nkind: Deployment", "expected a Job of the API batch/v1, but found: Deployment"),
        ("kind: Job\nspec:\n  completions: many", "line 3: `spec.completions` must be a whole number"),
        ("kind: Job\nspec: {}", "line 2: `spec.template.spec.containers` is missing"),
        ("name: a task\nrun: ls", "neither an sbatch script"),
    ] {
        let error = convert(text, "file").unwrap_err();
        assert!(error.starts_with(message), "{error}");
    }
}
