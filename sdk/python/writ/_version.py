"""The version of this copy of the library."""

__version__ = "0.14.0"
