"""The modules of tests/install. groups.py lists the tools, with their versions and their tests."""
