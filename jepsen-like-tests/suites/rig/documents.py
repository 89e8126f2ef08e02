"""Flags, policies and changes in the API's JSON."""

from typing import Any

Document = dict[str, Any]

BOOLEAN: Document = {
    "type": "boolean",
    "variants": {"on": True, "off": False},
    "off_variant": "off",
    "server_only": False,
}
ON: Document = {"enabled": True, "default": {"variant": "on"}}
OFF = ON | {"enabled": False}


def put(kind: str, key: str, value: Any, environment: str = "production") -> Document:
    scope = {"environment": environment} if kind in ("policy", "segment") else {}
    return {"op": "put", "kind": kind, "key": key, "value": value, **scope}


def when(attribute: str, op: str, *values: Any) -> Document:
    """A policy that serves `on` if one clause matches, and `off` otherwise."""
    clause = {"attribute": attribute, "op": op} | ({"values": values} if values else {})
    rule = {"when": [clause], "serve": {"variant": "on"}}
    return {"enabled": True, "rules": [rule], "default": {"variant": "off"}}
