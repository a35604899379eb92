"""The parts of the election matrix, which elections.py runs."""
