"""The protocol: retries, sessions and streams.

All of it runs on one private event loop, in a thread of its own, and calls no code of the user. So neither a
`KeyboardInterrupt` nor a blocked loop of the user can interrupt it. What other threads may call says so.
"""
