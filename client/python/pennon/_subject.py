"""Makes unusual subjects plain, by the rule under "Subjects" in docs/reference/policies.md."""

import dataclasses
import math
import sys
from collections import deque
from collections.abc import Iterable, Mapping, Sized
from contextlib import suppress
from datetime import date, datetime, timezone
from decimal import Decimal
from enum import Enum
from itertools import islice
from numbers import Number, Rational
from types import SimpleNamespace
from typing import Any, NamedTuple, TypeGuard

from ._listener import logger

# Records can share children, and collections such as `range` can be generated without end.
DEPTH_MAX = 16
NESTED_MAX = 256
GENERATED_MAX = 100_000
# A decimal with a larger exponent is not expanded to an integer.
DIGITS_MAX = 4_000
# Attribute names can come from users, so the number of warnings is bounded.
WARNINGS_MAX = 256

Scalar = str | bool | int | float


class Record(NamedTuple):
    fields: list[tuple[object, object]]


class Unusable(Exception):
    pass


def normalize(
    flag: object, key: object, attributes: object, reported: set[str]
) -> tuple[str, str, dict[str, object]]:
    """Logs what cannot be used, unless it is in `reported`."""
    subject_key = _key(key)
    if subject_key is None:
        _warn(reported, "the subject key", key, "it is evaluated as the empty key")
    flat = {} if attributes is None else _flatten(attributes, reported)
    return _key(flag) or "", subject_key or "", flat


def outcome_id(value: object, reported: set[str]) -> str:
    """The text of an id, which for a number is the text that a page gives it. Empty if it is unusable."""
    if (text := _key(value)) is not None:
        return text
    if isinstance(value, float) and math.isfinite(value):
        # JavaScript's `String` uses an exponent only outside this range.
        shortest = Decimal(repr(float(value))).normalize()
        return format(shortest, "f" if 1e-6 <= abs(value) < 1e21 else "e")
    _warn(reported, "an outcome id", value, "its outcome counts each time")
    return ""


def _warn(reported: set[str], what: str, value: object, effect: str) -> None:
    if what in reported or len(reported) > WARNINGS_MAX:
        return
    reported.add(what)
    # The value may be personal data, so only its type is logged.
    logger.warning("%s has an unusable %s; %s", what, type(value).__name__, effect)
    if len(reported) > WARNINGS_MAX:
        logger.warning("further unusable attributes are not reported")


def _flatten(attributes: object, reported: set[str]) -> dict[str, object]:
    def ignore(name: str, value: object) -> None:
        what = f"attribute {name[:100]!r}" if name else "the attributes argument"
        _warn(reported, what, value, "it is ignored")

    flat: dict[str, object] = {}
    nested = 0
    # Breadth first, so that the less nested of two equal names wins.
    queue: deque[tuple[str, object, tuple[object, ...]]] = deque([("", attributes, ())])
    while queue:
        name, value, parents = queue.popleft()
        try:
            plain = _plain(value)
            if plain is None:
                continue
            if isinstance(plain, str) and _is_dataclass_with_text(value):
                if parents and name != "subject_key":
                    flat.setdefault(name, plain)
                plain = _record(value)
            if not isinstance(plain, Record):
                if not parents or name == "subject_key":
                    raise Unusable
                if isinstance(plain, list):
                    plain, unusable = _items(plain)
                    for item in unusable[:1]:
                        ignore(name, item)
                else:
                    plain = _scalar(plain)
                flat.setdefault(name, plain)
                continue
            is_cycle = any(value is parent for parent in parents)
            if is_cycle or len(parents) >= DEPTH_MAX or nested > NESTED_MAX:
                raise Unusable
        except Exception:  # noqa: BLE001 (a value's own methods can raise anything)
            ignore(name, value)
            continue
        nested += 1
        prefix = f"{name}." if parents else ""
        for field, child in plain.fields:
            if (text := _key(field)) is None:
                ignore(name, field)
            else:
                queue.append((prefix + text, child, (*parents, value)))
    return flat


def _is_dataclass_with_text(value: object) -> bool:
    """Rules can test both its text and its fields. An explicit JSON form hides the fields."""
    return dataclasses.is_dataclass(type(value)) and _unwrap(value) is value


def _items(values: list[object]) -> tuple[list[Any], list[object]]:
    """The usable items of a collection, and the others."""
    usable, unusable = [], []
    for value in values:
        try:
            if (plain := _plain(value)) is not None:
                usable.append(_scalar(plain))
        except Exception:  # noqa: BLE001
            unusable.append(value)
    return usable, unusable


def _key(value: object) -> str | None:
    with suppress(Exception):
        plain = _plain(value)
        if isinstance(plain, str):
            return plain
        if type(plain) is int:
            return str(Decimal(plain))  # `str` limits the digits of an int.
        if type(plain) is float and plain.is_integer() and abs(plain) < 2**53:
            return str(int(plain))
    return None


def _scalar(plain: object) -> Scalar:
    if isinstance(plain, int) and not -(2**63) <= plain < 2**64:
        return float(plain)
    if isinstance(plain, Scalar):
        return plain
    raise Unusable


def _plain(value: Any, depth: int = 0) -> Scalar | Record | list[object] | None:
    """Converts one level of a value. It raises if the value is unusable."""
    kind = type(value)
    if (
        value is None
        or kind is bool
        or kind is int
        or (kind is str and value.isascii())
    ):
        return value  # type: ignore[no-any-return]
    if kind is dict:
        return Record(list(value.items()))
    if kind in (list, tuple, set, frozenset):
        return list(value)
    if (inner := _unwrap(value)) is not value:
        if depth >= DEPTH_MAX:
            raise Unusable
        return _plain(inner, depth + 1)
    # Lazy strings and UserString are no `str`, and would pass for collections.
    if isinstance(value, str) or hasattr(kind, "casefold"):
        return _text(value)
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value).decode()
    if isinstance(value, date):
        if not isinstance(value, datetime):
            value = datetime(value.year, value.month, value.day, tzinfo=timezone.utc)
        return round(float(value.timestamp()) * 1000)
    if isinstance(value, Mapping):
        return Record(_bounded(value.items()))
    if isinstance(value, tuple) and hasattr(value, "_fields"):
        return (
            _text(value) if _has_text(kind) else Record(list(zip(value._fields, value)))
        )
    if isinstance(value, Number):
        return _number(value)
    if _is_collection(value):
        return _bounded(value)
    if hasattr(kind, "__float__"):
        return _number(value)
    # A lazy object has a text form even if the object behind it has none.
    if _has_text(value.__class__):
        return _text(value)
    return _record(value)


def _unwrap(value: Any) -> object:
    """The value that an enum member, a NumPy scalar or an object with a JSON form stands for."""
    if isinstance(value, Enum):
        has_value = value.value is not None and type(value.value) is not object
        return value.value if has_value else value.name
    numpy = sys.modules.get("numpy")
    if numpy and isinstance(value, numpy.datetime64):
        # Without a unit, `item` returns nanoseconds or a naive datetime.
        return None if numpy.isnat(value) else value.astype("M8[ms]").astype("i8")
    if numpy and isinstance(value, numpy.ndarray) and value.ndim == 0:
        return value[()]
    if numpy and isinstance(value, numpy.bool_):
        return bool(value)
    if hasattr(type(value), "__json__"):
        return value.__json__()
    return value


def _text(value: object) -> str:
    text = value if issubclass(type(value), str) else str(value)
    # A lone surrogate becomes U+FFFD, as in JavaScript.
    units = str.encode(text, "utf-16-le", "surrogatepass")  # type: ignore[arg-type]
    return units.decode("utf-16-le", "replace")


def _has_text(kind: type) -> bool:
    owner = next(base for base in kind.__mro__ if "__str__" in vars(base))
    # Pydantic generates the text of its models.
    is_generated = owner.__module__.startswith("pydantic") and owner.__name__ in (
        "BaseModel",
        "Representation",
    )
    return owner is not object and not is_generated


def _number(value: Any) -> Scalar:
    if value.__class__ is not type(value):
        # A lazy object, which need not forward `__int__` or `__float__`.
        if isinstance(value, bool):
            return bool(value)
        value = float(str(value)) if isinstance(value, float) else Decimal(str(value))
    if isinstance(value, Rational) and value.denominator == 1:
        return int(value.numerator)
    if isinstance(value, Decimal) and value.adjusted() < DIGITS_MAX:
        is_whole = value == value.to_integral_value()
        if is_whole:
            return int(value)
    if isinstance(value, complex) or not math.isfinite(number := float(value)):
        raise Unusable
    return number


def _is_collection(value: object) -> TypeGuard[Iterable[object]]:
    # An iterator has no length, and reading it would use it up. A scalar tensor has none either.
    with suppress(TypeError):
        return (
            isinstance(value, Sized) and isinstance(value, Iterable) and len(value) >= 0
        )
    return False


def _bounded(values: Iterable[Any]) -> list[Any]:
    items = list(islice(values, GENERATED_MAX + 1))
    if len(items) > GENERATED_MAX:
        raise Unusable
    return items


def _record(value: Any) -> Scalar | Record | list[object] | None:
    kind = value.__class__
    if hasattr(kind, "model_dump"):
        return _plain(value.model_dump())
    if isinstance(value, SimpleNamespace):
        return Record(list(vars(value).items()))
    if dataclasses.is_dataclass(kind):
        names = [field.name for field in dataclasses.fields(kind)]
    elif hasattr(kind, "__attrs_attrs__"):
        names = [field.name for field in kind.__attrs_attrs__]
    else:
        raise Unusable
    return Record([(name, getattr(value, name, None)) for name in names])
