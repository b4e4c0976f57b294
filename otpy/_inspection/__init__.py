"""Inspection: what each node answers about itself, and how to ask all nodes of a cluster at once.

The answers are plain data that can go into JSON. Later versions only add questions, options and
keys.
"""
