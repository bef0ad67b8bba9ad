"""Each test here runs twice: as it is, and converted to the synchronous face by `conftest.py`."""
