"""CPU times from the process accounting of the kernel (acct(5)), which does not depend on what mesh sees."""

from __future__ import annotations

import ctypes
import os
import re
import struct
from collections import Counter
from pathlib import Path

# Version 3 of a record: version, user, user time, system time and name.
RECORD = struct.Struct("=xB6xI20xHH12x16s")
TICKS_PER_S = 100

# The kernel cuts names after 15 characters, which leaves only the target of a cross tool.
# A process has the name of its last thread: the first line has those of rustc and lld.
COMPILERS = re.compile(
    r"ctrl-c|coordinator|(opt|lto) .*|llvm-worker.*|"
    r"cc1.*|f951|lto1.*|gnat1|d21|go1|rustc|rust-lld|collect2|[ny]asm|tcc|pcc|sdcc|sdas.*|ldc2|nvcc|zig|ghc.*|ocamlopt.*"
    r"|(.*-)?(cc|c\+\+|gcc|g\+\+|clang|clang\+\+|gfortran|as|ld|ld\.\w+)(-[\d.]+)?|\w+-(linux|none|unknown|w64)\b.*"
)


class Accounting:
    """Records the processes that end in this namespace of process ids, or in one below it."""

    def __init__(self, file: Path) -> None:
        self.file = file
        file.write_bytes(b"")
        if ctypes.CDLL(None, use_errno=True).acct(bytes(file)):
            raise OSError(f"process accounting: {os.strerror(ctypes.get_errno())}")

    def ticks(self, user: int) -> Counter[str]:
        """Returns the CPU time of a user's processes by their names."""
        data = self.file.read_bytes()
        found: Counter[str] = Counter()
        for version, owner, *times, name in RECORD.iter_unpack(data[: len(data) - len(data) % RECORD.size]):
            if version != 3:
                raise OSError("process accounting needs CONFIG_BSD_PROCESS_ACCT_V3")
            if owner == user:
                ticks = sum((time & 0x1FFF) << 3 * (time >> 13) for time in times)
                found[name.split(b"\0")[0].decode(errors="replace")] += ticks
        return found

    def compilers_s(self, user: int) -> float:
        return sum(ticks for name, ticks in self.ticks(user).items() if COMPILERS.fullmatch(name)) / TICKS_PER_S
