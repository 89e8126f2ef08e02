"""A real Prometheus and Alertmanager disable a flag, set up as in the manual."""

import json
import re
import sys
import urllib.request

import pytest
from rig.cluster import Cluster
from rig.processes import ROOT, Server, free_addresses, prometheus, until
from ruamel.yaml import YAML


def from_manual(title):
    page = (ROOT / "docs/guides/risky-changes.md").read_text()
    block = page.split(f"```yaml\n# {title}\n")[1].split("```")[0]
    return YAML(typ="safe").load(block)


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path) as started:
        yield started


def test_an_alert_disables_its_flag_once_per_firing(cluster, tmp_path):
    [rule] = from_manual("Prometheus")
    rule["expr"] = "sum by (environment) (trouble) > 0"
    flag = rule["labels"]["pennon_flag"]
    cluster.flag(flag)
    cluster.token("server")
    token = cluster.cli("token create --role on-call -e production --name alerts")
    (tmp_path / "alerts.token").write_text(token + "\n")
    address, exporter = free_addresses(2)
    routing = from_manual("Alertmanager")
    [webhook] = routing["receivers"][1]["webhook_configs"]
    url = webhook["url"]
    webhook["url"] = url.replace("https://pennon.example.com", cluster.urls[0])
    webhook["http_config"]["authorization"]["credentials_file"] = "alerts.token"
    (tmp_path / "routing.yml").write_text(json.dumps(routing))
    rules = {"groups": [{"name": "shop", "rules": [rule]}]}
    (tmp_path / "rules.yml").write_text(json.dumps(rules))
    scraped = {"job_name": "shop", "metrics_path": "/shop.txt"}
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": ["rules.yml"],
        "alerting": {"alertmanagers": [{"static_configs": [{"targets": [address]}]}]},
        "scrape_configs": [scraped | {"static_configs": [{"targets": [exporter]}]}],
    }
    line = f"""prometheus-alertmanager --config.file=routing.yml --storage.path=alertmanager
        --web.listen-address={address} --cluster.listen-address="""
    host, port = exporter.split(":")
    serve_files = [sys.executable, "-m", "http.server", "--bind", host, port]

    def set_trouble(environment):
        series = f'trouble{{environment="{environment}"}} 1\n'
        (tmp_path / "shop.txt").write_text(series)

    def is_enabled():
        policy = cluster.call(f"environments/production/policies/{flag}")
        return policy["value"]["enabled"]

    def get(path):
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://{address}{path}", timeout=15) as response:
            return response.read().decode()

    def notifications(name="notifications_total"):
        pattern = rf'alertmanager_{name}{{integration="webhook"}} (\d+)'
        return int(re.search(pattern, get("/metrics"))[1])

    def firing():
        alerts = json.loads(get("/api/v2/alerts"))
        return {one["labels"]["environment"]: one["receivers"] for one in alerts}

    set_trouble("staging")
    with (
        Server(tmp_path / "exporter.log", *serve_files),
        Server(tmp_path / "alertmanager.log", *line.split()),
        prometheus(tmp_path, config),
    ):
        only_staging = {"staging": [{"name": "pager"}]}
        until(firing, only_staging)
        assert is_enabled()

        set_trouble("production")
        until(is_enabled, False)
        record = cluster.cli(f"kill-switch get {flag} -e production")
        assert f"alert CheckoutErrors: {rule['annotations']['summary']}" in record

        # Alertmanager repeats the same firing, which must not disable the flag again.
        cluster.cli(f"flag enable {flag} -e production")
        until(lambda: notifications("notification_requests_total") >= 2)
        set_trouble("staging")
        until(firing, only_staging)
        assert is_enabled()

        set_trouble("production")
        until(is_enabled, False)
        assert notifications("notifications_failed_total") == 0
