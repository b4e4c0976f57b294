"""The simulation of a cluster in one thread, in which a seed decides everything random."""
