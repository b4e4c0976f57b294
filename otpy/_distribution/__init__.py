"""The connections between nodes: codec, transport, mesh."""
