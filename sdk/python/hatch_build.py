"""Adds the client program to the wheel if scripts/wheel.sh names one. Otherwise the wheel is pure Python."""

import os
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class ClientHook(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if client := os.environ.get("CAUSEWAY_CLIENT"):
            build_data["shared_scripts"][client] = os.path.basename(client)
            build_data["tag"] = f"py3-none-{os.environ['CAUSEWAY_PLATFORM']}"
            build_data["pure_python"] = False
