"""The Python program of `scripts/bench clients`."""

import itertools
import sys
import time
from collections.abc import Callable

import pennon
from pennon.testing import TestClient

FLAGS = [f"flag-{n}" for n in range(10)]
USERS = [f"user-1-{n}" for n in range(200)]
ATTRIBUTES = {"country": "DE", "email": "ada@customer-7.example"}

began = time.perf_counter()
flags = pennon.Client.from_env()
connect_ms = 1e3 * (time.perf_counter() - began)
orders = itertools.count()


def plain_reads(user: str) -> int:
    return sum([flags.is_enabled(flag, user, ATTRIBUTES) for flag in FLAGS])


def subject_reads(user: str) -> int:
    request = flags.for_subject(user, ATTRIBUTES)
    return sum([request.is_enabled(flag) for flag in FLAGS])


def track(user: str) -> None:
    flags.for_subject(user).track("buy", 1, id=f"order-{user}-{next(orders)}")


def use_test_client(user: str) -> None:
    test = TestClient({"edited": True}, snapshot_file=sys.argv[1])
    assert test.is_enabled("edited", user)


def best_micros(rounds: int, users: list[str], work: Callable[[str], object]) -> float:
    times = []
    for _ in range(rounds):
        began = time.perf_counter()
        for user in users:
            work(user)
        times.append(time.perf_counter() - began)
    return 1e6 * min(times) / len(users)


enabled = sum(map(plain_reads, USERS))
assert enabled == sum(map(subject_reads, USERS))
print(enabled, connect_ms)
print(best_micros(200, USERS, plain_reads))
print(best_micros(200, USERS, subject_reads))
print(best_micros(20, USERS, track))
print(best_micros(5, USERS[:1], use_test_client) / 1e3)
flags.close()
