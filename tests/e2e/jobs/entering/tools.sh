# shellcheck shell=bash disable=SC2016
cat > sum.c <<'END'
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
int main(int argc, char **argv) {
  int rank, own = atoi(getenv("CAUSEWAY_RANK")) + 20, sum;
  MPI_Init(&argc, &argv);
  MPI_Comm_rank(MPI_COMM_WORLD, &rank);
  MPI_Allreduce(&own, &sum, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
  if (rank == 1) printf("sum %d\n", sum);
  return MPI_Finalize();
}
END
mpicc -o sum sum.c
# Both workers are on this machine, so the ranks talk over loopback.
cat > mpi.yaml <<'END'
name: mpi
run: causeway-mpirun --mca btl self,tcp --mca btl_tcp_if_include lo --mca oob_tcp_if_include lo ./sum
inputs: [sum]
ranks: 2
resources: { cpu: 1, memory: 512 MiB, storage: 64 MiB }
retry: { max_attempts: 1 }
END
causeway task run mpi.yaml --wait --logs
prints 'sum 41' causeway logs mpi

causeway workspace create lab --size 600MiB --memory 900M --storage 300M
# The Python that the run has too.
/usr/bin/python3 -m venv client
client/bin/pip install --quiet websocket-client
client/bin/pip download --quiet --dest wheels jupyterlab
tar -c wheels | causeway exec lab -- sh -ec 'tar -x -C "$TMPDIR"; python3 -m venv .local
  .local/bin/pip install --quiet --no-compile --no-cache-dir --no-index --find-links "$TMPDIR/wheels" jupyterlab'
causeway workspace open lab > url &
eventually test -s url
prints JupyterLab curl -fsS --noproxy '*' "$(cat url)"
env -u http_proxy -u HTTP_PROXY client/bin/python - "$(cat url)" <<'END'
import json, sys, urllib.request, websocket
base, token = sys.argv[1].split("/lab")
kernel = json.load(urllib.request.urlopen(f"{base}/api/kernels{token}", b"{}"))["id"]
channels = websocket.create_connection(f"ws{base[4:]}/api/kernels/{kernel}/channels{token}", timeout=120)
header = {"msg_id": "1", "msg_type": "execute_request", "session": "1", "username": "", "version": "5.3"}
content = {"code": "open('cell', 'w').write(str(6 * 7))", "silent": False}
channels.send(json.dumps({"channel": "shell", "header": header, "parent_header": {}, "metadata": {}, "content": content}))
while json.loads(channels.recv())["msg_type"] != "execute_reply":
    pass
END
prints 42 causeway exec lab -- cat cell
causeway workspace delete lab --yes
