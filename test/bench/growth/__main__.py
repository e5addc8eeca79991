"""Usage: python3 test/bench/growth NAME BINARY [ARGUMENT...]

Runs the benchmark in NAME.py, which measures how a cost grows with the data. See docs/internals/benchmarks.md.
"""

import importlib
import sys
from contextlib import ExitStack
from pathlib import Path

names = sorted({path.stem for path in Path(__file__).parent.glob("*.py")} - {"__main__", "cases", "lab"})
if not sys.argv[2:] or sys.argv[1] not in names:
    sys.exit(f"{__doc__}The names are {', '.join(names)}.")
with ExitStack() as stack:
    importlib.import_module(sys.argv[1]).main(stack, *sys.argv[2:])
