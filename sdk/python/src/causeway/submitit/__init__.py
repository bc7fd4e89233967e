"""Runs submitit's jobs as Causeway tasks: `submitit.AutoExecutor(folder, cluster="causeway")`.

submitit expects a folder that the client shares with the job. Here the executor uploads the pickled calls with the
current folder, `_runtime` runs one of them on the server, and the job downloads its result and logs into that folder.

Only submitit's search for plugins imports this package, so the rest of the SDK does not need submitit.
"""

from ._executor import CausewayExecutor
from ._job import CausewayJob

__all__ = ["CausewayExecutor", "CausewayJob"]
