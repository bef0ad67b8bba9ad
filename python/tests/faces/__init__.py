"""Tests that run against both *faces* of the package: the asyncio API and the synchronous API.

Each test is written for asyncio. `conftest.py` runs it once as written, and once converted to synchronous
code.
"""
