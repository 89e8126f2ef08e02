"""Follows an environment for scripts/bench. It prints a line once it is ready, and runs until its input closes."""

import sys

import pennon

flags = pennon.Client.from_env()
print("ready", flush=True)
sys.stdin.read()
flags.close()
