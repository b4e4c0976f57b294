"""Looking at nodes: what each node answers, and how to ask all nodes of a cluster at once.

``cluster.py`` asks, ``answers.py`` answers. The answers are plain data that can go into JSON. Later
versions only add questions, options and keys. Nothing here stops, suspends or waits for a process
of the node that it looks at.
"""
