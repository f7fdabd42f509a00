"""Compiles .proto files with the protoc of grpcio-tools."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from raftmon.setup.errors import InputError
from raftmon.setup.util.user_text import read_user_text

_IMPORT_LEVELS = 4
_FOR_IMPORTS = " Copy it beside your file, or give the output of `protoc -I FOLDER --include_imports -o` as descriptor"


def compile_proto(*paths: str | Path) -> bytes:
    """Return the serialized FileDescriptorSet of these files and their imports.

    Imports are searched in the files' folders, and up to three folders above. Raises InputError with protoc's message.
    """
    files = [Path(os.path.abspath(path)) for path in paths]
    for file in files:
        if not os.path.isfile(file):
            raise InputError(f"there is no file {file}: give the path of a .proto file")
        read_user_text(file)  # protoc's errors about an encoding do not say what to do

    folders = list(dict.fromkeys(folder for file in files for folder in file.parents[:_IMPORT_LEVELS]))
    errors = []
    with tempfile.NamedTemporaryFile() as output:
        protoc = [sys.executable, "-P", "-m", "grpc_tools.protoc", "--include_imports", f"-o{output.name}"]

        # The first folder determines a file's name, which must be the name by which other files import it.
        for root in folders:
            includes = [f"-I{folder}" for folder in (root, *folders)]
            process = subprocess.run([*protoc, *includes, *files], capture_output=True, text=True, check=False)
            if process.returncode == 0:
                return Path(output.name).read_bytes()
            errors.append(process.stderr.strip().partition("\n")[0])
            # Only this error suggests a wrong first folder: a file was read under two names.
            if "already defined" not in process.stderr:
                break

    advice = _FOR_IMPORTS if errors[0].endswith("File not found.") else ""
    raise InputError(f"protoc cannot compile {', '.join(file.name for file in files)}: {errors[0]}{advice}")
