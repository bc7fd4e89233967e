//! Tests that imported jobs are valid tasks which do what the originals do.

mod cloud;
mod slurm;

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

/// The task's command as the array's element 3, in `folder`.
fn command(task: &TaskDocument, folder: &tempfile::TempDir) -> std::process::Command {
    let mut command = std::process::Command::new(&task.command[0]);
    command.args(&task.command[1..]).env_clear().env("PATH", "/usr/bin:/bin").env("TMPDIR", folder.path());
    command.envs(&task.env).envs([("CAUSEWAY_ARRAY_INDEX", "3"), ("TOKEN", "a b")]);
    command.current_dir(folder.path()).stdin(std::process::Stdio::null());
    command
}

fn run_with(task: &TaskDocument, variables: &[(&str, &str)]) -> (Option<i32>, String) {
    let folder = tempfile::tempdir().unwrap();
    let output = command(task, &folder).envs(variables.iter().copied()).output().unwrap();
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

fn run(task: &TaskDocument) -> (Option<i32>, String) {
    run_with(task, &[])
}

fn output_of_rank(task: &TaskDocument, rank: &str) -> String {
    run_with(task, &[("CAUSEWAY_RANK", rank), ("CAUSEWAY_RANK0_ADDRESS", "127.0.0.7")]).1
}

#[test]
fn an_sbatch_script_does_what_it_does_under_slurm() {
    let (task, notes) = import(SWEEP);
    let fields = json!(task);
    let chips = json!({ "model": "a100", "count": 2 });
    assert_eq!(fields["resources"], json!({ "cpu": 8, "memory": 16u64 << 30, "storage": 1 << 30, "chips": chips }));
    assert_eq!(fields["array"], json!({ "indices": "1-9:2", "concurrency": 3 }));
    assert_eq!((task.name.as_str(), task.ranks, task.max_runtime.ms), ("my sweep", 1, 240_000));
    assert_eq!(run(&task), (Some(3), "\t3/5 4 no\n0: task 0 of 2\n1: task 1 of 2\n".to_owned()));
    let expected = "1 -l|3 --partition=gpu|3 --account abc|6 --gres=gpu:a100:2,lscratch:10|9 --export=ALL|\
        12 module load cuda/12.4|13 #SBATCH --nodes=9|16 SLURM_CLUSTER_NAME|18 srun";
    assert_eq!(notes.join("|"), expected);
    assert_eq!(import(&SWEEP.replace('\n', "\r\n")).0, task);
}

#[test]
fn slurm_totals_become_amounts_per_server() {
    for (options, expected) in [
        ("-N 2 -n 8 -c 2 --gpus=8 --mem=4096 -t 90", json!([2, 8, 4, 4096, 5400])),
        ("-n 6 --ntasks-per-node=2 -c1 --gpus-per-task=1 --mem-per-gpu=1g -t 1-12", json!([3, 2, 2, 2048, 129_600])),
        ("--nodes=2-4 --gres=gpu --cpus-per-gpu=6 --mem=6G --time=UNLIMITED", json!([2, 6, 1, 6144, 90 * 86_400])),
        ("--gpus=4 --gpus-per-task=1 -c 2 --mem=1G", json!([1, 8, 4, 1024, 3600])),
        ("--gpus=16 --gpus-per-node=8 --ntasks-per-gpu=2 --mem=1G", json!([2, 16, 8, 1024, 3600])),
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
    let odd = convert("#SBATCH -p \u{fffe}\necho \u{ffff}", "file").unwrap().to_yaml();
    assert_eq!(run(&check(&odd).unwrap()).1, "\u{ffff}\n");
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
        25 env TOKEN|27 containers[0].resources.requests.cpu|\
        28 containers[0].resources.limits.hugepages-2Mi|29 containers[0].volumeMounts|30 container proxy";
    assert_eq!(notes.join("|"), expected);
}

#[test]
fn pods_that_call_each_other_become_ranks() {
    let job = "kind: Job\nmetadata: { name: pair }\nspec: { completionMode: Indexed, completions: 2, parallelism: 2, \
        backoffLimit: 2, maxFailedIndexes: 0, template: { spec: { subdomain: peers, containers: [{ image: a, \
        env: [{ name: HEAD, value: pair-0.peers.ml.svc.cluster.local }], \
        command: [sh, -c, 'echo $HEAD $(echo pair-0.peers:80) $JOB_COMPLETION_INDEX'] }] } } }";
    let (task, _) = import(job);
    assert_eq!((task.ranks, task.retry.max_attempts, task.retry.on_exit.len()), (2, 3, 255));
    assert_eq!(output_of_rank(&task, "1"), "127.0.0.7 127.0.0.7:80 1\n");
    let separate = json!(import(&job.replace("subdomain: peers,", "")).0);
    assert_eq!(json!([separate["array"]["indices"], separate["max_failures"]]), json!(["0-1", 1]));
}

#[test]
fn a_pytorch_job_of_equal_pods_becomes_ranks() {
    let pod = "template: { spec: { containers: [{ image: a, \
        command: [printenv, RANK, WORLD_SIZE, PET_NNODES, MASTER_ADDR] }] } }";
    let job = format!(
        "kind: PyTorchJob\nspec:\n  nprocPerNode: '8'\n  pytorchReplicaSpecs:\n    Master: {{ {pod} }}\n    \
         Worker: {{ replicas: 3, {pod} }}"
    );
    let (task, notes) = import(&job);
    assert_eq!((task.ranks, notes.len(), output_of_rank(&task, "2").as_str()), (4, 0, "2\n32\n4\n127.0.0.7\n"));
    assert!(convert(&job.replacen("image: a", "image: b", 1), "").unwrap_err().contains("Master and Worker differ"));

    let elastic = format!(
        "kind: PyTorchJob\nspec:\n  elasticPolicy: {{ minReplicas: 1, nProcPerNode: 2 }}\n  pytorchReplicaSpecs:\n    \
         Worker: {{ replicas: 3, {pod} }}"
    );
    let (task, notes) = import(&elastic);
    assert_eq!((task.ranks, notes.len(), output_of_rank(&task, "2").as_str()), (3, 1, "2\n6\n3\n127.0.0.7\n"));
}

#[test]
fn a_volcano_job_of_equal_pods_becomes_ranks() {
    let role = |name: &str, replicas: u32| {
        let command = ["printenv", "RANK", "WORLD_SIZE", "MASTER_ADDR", "MASTER_PORT", "VC_TASK_INDEX"];
        let pod = json!({ "containers": [{ "name": name, "image": "a", "command": command }] });
        json!({ "name": name, "replicas": replicas, "template": { "spec": pod } })
    };
    let spec = json!({
        "minAvailable": 4, "schedulerName": "volcano", "maxRetry": 2, "tasks": [role("worker", 3), role("chief", 1)],
        "plugins": { "env": [], "pytorch": ["--master=chief", "--worker=worker", "--port=2222"] },
    });
    let job = format!("{:#}", json!({ "apiVersion": "batch.volcano.sh/v1alpha1", "kind": "Job", "spec": spec }));
    let (task, notes) = import(&job);
    assert_eq!((task.ranks, task.retry.max_attempts, notes.len()), (4, 3, 0));
    assert_eq!(output_of_rank(&task, "2"), "2\n4\n127.0.0.7\n2222\n1\n");
    assert!(convert(&job.replacen("\"a\"", "\"b\"", 1), "").unwrap_err().contains("chief and worker differ"));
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
        (
            "apiVersion: batch.volcano.sh/v1alpha1\nkind: Job\nspec: { plugins: { ssh: [] } }",
            "line 3: this Volcano Job is not converted, because its plugin `ssh`",
        ),
        ("kind: Service\n---\napiVersion: kubeflow.org/v1\nkind: MPIJob", "line 3: MPIJob (kubeflow.org/v1) is not"),
        ("kind: Job\nspec: { completionMode: indexed }", "line 2: `spec.completionMode` must be Indexed or"),
        ("kind: Job\nspec: {}", "line 2: `spec.template.spec.containers` is missing"),
        ("name: a task", "neither an sbatch script"),
        ("name: a task\nrun: ls\nmax_runtime: 1h", "this is already a task document"),
    ] {
        let error = convert(text, "file").unwrap_err();
        assert!(error.starts_with(message), "{error}");
    }
}

#[test]
fn mail_directives_become_notify_if_the_address_is_complete() {
    let script = |user| {
        format!("#!/bin/sh\n#SBATCH --mail-type=begin,FAIL\n#SBATCH --mail-type=REQUEUE --mail-user={user}\ntrue\n")
    };
    let (task, notes) = import(&script("ann@example.com"));
    assert_eq!(json!(task.job.notify), json!({ "to": ["ann@example.com"], "when": ["fail", "interrupt", "start"] }));
    assert!(notes.is_empty(), "{notes:?}");
    let (task, notes) = import(&script("%u@example.com"));
    assert_eq!((task.job.notify, notes.len()), (None, 3));
}
