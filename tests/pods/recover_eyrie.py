"""The scenes of recover.py, with Eyrie's chart as the store."""

import os
import sys

from kube import HERE

os.execv(sys.executable, [sys.executable, "-B", HERE / "recover.py", "eyrie"])
