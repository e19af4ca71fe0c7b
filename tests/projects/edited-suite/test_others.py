import subprocess
import sys
from concurrent import futures

import hidden


def test_thread():
    assert futures.ThreadPoolExecutor().submit(hidden.in_thread).result() == 1


def test_child():
    assert subprocess.call([sys.executable, "-c", "import hidden; exit(hidden.in_child())"]) == 2
