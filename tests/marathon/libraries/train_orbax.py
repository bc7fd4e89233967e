"""Updates an array that is sharded over all ranks, and saves it with Orbax's `CheckpointManager`."""

import hashlib
import os
import sys
from pathlib import Path
from typing import Any

import jax
import numpy
import orbax.checkpoint as ocp

from moments import RANK, SAVE_EVERY, STEPS, reach, write_result

SHAPE = (64, 1024)


def hold_save(event: str, arguments: tuple[Any, ...]) -> None:
    """Orbax completes a save by renaming its temporary folder to the step's number."""
    if event == "os.rename" and (name := Path(str(arguments[1])).name).isdigit():
        reach("save", int(name))


def initial_state() -> Any:
    mesh = jax.sharding.Mesh(numpy.array(jax.devices()), ("ranks",))
    sharding = jax.sharding.NamedSharding(mesh, jax.sharding.PartitionSpec("ranks"))
    values = numpy.random.default_rng(1).random(SHAPE, dtype=numpy.float32)
    return {"weights": jax.make_array_from_callback(SHAPE, sharding, lambda index: values[index])}


def main() -> None:
    ranks = int(os.environ.get("CAUSEWAY_RANKS", "1"))
    if ranks > 1:
        jax.config.update("jax_cpu_collectives_implementation", "gloo")
        coordinator = f"{os.environ['MASTER_ADDR']}:{os.environ['MASTER_PORT']}"
        jax.distributed.initialize(coordinator_address=coordinator, num_processes=ranks, process_id=RANK)

    state = initial_state()
    update = jax.jit(lambda weights, step: jax.numpy.sin(weights + step))
    options = ocp.CheckpointManagerOptions(save_interval_steps=SAVE_EVERY, max_to_keep=2, cleanup_tmp_directories=True)
    sys.addaudithook(hold_save)

    with ocp.CheckpointManager(os.path.abspath("checkpoints"), options=options) as manager:
        saved = manager.latest_step() or 0
        if saved:
            state = manager.restore(saved, args=ocp.args.StandardRestore(state))

        for step in range(saved + 1, STEPS + 1):
            reach("step", step)
            state = {"weights": update(state["weights"], step)}
            manager.save(step, args=ocp.args.StandardSave(state))
            manager.wait_until_finished()

    shards = b"".join(numpy.asarray(shard.data).tobytes() for shard in state["weights"].addressable_shards)
    write_result(hashlib.sha256(shards).hexdigest())


if __name__ == "__main__":
    main()
