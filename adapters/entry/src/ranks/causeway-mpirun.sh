#!/bin/sh
# Open MPI's mpirun across the ranks of a task. Every rank runs this: rank 0 starts the program, and the others wait.
dir=$(dirname "$0")
if [ "$CAUSEWAY_RANK" != 0 ]; then
  until [ -e "$dir/done" ]; do sleep 1; done
  rm "$dir/done"
  exit 0
fi
# The names of Open MPI 4, then those of 5. Without Slurm's variables, it does not look for an allocation of its own.
env -u SLURM_JOBID -u SLURM_JOB_ID -u SLURM_NODELIST \
  OMPI_MCA_plm_rsh_agent=causeway-ssh OMPI_MCA_plm_rsh_no_tree_spawn=1 OMPI_MCA_hwloc_base_binding_policy=none \
  PRTE_MCA_plm_ssh_agent=causeway-ssh PRTE_MCA_plm_ssh_no_tree_spawn=1 PRTE_MCA_hwloc_default_binding_policy=none \
  OMPI_ALLOW_RUN_AS_ROOT=1 OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1 \
  mpirun --hostfile "$CAUSEWAY_HOSTFILE" "$@"
code=$?
rank=1
while [ "$rank" -lt "$CAUSEWAY_RANKS" ]; do
  # The rank may exit before it has reported the command's end.
  # shellcheck disable=SC2016
  causeway-ssh -n -q "rank$rank" 'touch "$(dirname "$CAUSEWAY_HOSTFILE")/done"'
  rank=$((rank + 1))
done
exit "$code"
