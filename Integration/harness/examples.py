# SPDX-License-Identifier: MIT
# Builds the packages in Examples/ and starts their programs. The first build takes minutes.

import os
import subprocess

from .piko import ROOT
from .process import Process


def build(name, program):
    """Builds an example and returns the path of its program. All share a folder, so the library is compiled once."""
    return build_package(ROOT / "Examples" / name, program, ROOT / ".build/examples")


def build_package(package, program, folder):
    """Builds a Swift package in a folder and returns the path of its program."""
    # SwiftPM reads all manifests again when a variable has changed, as this one does with every test.
    env = {key: value for key, value in os.environ.items() if key != "PYTEST_CURRENT_TEST"}
    command = ["swift", "build", "--package-path", package, "--scratch-path", folder, "--product", program]
    command += ["--build-system", "native"]
    # Without the first flag, SwiftPM could reuse the build plan of another package in the folder.
    command += ["--disable-build-manifest-caching", "-debug-info-format", "none", "--disable-index-store"]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          text=True, env=env)
    assert done.returncode == 0, done.stdout[-5000:]
    return folder / "debug" / program


class Example(Process):
    """A running program, connected to the server at these URLs."""

    def __init__(self, directory, program, upstream_url, proxy_url, *arguments):
        super().__init__([program, *arguments], directory, program.name,
                         env={"PIKO_UPSTREAM": upstream_url, "PIKO_PROXY": proxy_url})
