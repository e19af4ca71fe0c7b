"""Keeps the caches of Hypothesis out of the inputs of tests. Its saved examples stay in the project, and count."""

from __future__ import annotations

import os
import sys
from pathlib import Path, PosixPath
from typing import Any

import pytest

from .inputs import read_aside

#: Directories in `.hypothesis` whose content it can compute again.
CACHES = ("constants", "unicode_data", "tmp")

HOME = "__hypothesis_home_directory"


def adapt(scratch: str) -> None:
    settings = getattr(sys.modules.get("hypothesis.configuration"), "__dict__", {})
    if f"{HOME}_default" not in settings:
        return
    usual = Path(settings[HOME] or os.getenv("HYPOTHESIS_STORAGE_DIRECTORY") or settings[f"{HOME}_default"])

    class Home(PosixPath):
        def joinpath(self, *names: Any) -> Any:
            return (Path(scratch, "hypothesis") if names and names[0] in CACHES else usual).joinpath(*names)

    settings[HOME] = Home(scratch)
    providers = getattr(sys.modules.get("hypothesis.internal.conjecture.providers"), "__dict__", {})
    if read := providers.get("constants_from_module"):

        def constants_from_module(*arguments: object, **named: object) -> object:
            # The constants of all modules only bias its random choices.
            return read_aside(lambda: read(*arguments, **named))

        providers["constants_from_module"] = constants_from_module


def is_seeded(item: pytest.Item) -> bool:
    """Returns true for a test whose examples are not random, so that they follow from those constants."""
    if "hypothesis" not in sys.modules:
        return False
    function = getattr(item, "obj", None)
    settings = getattr(function, "_hypothesis_internal_use_settings", None)
    seeds = getattr(function, "_hypothesis_internal_use_seed", None), item.config.getoption("hypothesis_seed", None)
    return settings is not None and (settings.derandomize or seeds != (None, None))
