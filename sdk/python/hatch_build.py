"""Adds the client program that scripts/wheel.sh names, and its bill of materials. Without one, the wheel is pure."""

import os
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class ClientHook(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if client := os.environ.get("CAUSEWAY_CLIENT"):
            build_data["shared_scripts"][client] = os.path.basename(client)
            build_data["sbom_files"].append("sbom.cdx.json")
            build_data["tag"] = f"py3-none-{os.environ['CAUSEWAY_PLATFORM']}"
            build_data["pure_python"] = False
