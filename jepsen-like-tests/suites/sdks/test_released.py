"""The caches that released clients wrote serve the same variants today."""

import json
import tarfile
from collections.abc import Callable
from itertools import product
from pathlib import Path
from typing import Any

import pytest
from rig.processes import ROOT, free_addresses

COMMITS = {
    "0.2.0": "bebf037",
    "0.3.0": "0b47d679",
    "0.4.0": "d991aeac",
    "0.5.0": "b3288691",
    "0.6.0": "869f8c9d",
    "0.7.0": "50a34f4a",
}
# Today's client, the release, and its client that wrote the cache. Each pair of languages shares a format.
CASES = [
    *product(["python", "node"], COMMITS, ["python", "js"]),
    # 0.2.0 had no Go or Java client.
    *product(["golang", "java"], list(COMMITS)[1:], ["go", "java"]),
]


def recorded(release: str, name: str) -> bytes:
    path = ROOT / f"jepsen-like-tests/compat/{COMMITS[release]}.tar.gz"
    with tarfile.open(path) as archive:
        file = archive.extractfile(name)
        assert file, name
        return file.read()


@pytest.mark.parametrize(("connect", "release", "writer"), CASES, indirect=["connect"])
def test_a_released_cache_serves_without_a_node(
    connect: Callable[..., Any], tmp_path: Path, release: str, writer: str
) -> None:
    cache = tmp_path / "flags.cache"
    cache.write_bytes(recorded(release, f"caches/{writer}"))
    client = connect(
        [f"http://{free_addresses(1)[0]}"], "compat", cache_file=str(cache)
    )

    transcript = recorded(release, "transcripts/assignments.jsonl")
    exchanges = map(json.loads, transcript.splitlines())
    evaluations = [exchange for exchange in exchanges if exchange["body"]]
    assert evaluations
    for exchange in evaluations:
        key = exchange["body"]["subject_key"]
        for item in exchange["response"]["items"]:
            found = client.details(item["flag"], key, exchange["body"]["attributes"])
            # This flag has `"on_stale": "default"`, and a cache alone is stale.
            expected = None if item["flag"] == "number" else item["variant"]
            assert found.get("variant") == expected, (item["flag"], key)
