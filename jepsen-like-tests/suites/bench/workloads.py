"""Throughput of OFREP with a JWT, beside a stored token: `scripts/bench workloads --help`."""

import argparse
import base64
import json
import re
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from rig.cluster import Cluster
from rig.processes import run

ROUNDS = 7
ENTRY = """
[[workload]]
issuer = "https://issuer.invalid"
jwks-file = "keys.json"
audience = "pennon"
claims = { sub = "shop" }
token = "shopproduction"
"""
REQUEST = """
wrk.method = "POST"
wrk.body = '{"context": {"targetingKey": "u"}}'
wrk.headers["Content-Type"] = "application/json"
"""


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def issue(folder: Path) -> str:
    """Writes the keys, and returns an RS256 JWT as long as a pod's."""
    key = folder / "issuer.key"
    run("openssl", "genrsa", "-out", key, "2048")
    modulus = run("openssl", "rsa", "-in", key, "-noout", "-modulus").stdout
    number = encoded(bytes.fromhex(modulus.split("=")[1]))
    public = {"kty": "RSA", "kid": "k", "n": number, "e": "AQAB"}
    (folder / "keys.json").write_text(json.dumps({"keys": [public]}))
    claims = {"iss": "https://issuer.invalid", "aud": ["pennon"], "sub": "shop"}
    more = {"exp": time.time() + 3600, "kubernetes.io": "x" * 450}
    parts = [{"alg": "RS256", "kid": "k"}, claims | more]
    signed = ".".join(encoded(json.dumps(part).encode()) for part in parts)
    command = ["openssl", "dgst", "-sha256", "-sign", str(key)]
    return (
        f"{signed}.{encoded(subprocess.check_output(command, input=signed.encode()))}"
    )


def rate(cluster: Cluster, token: str, seconds: int) -> float:
    url = f"{cluster.urls[0]}/v1/environments/production/ofrep/v1/evaluate/flags/f"
    options = f"-t1 -c16 -d{seconds} -s request.lua".split()
    header = f"Authorization: Bearer {token}"
    report = run("wrk", *options, "-H", header, url, cwd=cluster.folder).stdout
    assert "Non-2xx" not in report, report
    return float(re.findall(r"Requests/sec: +(\S+)", report)[0])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=3, help="of each round")
    seconds = parser.parse_args().seconds
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "workloads.toml").write_text(ENTRY)
        (folder / "request.lua").write_text(REQUEST)
        jwt = issue(folder)
        with Cluster(folder, 1, "--workloads-file workloads.toml") as cluster:
            cluster.flag("f")
            stored = cluster.token("server")
            create = "token create --kind server -e production"
            cluster.cli(f"{create} --id shopproduction --no-secret")
            # In turns, so that a change in the machine's speed affects both.
            rounds = [
                (rate(cluster, stored, seconds), rate(cluster, jwt, seconds))
                for _ in range(ROUNDS)
            ]
    by_token, by_jwt = (statistics.median(rates) for rates in zip(*rounds, strict=True))
    print(f"stored token: {by_token:.0f}/s; JWT of {len(jwt)} bytes: {by_jwt:.0f}/s")
    print(f"ratio: {by_jwt / by_token:.2f}")


if __name__ == "__main__":
    main()
