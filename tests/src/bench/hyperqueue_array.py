"""Runs /bin/true COUNT times in HyperQueue, AT_ONCE at a time, and prints the seconds from submission to the end."""

import sys
import time
from pathlib import Path

from hyperqueue import Job, LocalCluster
from hyperqueue.cluster import WorkerConfig


def main() -> None:
    count, at_once = (int(argument) for argument in sys.argv[1:])
    with LocalCluster(worker_config=WorkerConfig(cores=at_once)) as cluster:
        client = cluster.client()
        # The first job waits for the worker.
        for tasks in (at_once, count):
            job = Job()
            for _ in range(tasks):
                job.program(["/bin/true"])
            begin = time.time()
            client.wait_for_jobs([client.submit(job)])
        # The client polls only once a second, so the time ends when the last task's log was created.
        print(max(log.stat().st_mtime for log in Path().glob("*.stdout")) - begin)


if __name__ == "__main__":
    main()
