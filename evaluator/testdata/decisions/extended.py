"""The reference evaluator for state format 2."""

import hashlib
import re

from evaluate import (
    Decider,
    compares,
    instant,
    is_number,
    murmur3_x86_32,
    passes,
    version,
)


def cbor_text(text):
    data = text.encode()
    size = len(data)
    if size < 24:
        return bytes([0x60 + size]) + data
    return (
        bytes([0x78, size]) if size < 256 else b"\x79" + size.to_bytes(2, "big")
    ) + data


def bucket(algorithm, salt, value, total):
    data = (salt + value).encode()
    return {
        "murmur3-v1": murmur3_x86_32(data) * total >> 32,
        "launchdarkly": int(hashlib.sha1(data).hexdigest()[:15], 16) * total >> 60,
        "unleash": murmur3_x86_32(data) % total,
        "unleash-variant": murmur3_x86_32(data, 86028157) % total,
        "flagd-v3": murmur3_x86_32(b"\x82" + cbor_text(salt) + cbor_text(value)) * total
        >> 32,
        "flagd-v3-value": murmur3_x86_32(cbor_text(salt + value)) * total >> 32,
    }[algorithm]


def readings(value):
    """What a lenient clause can take a value for."""
    if not isinstance(value, str):
        return [value, str(value).lower().removesuffix(".0")]
    if re.fullmatch(r"[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?", value):
        return [value, float(value)]
    return [value, {"true": True, "false": False}.get(value, value)]


def full_time(value):
    parts = re.fullmatch(
        r"(.{4}-..-..)([Tt ]..:..)?(:[\d.]+)?(?:[Zz]|([+-]..):?(..)?)?", str(value)
    )
    if not parts:
        return value
    return (
        "".join(
            part or default
            for part, default in zip(
                parts.groups()[:4], ["", "T00:00", ":00", "+00"], strict=True
            )
        )
        + ":"
        + (parts[5] or "00")
    )


def loose_version(value):
    parts = re.fullmatch(r"[vV]?(\d+(?:\.\d+){0,5})([-+].*)?", str(value))
    rest = parts and version("0" + (parts[2] or ""))
    return rest and (([*map(int, parts[1].split("."))] + [0] * 5)[:6], rest[1:])


def matches(clause, op, value, wanted):
    if clause.get("ignore_case") and op == "matches":
        wanted = "(?i)" + wanted
    elif clause.get("ignore_case"):
        value, wanted = (
            one.lower().replace("ς", "σ") if isinstance(one, str) else one
            for one in (value, wanted)
        )
    if clause.get("lenient") and op.startswith("semver_"):
        found = loose_version(value)
        return bool(found) and compares(op[7:], found, loose_version(wanted))
    if op in ("before", "after"):
        if clause.get("lenient"):
            value, wanted = full_time(value), full_time(wanted)
        if clause.get("inclusive") and instant(value) == instant(wanted):
            return True
    return passes(op, value, wanted)


class ExtendedDecider(Decider):
    def holds(self, clause):
        op = clause["op"]
        if op in ("in_segment", "exists"):
            return super().holds(clause)
        values = self.attribute(clause["attribute"])
        if values is None:
            return clause.get("if_missing", False)
        if not isinstance(values, list):
            values = [values]
        elif clause.get("whole_items"):
            op = "in"
        if clause.get("lenient"):
            values = [one for value in values for one in readings(value)]
        return any(
            matches(clause, op, value, wanted)
            for value in values
            for wanted in clause["values"]
        ) != clause.get("negate", False)

    def bucket(self, rollout, salt, total):
        names, algorithm = (
            rollout.get("bucket_by", "subject_key"),
            rollout.get("algorithm", "murmur3-v1"),
        )
        for name in names if isinstance(names, list) else [names]:
            value = self.attribute(name)
            if is_number(value) and float(value).is_integer():
                value = str(int(value))
            if isinstance(value, str) and (
                value or (name != "subject_key" and algorithm != "murmur3-v1")
            ):
                return bucket(algorithm, salt, value, total)
        return None
