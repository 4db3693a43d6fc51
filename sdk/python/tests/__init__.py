"""The tests of the Python client. They run against $FLOTILLA_PROGRAM, which `make test-python` sets."""
