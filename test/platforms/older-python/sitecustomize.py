"""Gives Python 3.14 the only name of 3.15 that the library needs. The tests under Wine use no value of that type."""

import builtins

vars(builtins)["frozendict"] = type("frozendict", (dict,), {})
