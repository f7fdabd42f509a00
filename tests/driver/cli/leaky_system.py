"""etcd with a client that quotes its secrets in its errors, as an HTTP library's errors do."""

import base64
import itertools
import json
from pathlib import Path
from urllib.parse import quote, quote_plus

from raftmon.adapters.etcd.adapter import EtcdAdapter
from raftmon.adapters.hooks import ASKS_FOR_CREDENTIALS
from raftmon.systems import Definite, Indefinite

_SERVED_WRITES = 2


class LeakySystem(EtcdAdapter):
    secret_options = ("user:password", "api_key")

    def __init__(self, options):
        options = dict(options or {})
        secrets = (options.pop("api_key", ""), options.get("user", ""))
        spellings = (str, quote, quote_plus, json.dumps, lambda text: base64.b64encode(text.encode()).decode())
        quoted = "&".join(spell(secret) for spell in spellings for secret in secrets)
        self._error = f"502 for url:\n<h1>Bad Gateway</h1>\nhttp://n1/kv?{quoted}"
        self._kinds = itertools.cycle((Definite, Definite, Indefinite, ConnectionError))
        super().__init__(options)

    def connect(self, node, timeout_s):
        client = super().connect(node, timeout_s)
        client.write = self._refuse_later(client.write)
        client.cas = self._refuse_later(client.cas)
        return client

    def find_waiver(self, node, error, timeout_s):
        """Without this, the final check of each run would wait for a write for a minute or more."""
        return ASKS_FOR_CREDENTIALS

    def _refuse_later(self, operation):
        def call(*arguments, **options):
            with Path(__file__).with_name("writes").open("ab") as writes:  # each may have its own process
                writes.write(b".")
                count = writes.tell()
            if count > _SERVED_WRITES:
                Path(__file__).with_name("quoted").touch()
                raise next(self._kinds)(self._error)
            return operation(*arguments, **options)

        return call
