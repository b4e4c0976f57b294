"""What differs between Linux, macOS and Windows. No other code asks which system it runs on.

These modules import only the standard library and each other, and all of them load on every system.
"""
