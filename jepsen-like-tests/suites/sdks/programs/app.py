"""A WSGI application for `scripts/chaos --program`. The client is created before the fork."""

import itertools
import json
import os

import pennon

flags = pennon.Client.from_env()
sequence = itertools.count()


def application(environ, start_response):
    _, flag, subject = environ["PATH_INFO"].split("/")
    found = flags.details(flag, subject)
    body = found._asdict() | {
        "process": os.getpid(),
        "sequence": next(sequence),
        "age_ms": found.age and found.age * 1000,
    }
    start_response("200 OK", [("Content-Type", "application/json")])
    return [json.dumps(body).encode()]
