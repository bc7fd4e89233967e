//! Tests of the stand-ins for Slurm. The variables, layouts and exit codes are those of Slurm 22.05.

use super::super::{check, convert_with};
use super::{command, import, output_of_rank, run, run_with};
use cpi::task::TaskDocument;
use nix::sys::signal::{Signal, kill, killpg};
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;

fn job(options: &str, body: &str) -> TaskDocument {
    import(&format!("#!/bin/bash\n#SBATCH {options}\n{body}\n")).0
}

#[test]
fn variables_are_set_where_slurm_sets_them() {
    let body = "for v in NTASKS NTASKS_PER_NODE TASKS_PER_NODE JOB_CPUS_PER_NODE GPUS_ON_NODE MEM_PER_NODE STEP_ID; do\n\
        printenv SLURM_$v || echo -; done | xargs";
    for (options, expected) in [
        ("--gres=gpu:2", "- - 1 12 2 - -\n"),
        ("-N2 --ntasks-per-node=2 --mem=1G", "4 2 2(x2) 2(x2) - 1024 -\n"),
        ("--gpus=4 --gpus-per-task=1 -c2", "4 - 4 8 4 - -\n"),
    ] {
        let backend = [("SLURM_JOB_ID", "1"), ("SLURM_NTASKS", "9"), ("SLURM_STEP_ID", "0"), ("CAUSEWAY_CPUS", "12")];
        assert_eq!(run_with(&job(options, body), &backend).1, expected, "{options}");
    }
    let id = |task| run_with(&job("", "printf $SLURM_JOB_ID"), &[("CAUSEWAY_TASK", task)]).1.parse::<u32>().unwrap();
    assert_ne!(id("a"), id("b"));
}

#[test]
fn srun_distributes_tasks_in_blocks() {
    let report = "sh -c 'echo $SLURM_PROCID:$SLURM_NODEID:$SLURM_LOCALID:$SLURM_STEP_TASKS_PER_NODE' | sort | xargs";
    for (options, second_server) in [
        ("", "3:1:0:3,2 4:1:1:3,2"),
        ("-N1", ""),
        ("--cpu-bind none -un 2", "1:1:0:1(x2)"),
        ("-N1 -n1 -r1", "0:0:0:1"),
        ("-n1 -w $(scontrol show hostnames | tail -n1)", "0:0:0:1"),
    ] {
        let task = job("-N2 -n5", &format!("srun {options} {report}"));
        assert_eq!(output_of_rank(&task, "1").trim_end(), second_server, "{options}");
    }
    let task = job("-n2 -c3 --gpus-per-task=2", "srun -l printenv CUDA_VISIBLE_DEVICES OMP_NUM_THREADS | sort | xargs");
    assert_eq!(run_with(&task, &[("CUDA_VISIBLE_DEVICES", "4,5,6,7")]).1, "0: 3 0: 4,5 1: 3 1: 6,7\n");
}

#[test]
fn all_servers_agree_on_the_rendezvous() {
    let body = "nodes=($(scontrol show hostnames $SLURM_JOB_NODELIST))\n\
        echo $nodes $(srun -N1 -n1 -w $nodes hostname -I) $(hostname) $HOSTNAME ${#nodes[@]} $RANDOM $SLURM_JOB_ID | cat";
    let [first, third] = ["0", "2"].map(|rank| output_of_rank(&job("-N3", body), rank));
    assert!(first == third && first.starts_with(&format!("{}3 ", "127.0.0.7 ".repeat(4))), "{first}{third}");
}

#[test]
fn srun_finds_the_program_and_connects_its_streams() {
    let body = "printf '#!/bin/sh\\ncat' >solver; chmod +x solver\n\
        echo a | sh -c 'srun solver'; echo b | srun -n1 solver; echo c | srun -i 1 -o %x.%t solver; cat 'a&b.1' 'a&b.0'\n\
        srun sh -c 'exit $((3 - SLURM_PROCID))'";
    assert_eq!(run(&job("-n2 -J a&b", body)), (Some(3), "a\na\nb\nc\n".to_owned()));
    let body = "srun -K sh -c '[ $SLURM_PROCID = 1 ] && { touch up; exec sleep 600; }\n\
        until [ -e up ]; do sleep 0.1; done; exit 3'";
    assert_eq!(run(&job("-n2", body)).0, Some(143));
}

#[test]
fn sigterm_reaches_the_tasks_and_srun_waits_for_them() {
    let body = "exec srun -l sh -c 'trap \"echo saved; exit\" TERM; echo up; while :; do sleep 0.1; done' 2>/dev/null";
    for is_for_all in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let mut command = command(&job("-n2", body), &folder);
        let mut child = command.process_group(0).stdout(std::process::Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
        assert!(lines.nth(1).unwrap().ends_with("up"));
        let pid = nix::unistd::Pid::from_raw(child.id().try_into().unwrap());
        let sent = if is_for_all { killpg(pid, Signal::SIGTERM) } else { kill(pid, Signal::SIGTERM) };
        sent.unwrap();
        assert_eq!(lines.filter(|line| line.ends_with("saved")).count(), 2);
        assert!(child.wait().unwrap().code().is_some());
    }
}

#[test]
fn the_script_gets_its_arguments_and_its_warning_signal() {
    let text = "#!/bin/sh\n#SBATCH -t 10 --signal=B:SIGUSR1@90\ntrap 'echo \"$SLURM_JOB_NAME $# $1\"; exit' USR1\n\
        touch up; while :; do sleep 0.1; done";
    let draft = convert_with(text, "a", Some("a.sh"), &["it's $x".to_owned(), String::new()]).unwrap();
    let yaml = draft.to_yaml();
    assert!(yaml.contains("(sleep 510 &&"), "{yaml}");
    let task = check(&yaml.replace("sleep 510", "until [ -e up ]; do sleep 0.1; done")).unwrap();
    assert_eq!(run(&task).1, "a.sh 2 it's $x\n");
}

#[test]
fn what_depends_on_the_cluster_gets_a_note() {
    for (line, expected) in [
        ("python a.py \"${1}\"", "arguments"),
        ("python a.py --data=/mnt/sets", "paths on the cluster"),
        ("cd ..", "paths on the cluster"),
        ("LR=${LR:-1}; echo $WORK", "WORK"),
        ("export NCCL_SOCKET_IFNAME=ib0", "network"),
        ("PORT=$(shuf -i 2000-9000 -n 1)", "its own value"),
        ("a=$(srun -n1 cat id)", "its own tasks' output"),
        ("srun -n 1 \\\n --new-option 3 --mem=1G a", "ignores --new-option, --mem"),
        ("srun -n8 a", "more than the directives"),
        ("srun --gpus-per-task 1 a", "more than the directives"),
        ("srun -n1 a &", "concurrent steps"),
        ("srun apptainer exec a.sif b", "name an image"),
        ("trap 'scontrol requeue 1' USR1", "checkpoint"),
        ("echo $SLURM_RESTART_COUNT", "not set"),
    ] {
        let notes = super::convert(&format!("#SBATCH -N2\n{line}"), "").unwrap().notes();
        assert!(notes.iter().any(|note| note.starts_with("line 2") && note.contains(expected)), "{line}: {notes:?}");
    }
    let plain =
        "#SBATCH -c2\nfor i in a; do awk '{ print $1 }' $i >/dev/null; done # see /home\nsrun -u a $SLURM_JOB_ID";
    assert_eq!(import(plain).1, [""; 0]);
}
