"""The library's unit tests. Some use the app of the conformance suite, which has every feature."""

import sys
from pathlib import Path

sys.path.append(str(Path(__file__).parents[3] / "test/sdk/testdata"))
