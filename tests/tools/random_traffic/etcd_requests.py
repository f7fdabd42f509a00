"""Draws calls and their fields from the descriptors of etcd's services KV and Lease."""

from __future__ import annotations

import contextlib

import grpc
from etcd3.etcdrpc import rpc_pb2

from tests.tools.random_traffic.client import KEYS, VALUES

_KEYS = [*(key.encode() for key in KEYS), b"a\x01", b"a\xff"]
_DEEPEST = 5


class RandomClient:
    """One connection by gRPC."""

    def __init__(self, endpoint, chance):
        self._chance = chance
        self._channel = grpc.insecure_channel(endpoint, [("grpc.enable_http_proxy", 0)])
        services = rpc_pb2.DESCRIPTOR.services_by_name
        self._methods = {method.name: method for name in ("KV", "Lease") for method in services[name].methods}
        del self._methods["LeaseKeepAlive"]  # a stream
        self._revision = 1

    def _call(self, name, request):
        method = self._methods[name]
        call = self._channel.unary_unary(f"/{method.containing_service.full_name}/{name}")
        with contextlib.suppress(grpc.RpcError):
            response = getattr(rpc_pb2, method.output_type.name).FromString(call(request.SerializeToString()))
            self._revision = response.header.revision

    def write(self, key, value):
        self._call("Put", rpc_pb2.PutRequest(key=key.encode(), value=value))

    def read(self, key):
        self._call("Range", rpc_pb2.RangeRequest(key=key.encode()))

    def send_random(self):
        name = self._chance.choice([*self._methods, "Put", "Put", "Put", "Txn", "Txn"])
        request = getattr(rpc_pb2, self._methods[name].input_type.name)()
        self._fill(request, 0)
        self._call(name, request)
        self._call("Range", rpc_pb2.RangeRequest(key=self._chance.choice(_KEYS)))

    def _fill(self, request, depth):
        fields = [field for field in request.DESCRIPTOR.fields if field.containing_oneof is None]
        fields += [self._chance.choice(list(group.fields)) for group in request.DESCRIPTOR.oneofs]
        for field in fields:
            content = getattr(request, field.name)
            if hasattr(content, "add"):
                for _ in range(self._chance.randrange(3) if depth < _DEEPEST else 0):
                    self._fill(content.add(), depth + 1)
            elif field.message_type is not None:
                content.SetInParent()
                self._fill(content, depth + 1)
            elif field.name == "key" or self._chance.random() < (0.9 if field.name in ("value", "ID") else 0.2):
                setattr(request, field.name, self._chance.choice(self._choices(field)))

    def _choices(self, field):
        if field.enum_type is not None:
            return [value.number for value in field.enum_type.values]
        if field.type == field.TYPE_BOOL:
            return [True]
        if field.type == field.TYPE_BYTES:
            return {"key": _KEYS, "range_end": [*_KEYS, b"\0"]}.get(field.name, VALUES)
        return [self._revision, self._revision - 1] if "revision" in field.name else [1, 60]
