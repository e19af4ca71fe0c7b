"""Loads the driver from its command line, which is all that another member gets. mesh appends a call of `boot`."""

import sys

# The recorder reads only the start of this script. It leaves the ties to a driver that has these texts there:
# MESH_PROJECT_ROOT, /.mesh/team/
PACKAGE = "mesh_pytest"


class Importer:
    def __init__(self, sources: "dict[str, str]") -> None:
        self.sources = {f"{PACKAGE}.{name}": text for name, text in sources.items()} | {PACKAGE: ""}

    def find_spec(self, name: str, *_: object) -> object:
        new = sys.modules["_frozen_importlib"].ModuleSpec
        return new(name, self, is_package=name == PACKAGE) if name in self.sources else None

    def create_module(self, _: object) -> None:
        pass

    def exec_module(self, module: object) -> None:
        name = vars(module)["__name__"]
        exec(compile(self.sources[name], f"<{name}>", "exec"), vars(module))


def boot(sources: "dict[str, str]") -> None:
    # As with the program `pytest`, the working directory is not searched for modules.
    if sys.path[:1] == [""]:
        del sys.path[0]
    importer, finders = Importer(sources), vars(sys)["meta_path"]
    finders.insert(0, importer)
    run = __import__(f"{PACKAGE}.start").start.prepare(*sys.argv[1:])
    # Packages that fake files or the clock patch each module that they find.
    finders.remove(importer)
    for name in importer.sources:
        sys.modules.pop(name, None)
    sys.exit(run())
