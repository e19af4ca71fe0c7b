#!/usr/bin/env python3
"""Calls a small function many times, and prints the seconds after the start of the library: WAY COUNT. See tests/measure/bench."""

import sys
import time


def square(number):
    return number * number


def start(way):
    """Starts a library, and returns its function that maps `square` over some numbers."""
    if way == "futures":
        from concurrent.futures import ProcessPoolExecutor

        return lambda numbers: ProcessPoolExecutor(2).map(square, numbers)
    if way == "joblib":
        from joblib import Parallel, delayed

        return lambda numbers: Parallel(2)(map(delayed(square), numbers))
    if way == "dask":
        from dask.distributed import Client

        client = Client(n_workers=2, threads_per_worker=1, dashboard_address=None)
        return lambda numbers: client.gather(client.map(square, numbers))
    import mesh

    # Stores Python, as the first call on a machine does.
    list(mesh.map(abs, [0]))
    return lambda numbers: mesh.map(square, numbers)


if __name__ == "__main__":
    numbers, run = range(int(sys.argv[2])), start(sys.argv[1])
    begin = time.perf_counter()
    assert list(run(numbers)) == list(map(square, numbers))
    print("seconds", time.perf_counter() - begin)
