"""The caches that the clients of 0.2.0 wrote serve the same variants today."""

import json
import tarfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from rig.processes import ROOT, free_addresses


def recorded(name: str) -> bytes:
    with tarfile.open(ROOT / "jepsen-like-tests/compat/bebf037.tar.gz") as archive:
        file = archive.extractfile(name)
        assert file, name
        return file.read()


@pytest.mark.parametrize("connect", ["python", "node"], indirect=True)
@pytest.mark.parametrize("writer", ["python", "js"])
def test_a_released_cache_serves_without_a_node(
    connect: Callable[..., Any], tmp_path: Path, writer: str
) -> None:
    cache = tmp_path / "flags.cache"
    cache.write_bytes(recorded(f"caches/{writer}"))
    client = connect(
        [f"http://{free_addresses(1)[0]}"], "compat", cache_file=str(cache)
    )

    exchanges = map(json.loads, recorded("transcripts/assignments.jsonl").splitlines())
    evaluations = [exchange for exchange in exchanges if exchange["body"]]
    assert evaluations
    for exchange in evaluations:
        key = exchange["body"]["subject_key"]
        for item in exchange["response"]["items"]:
            found = client.details(item["flag"], key, exchange["body"]["attributes"])
            # This flag has `"on_stale": "default"`, and a cache alone is stale.
            expected = None if item["flag"] == "number" else item["variant"]
            assert found.get("variant") == expected, (item["flag"], key)
