"""The parts of endings.py, which checks `tenure why` against endings that it causes."""
