"""The parts of `run_until` that are the same for threads and for asyncio."""
