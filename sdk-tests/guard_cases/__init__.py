"""The parts of guard.py, which checks that `tenure guard` ends the leases of dead processes, and no others."""
