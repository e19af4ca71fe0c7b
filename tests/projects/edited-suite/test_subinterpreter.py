import sys
from concurrent import futures

import hidden
import pytest


@pytest.mark.skipif(sys.version_info < (3, 14), reason="needs InterpreterPoolExecutor")
def test_subinterpreter():
    with futures.InterpreterPoolExecutor(1) as pool:
        assert pool.submit(hidden.in_subinterpreter, 2).result() == 4
