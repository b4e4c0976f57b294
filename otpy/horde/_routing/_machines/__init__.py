"""The rules of routing, as pure state machines without I/O or clocks.

The *directory* records on which node the server of each key runs, a *search* asks the nodes for a
server's pid, and a *route* queues the requests to one server. The machines return *effects*, such
as messages to send, which their callers carry out.
"""
