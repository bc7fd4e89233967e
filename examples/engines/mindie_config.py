"""Prints MindIE's configuration for one replica. Usage: mindie_config.py DEFAULT_FILE NAME WEIGHTS"""

import json
import os
import sys
from pathlib import Path

default_file, name, weights = sys.argv[1:]
config = json.loads(Path(default_file).read_text())
port = int(os.environ["PORT"])
chips = [int(chip) for chip in os.environ["ASCEND_RT_VISIBLE_DEVICES"].split(",")]

# The gateway speaks plain HTTP. With one address and one port, MindIE serves /health beside its inference routes.
config["ServerConfig"].update(
    httpsEnabled=False,
    ipAddress="127.0.0.1",
    managementIpAddress="127.0.0.1",
    port=port,
    managementPort=port,
    metricsPort=port,
)

backend = config["BackendConfig"]
backend["npuDeviceIds"] = [chips]
backend["ModelDeployConfig"]["ModelConfig"][0].update(modelName=name, modelWeightPath=weights, worldSize=len(chips))
print(json.dumps(config))
