//! Deletes the runners that ended gangs have left on a node.
//!
//! A job that Slurm ends can start no step to delete its download. Its ranks cannot do that either, because on a shared
//! file system the other ranks still execute the file. So the next gang asks Slurm which jobs are gone.

/// A shell function whose argument is the folder of this job's download. It deletes nothing if `squeue` fails.
pub(super) const SWEEP_FUNCTION: &str = r#"causeway_sweep() {
  [ "$SLURM_JOB_ID" ] || return 0
  marker=job.$SLURM_CLUSTER_NAME jobs=
  touch "$1/$marker.$SLURM_JOB_ID"

  for file in "${1%/*}"/causeway-runner.*/"$marker".*; do
    folder=${file%/*}
    [ -O "$folder" ] && [ "$folder" != "$1" ] || continue

    # SQUEUE_* variables would hide jobs.
    [ "$jobs" ] || jobs=$(env -i PATH="$PATH" ${SLURM_CONF:+"SLURM_CONF=$SLURM_CONF"} \
      squeue --all --noheader --user="$(id -u)" --format=/%A/ 2>/dev/null) || break
    case $jobs in
      */"${file##*.}"/*) ;;
      */"$SLURM_JOB_ID"/*) rm -rf "$folder" ;;
    esac
  done
  return 0
}
"#;

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// The downloads that remain after job 30 of the cluster `here` has swept, if `squeue` is this script.
    fn remaining(squeue: &str) -> Vec<&'static str> {
        let dir = tempfile::Builder::new().prefix("it's here").tempdir().unwrap();
        let folder = |name: &str| dir.path().join(format!("causeway-runner.{name}"));
        let downloads = [("own", "runner"), ("ended", "job.here.2"), ("live", "job.here.20"), ("far", "job.there.2")];
        for (name, file) in downloads {
            fs::create_dir(folder(name)).unwrap();
            fs::write(folder(name).join(file), "").unwrap();
        }

        let install = r#"printf '#!/bin/sh\n%s\n' "$2" > squeue; chmod +x squeue; PATH=$PWD:$PATH"#;
        let status = std::process::Command::new("/bin/sh")
            .args(["-c", &format!("{SWEEP_FUNCTION}{install}; causeway_sweep \"$1\""), "sh"])
            .arg(folder("own"))
            .arg(squeue)
            .envs([("SLURM_JOB_ID", "30"), ("SLURM_CLUSTER_NAME", "here")])
            .current_dir(dir.path())
            .status();

        assert!(status.unwrap().success());
        assert!(folder("own").join("job.here.30").exists());
        downloads.into_iter().map(|(name, _)| name).filter(|name| folder(name).exists()).collect()
    }

    #[test]
    fn only_the_downloads_of_this_clusters_ended_jobs_are_deleted() {
        assert_eq!(remaining("echo /20/; echo /30/"), ["own", "live", "far"]);
    }

    #[test]
    fn nothing_is_deleted_without_a_complete_list_of_jobs() {
        for squeue in ["echo /30/; exit 1", "true", "echo /20/"] {
            assert_eq!(remaining(squeue), ["own", "ended", "live", "far"], "{squeue}");
        }
    }
}
