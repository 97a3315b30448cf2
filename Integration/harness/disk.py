# SPDX-License-Identifier: MIT
# A disk whose writes can hang, for a process that is started with `env`.

import contextlib
import pathlib
import subprocess
import threading
from collections.abc import Iterator


class Disk:
    def __init__(self, directory: pathlib.Path) -> None:
        library, source = directory / "hanging_disk.so", pathlib.Path(__file__).with_name("hanging_disk.c")
        subprocess.run(["clang", "-shared", "-fPIC", "-O1", source, "-o", library], check=True)
        self.flags = {name: directory / f"{name}-hangs" for name in ("log", "state")}
        self.env = {"LD_PRELOAD": str(library)} | {f"{name.upper()}_HANGS": str(flag) for name, flag in self.flags.items()}

    @contextlib.contextmanager
    def hanging(self, name: str, seconds: float = 600) -> Iterator[None]:
        """`name`: log or state. It hangs during the block, for at most this time."""
        self.flags[name].touch()
        repair = threading.Timer(seconds, self.flags[name].unlink)
        repair.start()
        try:
            yield
        finally:
            repair.cancel()
            self.flags[name].unlink(missing_ok=True)
