"""What differs between Linux, macOS and Windows. No other code asks which system it runs on.

The clocks and dates come from here too, because a test may replace those of the standard library.

These modules import only the standard library and each other, and all of them load on every system.
"""
