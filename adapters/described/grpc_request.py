"""Sends a unary gRPC call from a template, with the types of the user's .proto."""

from __future__ import annotations

import base64
import json
from typing import Any
from urllib.parse import urlsplit

import grpc
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from google.protobuf.message import DecodeError

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.described.templates import Words, fill_text, fill_url
from raftmon.adapters.described.transports import SAMPLE_WORDS, ServerResponse, check_json, check_url
from raftmon.setup.errors import InputError

_CHANNEL_OPTIONS = (("grpc.enable_retries", 0), ("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1))


def list_methods(descriptor: bytes) -> dict[str, Any]:
    """Return the methods of a FileDescriptorSet by their paths. Raises InputError if it is invalid."""
    pool = descriptor_pool.DescriptorPool()
    methods = {}
    try:
        for file in descriptor_pb2.FileDescriptorSet.FromString(descriptor).file:
            for service in pool.AddSerializedFile(file.SerializeToString()).services_by_name.values():
                methods.update({f"/{service.full_name}/{method.name}": method for method in service.methods})
    except (DecodeError, TypeError) as error:
        raise InputError(f'this is not a complete descriptor set ({error}): give proto = "FILE.proto"') from error
    return methods


def _encode_bytes(value: Any, field: Any) -> Any:
    """Return a field's JSON with its ``bytes`` in base64, so that a template can give them as text."""
    if isinstance(value, list):
        return [_encode_bytes(element, field) for element in value]
    if isinstance(value, str) and field.type == field.TYPE_BYTES:
        return base64.b64encode(value.encode()).decode()
    if isinstance(value, dict) and field.message_type is not None:
        return _encode_fields(value, field.message_type)
    return value


def _encode_fields(content: dict[str, Any], message_type: Any) -> dict[str, Any]:
    fields = {name: field for field in message_type.fields for name in (field.name, field.json_name)}
    return {name: _encode_bytes(value, fields[name]) if name in fields else value for name, value in content.items()}


class GrpcRequest:
    """``grpc://{host}:PORT/Method JSON``. The response is the status, and the message as JSON."""

    def __init__(self, url: str, body: str, descriptor: bytes) -> None:
        """Find the URL's method in the descriptor set, and check that the body fits it. Raises InputError."""
        if not descriptor:
            raise InputError('a gRPC call needs its types: add proto = "FILE.proto"')
        name = check_url(url).path.lstrip("/")
        methods = list_methods(descriptor)
        paths = [path for path in methods if path.endswith((f"/{name}", f".{name}"))]
        if len(paths) != 1:
            raise InputError(f"{len(paths)} methods are named {name!r}: give one of {', '.join(methods)}")

        self._url = url
        self._body = body
        self._path = paths[0]
        self._request_class = message_factory.GetMessageClass(methods[self._path].input_type)
        self._response_class = message_factory.GetMessageClass(methods[self._path].output_type)

        check_json(body)
        if not body.startswith("{"):
            raise InputError('the body is not a JSON object: write it like {"key": "{key}"}')
        try:
            self._serialize(SAMPLE_WORDS)
        except json_format.ParseError as error:
            raise InputError(f"the body does not fit {self._path}: {' '.join(str(error).split())}") from error

    def _serialize(self, words: Words) -> bytes:
        content = _encode_fields(json.loads(fill_text(self._body, words)), self._request_class.DESCRIPTOR)
        return json_format.ParseDict(content, self._request_class()).SerializeToString()

    def send(self, words: Words, timeout_s: float, channels: dict[str, Any]) -> ServerResponse:
        """Call the method once, with ``words`` for the placeholders. ``channels`` caches connections by address."""
        address = urlsplit(fill_url(self._url, words)).netloc
        if address not in channels:
            channels[address] = grpc.insecure_channel(f"ipv4:{address}", _CHANNEL_OPTIONS)

        try:
            reply = channels[address].unary_unary(self._path)(self._serialize(words), timeout=timeout_s)
        except grpc.RpcError as error:
            details = error.details() or ""
            text = f"{error.code().name} {details}"
            if error.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED):
                channels.pop(address).close()  # a new channel connects without a backoff
            if details.startswith("failed to connect") and address in details:
                raise Definite(f"no connection to {address}, nothing was sent") from error
            if error.code() == grpc.StatusCode.DEADLINE_EXCEEDED:
                raise Indefinite(text) from error
            return ServerResponse(False, text)

        message = self._response_class.FromString(reply)
        content = json_format.MessageToDict(
            message, always_print_fields_with_no_presence=True, preserving_proto_field_name=True
        )
        ordered = {field.name: content[field.name] for field in message.DESCRIPTOR.fields if field.name in content}
        return ServerResponse(True, f"OK {json.dumps(ordered)}")
