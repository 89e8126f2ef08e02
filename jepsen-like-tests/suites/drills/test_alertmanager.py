"""A real Prometheus and Alertmanager disable a flag."""

import json
import re
import sys
import urllib.request

import pytest
from rig.cluster import Cluster
from rig.processes import Server, free_addresses, prometheus, until

RULE = {
    "alert": "CheckoutErrors",
    "expr": "trouble > 0",
    "labels": {"pennon_flag": "checkout"},
    "annotations": {"summary": "checkouts fail"},
}


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path) as started:
        yield started


def test_an_alert_disables_its_flag_once_per_firing(cluster, tmp_path):
    cluster.flag("checkout")
    cluster.token("server")
    token = cluster.cli("token create --role on-call -e production --name alerts")
    (tmp_path / "alerts.token").write_text(token + "\n")
    address, exporter = free_addresses(2)
    webhook = {
        "url": f"{cluster.urls[0]}/v1/environments/production/alerts",
        "http_config": {"authorization": {"credentials_file": "alerts.token"}},
    }
    often = {"group_wait": "0s", "group_interval": "1s", "repeat_interval": "1s"}
    routing = {
        "route": {"receiver": "pennon"} | often,
        "receivers": [{"name": "pennon", "webhook_configs": [webhook]}],
    }
    (tmp_path / "routing.yml").write_text(json.dumps(routing))
    rules = {"groups": [{"name": "shop", "rules": [RULE]}]}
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

    def set_trouble(value):
        (tmp_path / "shop.txt").write_text(f"trouble {value}\n")

    def is_enabled():
        policy = cluster.call("environments/production/policies/checkout")
        return policy["value"]["enabled"]

    def get(path):
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://{address}{path}", timeout=15) as response:
            return response.read().decode()

    def notifications(name="notifications_total"):
        pattern = rf'alertmanager_{name}{{integration="webhook"}} (\d+)'
        return int(re.search(pattern, get("/metrics"))[1])

    def wait_for_notifications(more):
        wanted = notifications() + more
        until(lambda: notifications() >= wanted)

    set_trouble(1)
    with (
        Server(tmp_path / "exporter.log", *serve_files),
        Server(tmp_path / "alertmanager.log", *line.split()),
        prometheus(tmp_path, config),
    ):
        until(is_enabled, False)
        record = cluster.cli("kill-switch get checkout -e production")
        assert "alert CheckoutErrors: checkouts fail" in record
        wait_for_notifications(2)

        cluster.cli("flag enable checkout -e production")
        wait_for_notifications(2)
        assert is_enabled()

        set_trouble(0)
        until(lambda: get("/api/v2/alerts").strip(), "[]")
        assert is_enabled()

        set_trouble(1)
        until(is_enabled, False)
        assert notifications("notifications_failed_total") == 0
