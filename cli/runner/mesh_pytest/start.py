"""Chooses the job of this process. Its observers have to start before pytest is imported."""

from __future__ import annotations

import gc
import os
import sys

from . import inputs

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable


def import_pytest() -> None:
    # All that the import creates stays in use.
    gc.disable()
    try:
        import pytest
    except ModuleNotFoundError as error:
        sys.exit(
            f"{sys.executable} cannot import pytest: {error}\n"
            "hint: activate the environment of the project, or: python3 -m pip install pytest\n"
            "hint: for tests of unittest: mesh run -- python3 -m unittest"
        )
    if getattr(pytest, "version_tuple", (0,))[:1] < (7,):
        sys.exit(f"mesh test needs pytest 7, not {pytest.__version__}\nhint: mesh run -- python3 -m pytest")
    gc.freeze()
    gc.enable()
    # Tests may look for the file of the main program.
    sys.argv[0] = sys.modules["__main__"].__file__ = os.path.join(os.path.dirname(pytest.__file__), "__main__.py")


def prepare(mark: str, seat: str, count: str, *rest: str) -> Callable[[], int]:
    """Imports all that the job needs, and returns it."""
    pairs, arguments = rest[: 2 * int(count)], list(rest[2 * int(count) :])
    sys.argv[1:] = arguments
    mode, _, value = mark.partition("=")
    if mode == "--outline":
        from .outline import serve

        return serve
    if mode in ("--one-piece", "--merge"):
        import_pytest()
        from .whole import merge, run_in_one_piece

        if mode == "--merge":
            return lambda: merge(arguments, value)
        return lambda: run_in_one_piece(arguments, pairs, float(value))

    inputs.narrow_inputs()
    __import__(f"{__package__}.variables").variables.report_to_recorder()
    from .reach import Reach

    reach = Reach()
    if root := vars(os.environ)["_data"].get(b"MESH_PROJECT_ROOT"):
        from .ties import Ties

        Ties(os.fsdecode(root), reach.when_entered).install()
    import_pytest()
    reach.follow_rewriting(sys.modules["_pytest.assertion.rewrite"])
    if not pairs:
        from .listing import Lister

        return lambda: Lister(reach).run(arguments)
    from .shard import Shard

    return lambda: Shard(reach, mark, seat, pairs).run(arguments)
