"""A plugin of pytest that writes the verdict of each test to the file in `VERDICTS`."""

import json
import os

FILE, RANKS, verdicts = os.environ["VERDICTS"], ["passed", "skipped", "failed"], {}


def pytest_runtest_logreport(report):
    if report.failed or not hasattr(report, "context"):
        verdicts[report.nodeid] = max(verdicts.get(report.nodeid, "passed"), report.outcome, key=RANKS.index)


def pytest_sessionfinish(session):
    if not hasattr(session.config, "workerinput"):
        with open(FILE, "w") as file:
            json.dump(verdicts, file)
