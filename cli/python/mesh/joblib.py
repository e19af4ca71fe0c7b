"""The backend "mesh" of joblib, and so of scikit-learn. Importing this module registers it:

import joblib, mesh.joblib

with joblib.parallel_config("mesh"):
    search.fit(samples, labels)

Further options of `parallel_config` are those of `mesh.Executor`.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from ._calls import Executor, width

_joblib: Any = importlib.import_module("joblib.parallel")


class MeshBackend(_joblib.AutoBatchingMixin, _joblib.ParallelBackendBase):  # type: ignore[misc]
    """Runs the batches of joblib as calls of an executor."""

    default_n_jobs = -1
    supports_retrieve_callback = True
    supports_inner_max_num_threads = True

    #: Each batch has a process of its own, so that batches have to be longer than in a pool of processes. In seconds.
    MIN_IDEAL_BATCH_DURATION, MAX_IDEAL_BATCH_DURATION = 1, 10

    def __init__(self, nesting_level: int | None = None, inner_max_num_threads: int | None = None, **options: Any):
        super().__init__(nesting_level=nesting_level, inner_max_num_threads=inner_max_num_threads)
        self._options = options
        self._executor: Executor | None = None

    def _new_executor(self) -> Executor:
        threads = self.inner_max_num_threads
        limits = {} if threads is None else dict.fromkeys(self.MAX_NUM_THREADS_VARS, str(threads))
        return Executor(**{**self._options, "variables": {**limits, **self._options.get("variables", {})}})

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        """Counts a negative number of jobs from the slots of the mesh, instead of the cores of this machine."""
        if n_jobs == 0:
            raise ValueError("n_jobs == 0 has no meaning")
        n_jobs = -1 if n_jobs is None else n_jobs
        return n_jobs if n_jobs > 0 else max(width() + 1 + n_jobs, 1)

    def configure(self, n_jobs: int = 1, parallel: Any = None, **_: Any) -> int:
        self.parallel, self._executor = parallel, self._new_executor()
        return self.effective_n_jobs(n_jobs)

    def submit(self, func: Callable[[], Any], callback: Callable[[Any], None] | None = None) -> Future[Any]:
        if self._executor is None:
            raise RuntimeError("the backend is not configured")
        future = self._executor.submit(func)
        if callback is not None:
            future.add_done_callback(callback)
        return future

    #: Its name before joblib 1.5.
    apply_async = submit

    def retrieve_result_callback(self, out: Future[Any]) -> Any:
        return out.result()

    def abort_everything(self, ensure_ready: bool = True) -> None:
        self.terminate()
        if ensure_ready:
            self._executor = self._new_executor()

    def terminate(self) -> None:
        if self._executor is not None:
            self._executor.shutdown(wait=False, cancel_futures=True)
        self._executor = None
        self.reset_batch_stats()


_joblib.register_parallel_backend("mesh", MeshBackend)
