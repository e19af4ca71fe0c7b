"""The projects of a week: their histories, and the commands with which people build them."""

from __future__ import annotations

import shutil
from dataclasses import dataclass
from pathlib import Path

from harness.lab import Lab, LabError
from harness.programs import ROOT, TARGET

GIT = ["git", "-c", "user.name=week", "-c", "user.email=week@localhost", "-c", "advice.detachedHead=false"]


@dataclass(frozen=True)
class Project:
    """A project with CMake, or with Cargo if it has a `crate`."""

    # A package of tests/prepare/sources, whose patches are the changes, or a repository.
    origin: Path
    # The source that a developer edits.
    edited: str
    options: tuple[str, ...] = ()
    crate: str = ""

    def edit(self, number: int) -> str:
        """Returns a line that adds a function to the edited source."""
        if self.crate:
            return f"#[doc(hidden)] pub fn edit_{number}() -> u32 {{ {number} }}"
        return f"int edit_{number}(void); int edit_{number}(void) {{ return {number}; }}"

    def history(self, lab: Lab, place: Path, changes: int) -> list[str]:
        """Creates a repository. Returns its revision before the last changes, and that after each."""
        if (self.origin / ".git").exists():
            lab.run([*GIT, "clone", "--quiet", self.origin, place])
            paths = [str(Path(self.edited).parts[0])] if self.crate else []
        else:
            self._apply_patches(lab, place)
            paths = []
        log = lab.run(["git", "log", "--first-parent", "--format=%H", f"-{changes + 1}", "--", *paths], cwd=place)
        revisions = log.split()[::-1]
        if len(revisions) <= changes:
            raise LabError(f"{self.origin} has only {len(revisions) - 1} changes")
        return revisions

    def _apply_patches(self, lab: Lab, place: Path) -> None:
        shutil.copytree(self.origin, place, symlinks=True)
        lab.run([*GIT, "init", "--quiet"], cwd=place)
        series = (place / "debian/patches/series").read_text().splitlines()
        for patch in ["", *(it.split()[0] for it in series if it.strip() and not it.startswith("#"))]:
            if patch:
                lab.run(
                    ["patch", "--strip=1", "--no-backup-if-mismatch", "--input", f"debian/patches/{patch}"], cwd=place
                )
            lab.run([*GIT, "add", "--all", "--force"], cwd=place)
            lab.run([*GIT, "commit", "--quiet", "--allow-empty", "--message", patch or "Release"], cwd=place)


PROJECTS = {
    "tiff": Project(TARGET / "sources/tiff", "libtiff/tif_dir.c", ("-Dtiff-docs=OFF",)),
    "libde265": Project(TARGET / "sources/libde265", "libde265/image.cc", ("-DENABLE_SDL=OFF",)),
    "mesh": Project(ROOT, "store/src/lib.rs", crate="mesh-store"),
}
