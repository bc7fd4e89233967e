"""The published rules of real Slurm centres, on the marathon's cluster. Each names its source, and has only what that says."""

import shutil
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from regions import Region
from shell import Word, run, spawn, wait_for
from sites.base import PRICE
from sites.slurm_ssh import SlurmSsh

GPUS = 3
DATABASE_PORT = 13306


@dataclass(frozen=True)
class Centre:
    # By name, the settings of each partition that the operator shares.
    partitions: dict[str, str]
    # The pool of the gang and its volume.
    gang_pool: str
    gang_ranks: int = 2
    # The fields of the task on one server.
    task: dict[str, Any] = field(default_factory=dict)
    # That of a gang, which the usual QOS may not allow.
    long_runtime: str = "36h"
    has_gpus: bool = False
    # Further lines of slurm.conf.
    settings: str = ""
    # The body of `slurm_job_submit`, in which `refuse(text)` ends it.
    rule: str = ""
    # Shell code that runs before each `sbatch`.
    wrapper: str = ""
    # Commands of `sacctmgr`. Without any, the cluster has no accounting.
    accounting: tuple[str, ...] = ()


CENTRES = {
    # TACC: github.com/TACC/launcher/issues/49, geodesymiami/rsmas_insar/issues/488 and adjtomo/seisflows/pull/127.
    "frontera": Centre(
        partitions={
            "normal": "MinNodes=3 MaxTime=2-0 OverSubscribe=EXCLUSIVE",
            "development": "MaxTime=2:00:00 OverSubscribe=EXCLUSIVE",
        },
        gang_pool="normal",
        gang_ranks=3,
        wrapper="""echo '     Welcome to the Frontera Supercomputer'
echo '--> Verifying valid submit host (login2)...OK'
case " $* " in *" --array"*) echo 'Submission error: job arrays are not supported'; exit 1 ;; esac
case " $* " in
*" --nodes="* | *" -N"*) ;;
*) echo 'Submission error: please define total node count with the "-N" option'; exit 1 ;;
esac""",
    ),
    # TU Delft: github.com/bessagroup/f3dasm/issues/352 and pull/354.
    "delftblue": Centre(
        partitions={"compute": "MaxMemPerCPU=3968 DefMemPerCPU=1000"},
        gang_pool="compute",
        task={"resources": {"cpu": 1, "memory": "16G"}},
        rule="""if job.min_mem_per_node or not job.min_mem_per_cpu then return refuse("specify --mem-per-cpu") end
if job.min_mem_per_cpu > 3968 then return refuse("at most 3968 MB of memory per CPU") end
if job.num_tasks == slurm.NO_VAL then return refuse("specify --ntasks") end""",
    ),
    # CU Boulder: github.com/ResearchComputing/Documentation, "Alpine Job Submission Error Codes".
    "alpine": Centre(
        partitions={"amilan": "", "aa100": ""},
        gang_pool="amilan",
        task={"resources": {"gpus": 1}},
        has_gpus=True,
        rule="""if not job.qos then return refuse("A Quality of Service (QoS) has not been provided.") end
local is_gpu = job.partition == "aa100"
if is_gpu ~= (job.qos:sub(1, 4) == "gpu-") then return refuse("The partition accepts other QoS values.") end
if job.qos:find("long") and job.time_limit <= 1440 then return refuse("This QoS needs more than 24 hours.") end
if not job.qos:find("long") and job.time_limit > 1440 then return refuse("This QoS cannot exceed 24 hours.") end
if is_gpu then
  local gpus = tonumber((job.tres_per_node or ""):match("(%d+)$"))
  if job.min_nodes == slurm.NO_VAL then return refuse("Users must specify --nodes for all GPU partitions.") end
  if job.min_nodes > 1 then return refuse("All GPU jobs are limited to 1 node.") end
  if not gpus then return refuse("Users must specify --gres.") end
  if job.cpus_per_task > 16 * gpus then return refuse("That exceeds the maximum of CPUs for each GPU.") end
end""",
        accounting=(
            "modify qos normal set MaxWall=1-0",
            "add qos long,gpu-long MaxWall=7-0",
            "add qos gpu-normal MaxWall=1-0",
            "modify user causeway set qos=normal,long,gpu-normal,gpu-long DefaultQOS=normal",
        ),
    ),
    # Alfred Wegener Institute: spaces.awi.de, "Quality of service".
    "albedo": Centre(
        partitions={"smp": ""},
        gang_pool="smp",
        long_runtime="10h",
        accounting=(
            "add qos 30min MaxWall=30 Flags=DenyOnLimit",
            "add qos 12h MaxWall=12:00:00 Flags=DenyOnLimit",
            "add qos 48h MaxWall=2-0 Flags=DenyOnLimit UsageFactor=2",
            "modify user causeway set qos=30min,12h,48h DefaultQOS=30min",
        ),
    ),
    # University of Groningen: wiki.hpc.rug.nl/habrok/job_management/partitions.
    "habrok": Centre(
        partitions={"regular": "MaxTime=10-0"},
        gang_pool="regular",
        settings="PartitionName=regularshort Nodes=ALL MaxTime=8:00:00\nPartitionName=regularlong Nodes=ALL MaxTime=10-0",
        rule="""if job.partition ~= "regular" then return refuse("sub-partitions are assigned automatically") end
job.partition = job.time_limit <= 480 and "regularshort" or 'regularlong'""",
    ),
}


class CentreSite(SlurmSsh):
    def __init__(self, provider: Region, folder: Path, centre: Centre) -> None:
        super().__init__(provider, folder, [], None)
        self.centre = centre
        self.shared = folder / "volumes"
        self.shared.mkdir()

    def add_adapter(self, *more: Word) -> None:
        """The manual's command, with a price for guests and a folder for volumes."""
        pools = [f"--pool={name}" for name in self.centre.partitions]
        login: list[Word] = ["--ssh", f"{self.user}@login", "--ssh-config", self.keys / "config"]
        self.provider.run("adapter", "add", "slurm", *login, *pools, *PRICE, f"--set=volumes_dir={self.shared}", *more)

    def adapt_config(self, text: str) -> str:
        centre = self.centre
        lines = [line for line in text.splitlines() if not line.startswith(("NodeName", "PartitionName", "Preempt"))]
        gres = f"Gres=gpu:a100:{GPUS}" if centre.has_gpus else ""
        lines += ["GresTypes=gpu", f"NodeName=s[1-{len(self.machines)}] CPUs=48 RealMemory=186000 {gres}"]
        lines += [f"PartitionName={name} Nodes=ALL {settings}" for name, settings in centre.partitions.items()]
        lines += [centre.settings, "JobSubmitPlugins=lua"]

        (self.state / "job_submit.lua").write_text(
            "function refuse(text) slurm.log_user(text) return slurm.ERROR end\n"
            f"function slurm_job_submit(job, partitions, uid)\n{centre.rule}\nreturn slurm.SUCCESS\nend\n"
            "function slurm_job_modify() return slurm.SUCCESS end\n"
        )
        if centre.has_gpus:
            for number in range(GPUS):
                run("mknod", "-m", "666", self.state / f"gpu{number}", "c", 1, 3)
            (self.state / "gres.conf").write_text(f"Name=gpu Type=a100 File={self.state}/gpu[0-{GPUS - 1}]\n")
        if centre.wrapper:
            self.wrap_sbatch()
        if centre.accounting:
            lines += [
                "AccountingStorageType=accounting_storage/slurmdbd",
                "AccountingStorageHost=head",
                f"AccountingStoragePass={self.state}/munge.socket",
                "AccountingStorageEnforce=associations,limits,qos",
            ]
        return "\n".join([*lines, ""])

    def wrap_sbatch(self) -> None:
        """Only the marathon's mount namespace gets the wrapper."""
        system = shutil.which("sbatch")
        assert system
        real = shutil.copy(system, self.state)

        wrapper = self.state / "wrapper"
        wrapper.write_text(f'#!/bin/sh\n{self.centre.wrapper}\nexec {real} "$@"\n')
        wrapper.chmod(0o755)
        run("mount", "--bind", wrapper, system)

    def start_accounting(self) -> None:
        if not self.centre.accounting:
            return

        database = ["--no-defaults", "--user=root", f"--datadir={self.state}/db", "--innodb-log-file-size=8M"]
        database += ["--innodb-buffer-pool-size=32M", "--innodb-flush-log-at-trx-commit=0"]
        run("mariadb-install-db", *database, "--skip-test-db")
        listener = ["--bind-address=127.0.0.1", f"--port={DATABASE_PORT}", f"--socket={self.state}/db.socket"]
        spawn(self.folder / "mariadb.log", "mariadbd", *database, "--skip-grant-tables", *listener)
        wait_for("the database", lambda: run("ss", "--no-header", "--listening", "--tcp", "sport", DATABASE_PORT))

        config = self.state / "slurmdbd.conf"
        config.touch(0o600)
        config.write_text(
            f"DbdHost=head\nSlurmUser=root\nPidFile={self.state}/slurmdbd.pid\nAuthInfo=socket={self.state}/munge.socket\n"
            f"StorageType=accounting_storage/mysql\nStorageHost=127.0.0.1\nStoragePort={DATABASE_PORT}\nStorageUser=root\n"
        )
        spawn(self.folder / "slurmdbd.log", "slurmdbd", "-D")
        wait_for("slurmdbd", lambda: run("sacctmgr", "-i", "add", "cluster", "marathon"))

        for command in ("add account lab", f"add user {self.user} account=lab", *self.centre.accounting):
            run("sacctmgr", "-i", *command.split())
