"""Saved tasks and saved requests: when they are attempted, and the processes that run them.

The files of this package share the following words. ``_key/__init__.py`` explains those about
saving, such as *key*, *books* and *receipt*.

- A *task* is a saved task. It is a *function* from ``horde.start_task``, a *saved request* from
  ``horde.tell``, or a *timer*, which only calls a method of its own key.
- The *receiver* is the key to which a saved request goes. A *line* is a list of tasks that must run
  in order: the requests to one receiver. Any other task is a line by itself.
- A *run* is one attempt to call a function, or to send some requests to one receiver.
- A task's *outcome* is its result or its final error. A *delivery* is one attempt to pass the
  outcome to the key's ``then`` or ``on_error`` method.
- An attempt is *blocked* if its code or its receiver is unavailable, and *unfinished* if its
  process or node ended first.
- Each run takes one *place* under the node's concurrency limits. The node has *room* for a task if
  a place is free. An *offer* reserves a free place for the next key in a queue.
- An *orphan* is a killed attempt whose thread is still running.
- An *operator* is a person who uses ``otpy tasks`` to retry, discard or fail a task.
"""
