"""Reads the definitions of etcd's gRPC services from the server's binary, so that they are those of its release.

Go's protobuf compilers embed each .proto file as a FileDescriptorProto: compressed up to etcd 3.6, and plain in 3.7.
"""

from __future__ import annotations

import mmap
import re
import zlib
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

_FILES = {
    "kv.proto": "mvccpb",
    "auth.proto": "authpb",
    "rpc.proto": "etcdserverpb",
    "v3lock.proto": "v3lockpb",
    "v3election.proto": "v3electionpb",
}
"""The package of each file. A file imports only earlier ones."""
_GZIP_HEADER = b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x02\xff"
_LAST_FIELD = b"b\x06proto3"
_MAX_BYTES = 1 << 16
_GATEWAY_PATH = re.compile(rb"/v3/([a-z/-]+)")


@dataclass(frozen=True, slots=True)
class Method:
    """A request of the API, with the classes of its messages. ``gateway_path`` is empty if only gRPC offers it."""

    name: str
    service: str
    request_class: Any
    response_class: Any
    is_stream: bool = False
    gateway_path: str = ""


def read_methods(binary: Path) -> dict[str, Method]:
    """Return the server's requests by name. Raises LookupError if a definition is missing."""
    with binary.open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as image:
        unpacked = b"".join(_unpack_all(image))
        files = [_find_file(name, unpacked, image) for name in _FILES]

    pool = descriptor_pool.DescriptorPool()
    for index, definition in enumerate(files):
        definition.dependency[:] = list(_FILES)[:index]  # the other imports only define options
        pool.Add(definition)

    services = [service for name in _FILES for service in pool.FindFileByName(name).services_by_name.values()]
    paths = {method: _find_gateway_path(method) for service in services for method in service.methods}
    path_counts = Counter(paths.values())  # old releases give Hash and HashKV the same path
    return {
        method.name: Method(
            method.name,
            method.containing_service.full_name,
            message_factory.GetMessageClass(method.input_type),
            message_factory.GetMessageClass(method.output_type),
            method.server_streaming,
            path if path_counts[path] == 1 and not method.server_streaming else "",
        )
        for method, path in paths.items()
    }


def _unpack_all(image: mmap.mmap) -> Iterator[bytes]:
    offset = 0
    while (offset := image.find(_GZIP_HEADER, offset + 1)) > 0:
        try:
            yield zlib.decompressobj(zlib.MAX_WBITS | 16).decompress(image[offset : offset + _MAX_BYTES], _MAX_BYTES)
        except zlib.error:
            continue


def _find_file(name: str, *sources: bytes | mmap.mmap) -> descriptor_pb2.FileDescriptorProto:
    # Some releases put a folder before the name, so the search begins at its end.
    package = descriptor_pb2.FileDescriptorProto(package=_FILES[name]).SerializeToString()
    for source in sources:
        if (offset := source.find(name.encode() + package, 0)) >= 0:
            end = source.find(_LAST_FIELD, offset)
            definition = descriptor_pb2.FileDescriptorProto.FromString(source[offset + len(name) : end] + _LAST_FIELD)
            definition.name = name
            return definition
    raise LookupError(f"the server's binary does not contain the definitions of {name}")


def _find_gateway_path(method: Any) -> str:
    match = _GATEWAY_PATH.search(method.GetOptions().SerializeToString())
    return match[1].decode() if match else ""
