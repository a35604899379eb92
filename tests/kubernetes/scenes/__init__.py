"""The scenes. Each finds the cluster connected and whole, and leaves it so. Its name is the claim that it checks."""
