"""The shipped monitoring files, and a Prometheus that runs them twenty times as fast."""

import json
import re
import subprocess
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any

from cluster import SEEDS, Cluster
from ruamel.yaml import YAML

ROOT = Path(__file__).resolve().parents[2]
FILES = ROOT / "node/deploy/monitoring"
RULES = YAML(typ="safe").load(FILES / "alerts.yml")["groups"][0]["rules"]
ALERTS = {rule["alert"]: rule for rule in RULES if "alert" in rule}
# The queries of each dashboard panel, by title.
PANELS = {
    panel["title"]: [target["expr"] for target in panel["targets"]]
    for panel in json.loads((FILES / "dashboard.json").read_text())["panels"]
    if panel["type"] != "row"
}


def metrics_in(text: str) -> set[str]:
    return set(re.findall(r"\b(?:(?:pennon|process)_\w+|up(?=\{))", text))


class Prometheus:
    def __init__(self, cluster: Cluster) -> None:
        config = YAML(typ="safe").load(FILES / "prometheus.yml")
        config["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s"}
        targets = [f"{cluster.hosts[name]}:7400" for name in SEEDS]
        config["scrape_configs"][0]["static_configs"] = [{"targets": targets}]
        (cluster.directory / "prometheus.yml").write_text(json.dumps(config))
        rules = re.sub(
            r"(for: |\[)(\d+)m",
            lambda minutes: f"{minutes[1]}{3 * int(minutes[2])}s",
            (FILES / "alerts.yml").read_text(),
        )
        (cluster.directory / "alerts.yml").write_text(rules)
        self.address = f"{cluster.subnet}.100:9090"
        with (cluster.directory / "prometheus.log").open("w") as log:
            self.process = subprocess.Popen(
                [
                    "prometheus",
                    "--config.file=prometheus.yml",
                    "--storage.tsdb.path=prometheus",
                    f"--web.listen-address={self.address}",
                ],
                cwd=cluster.directory,
                stdout=log,
                stderr=log,
            )

    def query(self, expression: str) -> Any:
        """The labels of each series in the result."""
        query = urllib.parse.urlencode({"query": expression})
        url = f"http://{self.address}/api/v1/query?{query}"
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(url, timeout=15) as response:
            return [row["metric"] for row in json.load(response)["data"]["result"]]

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
