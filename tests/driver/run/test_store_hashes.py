"""Asking the nodes what they hold, with a cluster of three dictionaries."""

import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftmon.driver.analysis.verdict.stores import check_stores
from raftmon.driver.checkers.base import Valid
from raftmon.driver.run import final_reads
from raftmon.driver.run.final_reads import ask_stores
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.setup.util.byte_texts import parse_bytes, spell_bytes


class Stores:
    """An adapter of which only the stores count: node -> (applied index, revision, keys)."""

    def __init__(self, stores):
        self.stores = stores

    def hash_at(self, node, revision, timeout_s):
        _, newest, keys = self.stores[node.name]
        if revision > newest:
            raise ValueError("a future revision")
        return hash(frozenset((key, value[1]) for key, value in keys.items())), revision or newest

    def applied_index(self, node, timeout_s):
        return self.stores[node.name][0]

    def contents(self, node, limit, timeout_s, after=""):
        held = self.stores[node.name][2]
        return {key: held[key] for key in sorted(held) if key > after}


class Unhashed:
    """The same without hashes of its own: what nodes hold is asked for page by page."""

    applied_index = Stores.applied_index

    def __init__(self, stores):
        self.stores, self.pages = stores, []

    def contents(self, node, limit, timeout_s, after=""):
        self.pages.append((node.name, after))
        held = self.stores[node.name][2]
        return {key: held[key] for key in sorted(key for key in held if key > after)[:limit]}


@pytest.fixture
def judged(tmp_path, monkeypatch):
    monkeypatch.setattr(final_reads, "_CATCH_UP_S", 0.01)

    def judge(stores, system=Stores, options=None, added=(), paused=()):
        """The members that were ``added`` have no store, so they never respond."""
        nodes = [SimpleNamespace(name=name) for name in stores]
        voters = [*nodes, *(SimpleNamespace(name=name) for name in added)]
        folder = RunFolder(Path(tempfile.mkdtemp(dir=tmp_path)))
        folder.save("config.json", {"config": {"options": options or {}}, "nodes": dict.fromkeys(stores, ("", ""))})
        hosts = {"topology": SimpleNamespace(nodes=nodes), "list_voters": lambda: voters}
        hosts |= {"alive": lambda: [*stores, *added], "stopped": lambda name: name in paused}
        ask_stores(SimpleNamespace(adapter=system(stores), folder=folder, **hosts), 1.0)
        return check_stores(Recording(folder))[0]

    return judge


GOOD = {"k": [5, "v"], "l": [9, "w"]}


def test_equal_stores_agree(judged):
    assert judged(dict.fromkeys(("n1", "n2", "n3"), (40, 9, GOOD))).valid is Valid.YES


def test_a_write_that_arrives_between_the_queries_is_no_difference(judged):
    class LateWrite(Stores):
        def hash_at(self, node, revision, timeout_s):
            response = super().hash_at(node, revision, timeout_s)
            self.stores = dict.fromkeys(self.stores, (41, 10, GOOD))
            return response

    assert judged(dict.fromkeys(("n1", "n2", "n3"), (40, 9, GOOD)), LateWrite).valid is Valid.YES


@pytest.mark.parametrize(("compactions", "valid"), [*((count, Valid.YES) for count in range(9)), (None, Valid.UNKNOWN)])
def test_a_compaction_between_the_queries_is_no_difference(judged, compactions, valid):
    class Compacting(Stores):
        """Each query is followed by a compaction, which changes all hashes, until there were so many."""

        compacted = 0

        def hash_at(self, node, revision, timeout_s):
            digest, revision = super().hash_at(node, revision, timeout_s)
            response = digest + self.compacted, revision
            self.compacted += self.compacted != compactions
            return response

    assert judged(dict.fromkeys(("n1", "n2", "n3"), (40, 9, GOOD)), Compacting).valid is valid


def test_a_lost_change_at_the_same_applied_index_is_invalid_with_the_key(judged):
    """etcd issue 13766: after a crash a node's store lacks what its log says it applied."""
    result = judged({"n1": (40, 8, {"k": [5, "v"]}), "n2": (40, 9, GOOD), "n3": (40, 9, GOOD)})
    assert result.valid is Valid.NO
    assert "l is missing on n1 and 'w' (revision 9) on n2" in result.sentence


def test_other_values_at_one_revision_are_invalid_with_the_key(judged):
    result = judged({"n1": (40, 9, GOOD), "n2": (40, 9, GOOD | {"k": [5, "x"]}), "n3": (40, 9, GOOD)})
    assert result.valid is Valid.NO
    assert "k is 'v' (revision 5) on n1 and 'x' (revision 5) on n2" in result.sentence


def test_a_node_that_is_still_applying_is_behind_and_nobody_is_blamed(judged):
    result = judged({"n1": (39, 8, {"k": [5, "v"]}), "n2": (40, 9, GOOD), "n3": (40, 9, GOOD)})
    assert result.valid is Valid.UNKNOWN
    assert "n1 had not caught up" in result.sentence


BIG = {f"k{number:03}": [0, number] for number in range(100)}
PLANTED = {
    "lost": lambda held: held.pop("k050"),
    "invented": lambda held: held.update(k0505=[0, 7]),
    "changed": lambda held: held.update(k050=[0, -1]),
    "swapped": lambda held: held.update(k050=[0, 51], k051=[0, 50]),
    "lost at the end": lambda held: held.pop("k099"),
    "everything": lambda held: held.clear(),
}


@pytest.mark.parametrize("name", PLANTED)
def test_a_system_without_hashes_is_compared_key_by_key_and_the_first_difference_named(judged, monkeypatch, name):
    monkeypatch.setattr(final_reads, "_PAGE_KEYS", 7)
    good = dict.fromkeys(("n1", "n3"), (40, 0, BIG))
    assert judged({**good, "n2": (40, 0, dict(BIG))}, Unhashed).valid is Valid.YES
    held = dict(BIG)
    PLANTED[name](held)
    result = judged({"n1": (40, 0, BIG), "n2": (40, 0, held), "n3": (40, 0, BIG)}, Unhashed)
    assert result.valid is Valid.NO
    first = min(key for key in {*BIG, *held} if BIG.get(key) != held.get(key))
    assert f"first keys that differ: {first} is " in result.sentence


def test_a_node_without_hashes_that_is_still_applying_is_behind(judged):
    result = judged({"n1": (39, 0, {}), "n2": (40, 0, BIG), "n3": (40, 0, BIG)}, Unhashed)
    assert result.valid is Valid.UNKNOWN


def test_a_large_store_is_told_in_pages(monkeypatch):
    monkeypatch.setattr(final_reads, "_PAGE_KEYS", 40)
    system = Unhashed({"n1": (40, 0, BIG)})
    assert dict(final_reads.stored(system, SimpleNamespace(name="n1"), 1.0)) == BIG
    assert system.pages == [("n1", ""), ("n1", "k039"), ("n1", "k079")]


@pytest.mark.parametrize("backup", [None, "mine.db"])
def test_the_differing_keys_of_a_backup_stay_with_the_nodes_data(judged, tmp_path, backup):
    stores = {node: (40, 9, {"MARKER": [5, f"MARKER of {node}"]}) for node in ("n1", "n2")}
    result = judged(stores, options={"backup": backup})
    assert "(revision 5) on n1" in result.sentence
    assert ("MARKER" in repr(result)) == (backup is None)
    marked = [path.name for path in tmp_path.rglob("*.json*") if "MARKER" in path.read_text()]
    assert marked == ["differing-keys.json" if backup else "stores.jsonl"]


def test_binary_keys_are_paged_and_compared_by_their_bytes(judged, monkeypatch):
    class Binary(Unhashed):
        def contents(self, node, limit, timeout_s, after=""):
            keys = sorted(key for key in self.stores[node.name][2] if key > parse_bytes(after))
            return {spell_bytes(key): [5, "v"] for key in keys[:limit]}

    monkeypatch.setattr(final_reads, "_PAGE_KEYS", 2)
    common = [b"\\\xff", rb"\xfe", b"z", "ü".encode(), b"\xff"]
    assert [parse_bytes(spell_bytes(key)) for key in common] == common
    result = judged({"n1": (40, 9, [*common, b"\xfe"]), "n2": (40, 9, common)}, Binary)
    assert result.details["stores"]["n2"]["keys"] == {r"\xfe": None}


def test_an_added_member_must_respond_unless_a_test_has_halted_it(judged):
    class Deaf(Stores):
        def applied_index(self, node, timeout_s):
            return None if node.name == "n4" else super().applied_index(node, timeout_s)

    stores = dict.fromkeys(("n1", "n2", "n3"), (40, 9, GOOD))
    assert "n4 never reported its hash" in judged(stores, Deaf, added=["n4"]).sentence
    assert judged(stores, Deaf, added=["n4"], paused=["n4"]).valid is Valid.YES
