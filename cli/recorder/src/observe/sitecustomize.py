"""Starts the probe in a command of `mesh run` or `mesh xargs`, and hides its traces. See probe.rs."""

import atexit
import os
import sys


def watch() -> None:
    """Reports the variables that the program reads, and in the end its use of chance and of the clock."""
    chance = __import__("_mesh_chance").Chance()
    __import__("_mesh_variables").report_to_recorder()
    look_at, own = os.access, os.getpid()

    def report() -> None:
        verdict = chance.end() or ("unknown" if chance.has_temporary_names else "none")
        if os.getpid() == own:
            look_at("/.mesh/chance/" + verdict, 0)

    def on_event(event: str, arguments: "tuple[object, ...]") -> None:
        if event == "ctypes.dlsym" and "env" in str(arguments[1]):
            look_at("/.mesh/team/any-variable\n\n", 0)
        chance.on_event(event, arguments)

    # The first handler runs last.
    atexit.register(report)
    sys.addaudithook(on_event)
    chance.begin(False)


def main() -> None:
    """Leaves Python as it would have started without the probe."""
    here, has_more, rest = os.environ["PYTHONPATH"].partition(":")
    if has_more:
        os.environ["PYTHONPATH"] = rest
    else:
        del os.environ["PYTHONPATH"]
    if sys.hexversion >= 0x03090000:
        watch()
    sys.path.remove(os.path.abspath(here))
    this = sys.modules.pop(__name__)
    try:
        __import__(__name__)
    except ImportError:
        # The importer expects the module that it has started.
        sys.modules[__name__] = this


main()
