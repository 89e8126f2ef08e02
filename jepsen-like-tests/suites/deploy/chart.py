"""The chart's source, alone and as a dependency."""

import json
import shutil
from pathlib import Path

from rig.processes import ROOT

SOURCE = ROOT / "node/deploy/helm"
# What the chart needs without a cluster.
REQUIRED = "image=pennon:test,tokenSecret=pennon-token,tlsSecret=pennon-tls"


def parent_chart(directory: Path) -> Path:
    """A chart that has Pennon's as a conditional dependency."""
    shutil.copytree(SOURCE, directory / "charts/pennon")
    dependency = {"name": "pennon", "version": "*", "condition": "pennon.enabled"}
    chart: dict[str, object] = {"apiVersion": "v2", "name": "shop", "version": "1.0.0"}
    chart["dependencies"] = [dependency]
    (directory / "Chart.yaml").write_text(json.dumps(chart))
    pennon = dict(pair.split("=") for pair in REQUIRED.split(","))
    values = {"global": {"region": "eu"}, "pennon": pennon}
    (directory / "values.yaml").write_text(json.dumps(values))
    return directory
