"""Runs in the sandbox: returns the results of a chunk and receives the next, so that Python starts only once."""

from __future__ import annotations

import os

#: Variable with which a thunk offers to stay.
OFFER = "MESH_WARM"

#: Variable of a thunk whose result no other member needs.
NONCE = "MESH_NONCE"

#: Variable that an engine sets if it accepts that.
PIPES = "MESH_QUERY_PIPES"

#: Directory of the files that differ from chunk to chunk.
RUN = "/mesh/run"

#: Size of the largest reply, in bytes.
REPLY_BYTES = (16 << 20) - 4


class Engine:
    """The pipes to the engine, and the files of the current chunk."""

    def __init__(self) -> None:
        # Functions see the same variables, whether their interpreter stays or not.
        os.environ.pop(OFFER, None)
        os.environ.pop(NONCE, None)
        self.pipes = [int(number) for number in os.environ.pop(PIPES, "").split(",") if number]
        self.files: dict[str, bytes] = {}

    def read(self, path: str) -> bytes:
        """Returns a file of the current chunk."""
        if path not in self.files:
            with open(path, "rb") as file:
                self.files[path] = file.read()
        return self.files[path]

    def close(self) -> None:
        """Keeps a call from using the pipes."""
        while self.pipes:
            os.close(self.pipes.pop())

    def exchange(self, results: bytes) -> bool:
        """Sends results, and waits for the next chunk. Returns false if the process has to end with them instead."""
        if not self.pipes or len(results) > REPLY_BYTES:
            return False
        self.files.clear()
        with open(self.pipes[1], "wb", closefd=False) as replies:
            replies.write(len(results).to_bytes(4, "little") + results)
        with open(self.pipes[0], "rb", closefd=False) as requests:
            while (header := requests.readline()) != b"\n":
                length, path = header.decode().split()
                self.files[path] = requests.read(int(length))
        return True
