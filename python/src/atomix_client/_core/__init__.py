"""The protocol logic for retries, sessions and event streams.

This package runs on a private event loop in a background thread, called the *I/O thread*, and never calls the
application's functions. A `KeyboardInterrupt` or a blocked event loop in the application therefore can't
interrupt the protocol. Anything that other threads may call says so in its docstring. The exception is the
first attempt of a plain call, which runs on the caller's thread as `direct.py` describes.

A *grant* is something that a session holds: a lock, permits, a leadership, a group membership or a task. A
grant's *validity* is the time for which the cluster promises not to give it to anyone else.
"""
