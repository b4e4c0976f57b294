"""The data that a durable server saves, as pure state machines without I/O or clocks.

The *books* (``books.py``) are a server's saved tasks and its receipts of handled requests. The
*gate* (``gate.py``) holds replies back until the changes that precede them are saved.
"""
