"""Stops the one thread whose id is the argument, as a deadlock would. The thread goes on when this program ends."""

from __future__ import annotations

import ctypes
import os
import sys

PTRACE_SEIZE, PTRACE_INTERRUPT, WAIT_FOR_THREADS = 0x4206, 0x4207, 0x40000000

thread, libc = int(sys.argv[1]), ctypes.CDLL(None, use_errno=True)
for request in PTRACE_SEIZE, PTRACE_INTERRUPT:
    if libc.ptrace(request, thread, None, None):
        sys.exit(f"cannot trace the thread {thread}: {os.strerror(ctypes.get_errno())}")
os.waitpid(thread, WAIT_FOR_THREADS)
print("frozen", flush=True)
# The replica cannot finish its exit until the tracer has reaped this thread.
os.waitpid(thread, WAIT_FOR_THREADS)
