"""The rules of the SDK, written once as coroutines that run on one background thread.

The classes for threads and for asyncio only hand calls to that thread, and wait for them in their own way.
"""
