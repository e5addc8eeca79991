"""Runs a recipe's function for the call in each line of the input, and prints what a node would get."""

import importlib
import json
import sys

from shop import app

importlib.import_module("with_" + sys.argv[1])
(function,) = app._kinds["order"]._functions.values()
for line in sys.stdin:
    result = function.run(json.loads(line) | {"message": {}}, quiet=True)
    result.pop("reply", None)
    print(json.dumps(result), flush=True)
