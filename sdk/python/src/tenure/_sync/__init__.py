"""The classes for threads. `tenure.aio` has their twins."""
