#!/usr/bin/env python3
"""released_client.rs for a released Python client: same arguments, same output."""

import os
import sys
import time

import pennon


def describe(client: pennon.Client) -> str:
    page = client.pin()
    keyless = page.details("split", "")
    freshness = "FRESH" if keyless.fresh else "STALE"
    bits = "".join(str(int(page.is_enabled("split", f"user-{n}"))) for n in range(20))
    return f"{keyless.config_version} {freshness} {keyless.variant or '-'} {bits}"


def main(urls: str, mode: str, cache_file: str) -> None:
    client = pennon.Client(
        urls,
        environment="compat",
        token=os.environ.get("PENNON_TOKEN"),
        cache_file=cache_file,
        polling="only" if mode == "poll" else "never",
    )
    last = ""
    while True:
        line = describe(client)
        if line != last:
            print(line, flush=True)
            last = line
        time.sleep(0.1)


if __name__ == "__main__":
    main(*sys.argv[1:])
