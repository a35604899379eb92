"""The parts of the election matrix, which elections.py and election_faults.py run."""
