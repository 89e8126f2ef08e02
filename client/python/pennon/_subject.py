"""Makes unusual subjects plain. What cannot be converted counts as missing."""

import math
from collections.abc import Mapping
from contextlib import suppress
from datetime import date, datetime, timezone
from enum import Enum
from ipaddress import IPv4Address, IPv6Address
from numbers import Integral
from typing import SupportsFloat
from uuid import UUID

# Bounds on nested mappings, which can share children or be generated without end.
DEPTH_MAX = 16
NESTED_MAX = 256

Scalar = str | bool | int | float


def normalize(
    flag: object, key: object, attributes: object
) -> tuple[str, str, dict[str, object]]:
    flat: dict[str, object] = {}
    nested = 0

    def add(prefix: str, fields: Mapping[object, object], parents: list[int]) -> None:
        nonlocal nested
        # The less deeply nested of two equal names wins, so it comes last.
        for field, value in sorted(
            fields.items(), key=lambda item: not isinstance(item[1], Mapping)
        ):
            with suppress(Exception):
                name = prefix + _key(field)
                if not isinstance(value, Mapping):
                    if (plain := _attribute(value)) is not None:
                        flat[name] = plain
                elif id(value) not in parents and len(parents) < DEPTH_MAX:
                    nested += 1
                    if nested <= NESTED_MAX:
                        add(name + ".", value, [*parents, id(value)])

    with suppress(Exception):
        if isinstance(attributes, Mapping):
            add("", attributes, [id(attributes)])
    return _key(flag), _key(key), flat


def _key(value: object) -> str:
    with suppress(Exception):
        if type(value) is int:
            return str(value)
        plain = _scalar(value)
        if isinstance(plain, str) or type(plain) is int:
            return str(plain)
    return ""


def _attribute(value: object) -> Scalar | list[Scalar] | None:
    if not isinstance(value, list | tuple | set | frozenset):
        return _scalar(value)
    items = []
    for item in value:
        with suppress(Exception):
            if (plain := _scalar(item)) is not None:
                items.append(plain)
    return items


def _scalar(value: object) -> Scalar | None:
    if isinstance(value, Enum):
        value = value.value
    if isinstance(value, UUID | IPv4Address | IPv6Address):
        value = str(value)
    if isinstance(value, str):
        # A lone surrogate becomes U+FFFD, as in JavaScript.
        units = str.encode(value, "utf-16-le", "surrogatepass")
        return units.decode("utf-16-le", "replace")
    if isinstance(value, bool):
        return value
    if isinstance(value, Integral) and -(2**63) <= int(value) < 2**64:
        return int(value)
    if isinstance(value, date):
        if not isinstance(value, datetime):
            value = datetime(value.year, value.month, value.day, tzinfo=timezone.utc)
        return round(value.timestamp() * 1000)
    if isinstance(value, SupportsFloat) and math.isfinite(number := float(value)):
        return number
    return None
