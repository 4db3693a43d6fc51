"""The tests of the Python client. `make test-python` runs them against bin/flotilla, or $FLOTILLA_PROGRAM."""
