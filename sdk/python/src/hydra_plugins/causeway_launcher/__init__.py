"""Runs the jobs of a Hydra sweep as Causeway tasks: `python app.py --multirun hydra/launcher=causeway`.

Hydra imports this package in every application, also in those that lack its submitit launcher. It does not import a
module whose name begins with an underscore.
"""

from importlib.util import find_spec

if find_spec("hydra_plugins.hydra_submitit_launcher"):
    from ._launcher import CausewayLauncher

    __all__ = ["CausewayLauncher"]
