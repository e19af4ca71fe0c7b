"""Simulates scheduling with `mesh sim`, and returns the results as data frames.

    from mesh import sim

    result = sim.sweep("team.toml", {"policy.name": ["fifo", "heft"], "platform.hosts.0.count": [2, 8]})
    print(result.answer)
    result.summary.groupby(["policy.name", "platform.hosts.0.count"]).makespan_s.mean()

A subclass of `Policy` is a scheduling policy of your own. The data frames need pandas.
"""

from ._commands import replay, run, sweep
from ._policy import Host, Object, Policy, State, Task
from ._results import Figure, Incomplete, Result, Run, ScenarioWarning

__all__ = [
    "Figure",
    "Host",
    "Incomplete",
    "Object",
    "Policy",
    "Result",
    "Run",
    "ScenarioWarning",
    "State",
    "Task",
    "replay",
    "run",
    "sweep",
]
