"""The shipped monitoring files, and a Prometheus that runs them twenty times as fast."""

import contextlib
import json
import re
import urllib.parse
import urllib.request
from collections.abc import Iterator
from typing import Any

from rig.cluster import Cluster
from rig.processes import ROOT, prometheus
from ruamel.yaml import YAML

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


@contextlib.contextmanager
def monitored(cluster: Cluster) -> Iterator[str]:
    """Yields the URL of a Prometheus that scrapes the cluster."""
    config = YAML(typ="safe").load(FILES / "prometheus.yml")
    config["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s"}
    targets = [cluster.apis[name] for name in cluster.seeds]
    config["scrape_configs"][0]["static_configs"] = [{"targets": targets}]
    rules = re.sub(
        r"(for: |\[)(\d+)m",
        lambda minutes: f"{minutes[1]}{3 * int(minutes[2])}s",
        (FILES / "alerts.yml").read_text(),
    )
    (cluster.folder / "alerts.yml").write_text(rules)
    with prometheus(cluster.folder, config) as url:
        yield url


def query(url: str, expression: str) -> Any:
    """The labels of each series in the result."""
    url += "/api/v1/query?" + urllib.parse.urlencode({"query": expression})
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(url, timeout=15) as response:
        return [row["metric"] for row in json.load(response)["data"]["result"]]
