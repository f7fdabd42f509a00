"""Every action that a system's codec offers, on heartbeats.

A follower answers each heartbeat once. So one message lost, doubled, held, replayed, delivered again or forged changes
by one how many answers it owes, in its own words on the wire. Not part of ``make test``.
"""

from __future__ import annotations

import contextlib
import sqlite3
import time

import pytest

from raftmon.monitor.raft.codecs.table import all_codecs, codec_of
from raftmon.monitor.raft.database.store import open_store
from raftmon.setup.util.waiting import eventually
from tests.tools.message_effects import on_systems

pytestmark = [pytest.mark.net, pytest.mark.servers]
DELAY_MS = 70  # shorter than any heartbeat interval
HELD_MS = 200  # where messages keep their order
TERMS_AHEAD = 3
FOLLOWS_ANY_TERM = ("nats", "pysyncobj")  # others ignore who asks for votes while they hear from a leader


class Heartbeats:
    """What one leader asks one follower, and what that answers, in the record."""

    def __init__(self, cluster):
        self._path = cluster.inner.folder.path / "messages.sqlite"
        sql = (
            "SELECT grp, source, target FROM messages WHERE kind = 'MsgHeartbeat' AND source IS NOT NULL "
            "AND id > (SELECT MAX(id) FROM messages) - 100 GROUP BY 1, 2, 3 HAVING COUNT(*) > 3 ORDER BY COUNT(*) DESC"
        )
        self.group, self.leader, self.follower = eventually(
            lambda: next(iter(self.rows(sql)), None), "heartbeats", 60.0
        )
        self.back = "MsgHeartbeatResp" if self._of(self.follower, "MsgHeartbeatResp", "COUNT(*)")[0] else "MsgAppResp"
        self.asked = ("MsgHeartbeat",) if self.back == "MsgHeartbeatResp" else ("MsgHeartbeat", "MsgApp")
        self.since = self.newest()["id"]
        self.settle()

    def rows(self, sql, *values):
        with contextlib.suppress(sqlite3.Error), contextlib.closing(open_store(self._path)) as connection:
            return connection.execute(sql, values).fetchall()
        return []

    def _of(self, source, kind, what, more="", *values):
        target = self.leader if source == self.follower else self.follower
        sql = f"SELECT {what} FROM messages WHERE grp = ? AND source = ? AND target = ? AND kind = ? {more}"
        return next(iter(self.rows(sql, self.group, source, target, kind, *values)), (0,))

    def newest(self):
        return self._of(self.leader, "MsgHeartbeat", "*", "ORDER BY id DESC LIMIT 1")

    def _unanswered(self, until):
        span = "AND id > ? AND id < ?", self.since, until
        asked = sum(self._of(self.leader, kind, "COUNT(*)", *span)[0] for kind in self.asked)
        return asked - self._of(self.follower, self.back, "COUNT(*)", *span)[0]

    def _settled(self, right, what):
        """How many answers were owed before each of two heartbeats in a row, once that is right."""
        seen = {}

        def twice():
            row = self.newest()
            seen[row["id"]] = self._unanswered(row["id"])
            last = [*seen.values()][-2:]
            return len(last) == 2 and last[0] == last[1] and right(last[0])

        try:
            eventually(twice, what, 20.0)
        except AssertionError as error:
            raise AssertionError(f"{error}; owed before each heartbeat: {seen}") from None
        return [*seen.values()][-1]

    def change(self, by, what):
        """Wait until the follower owes so many answers more."""
        before = self.owed
        self.owed = self._settled(lambda owed: owed == before + by, f"{what}: {before + by} answers owed")
        print(f"  {what}: {by:+d} ({self.leader} -> {self.follower})")

    def fewer(self, what):
        """Wait until the follower owes fewer answers."""
        before = self.owed
        self.owed = self._settled(lambda owed: owed < before, f"{what}: fewer than {before} answers owed")
        print(f"  {what}: {self.owed - before:+d} ({self.leader} -> {self.follower})")

    def settle(self):
        """Begin to count from what is owed now; what was on its way at first stays in it."""
        self.owed = self._settled(lambda owed: True, "as many answers as heartbeats")

    def refused(self):
        return self._of(self.follower, self.back, "COUNT(*)", "AND reject AND id > ?", self.since)[0]

    def lags_ms(self, word):
        """How long the answers took to messages on which a rule acted."""
        verdict = f"AND verdict LIKE '{word} MsgHeartbeat%' AND id > ?"
        sql = (
            f"SELECT ((SELECT MIN(time_ns) FROM messages a WHERE a.grp = m.grp AND a.source = m.target AND a.kind = ? "
            f"AND a.time_ns > m.time_ns) - time_ns) / 1e6 FROM messages m WHERE source = ? AND target = ? {verdict}"
        )
        return [ms for (ms,) in self.rows(sql, self.back, self.leader, self.follower, self.since) if ms is not None]


@on_systems("etcd", "nats", "pysyncobj", "ovsdb", "hashicorp-raft", "dqlite", "zookeeper")
def test_every_action_is_seen_in_the_followers_answers(cluster, monitor, system):
    codec = codec_of(system, all_codecs(()))
    cluster.leader(60.0)
    beats = Heartbeats(cluster)
    link = f"{beats.leader}->{beats.follower}"
    group = f' group has "{beats.group}"' if beats.group else ""
    where = f"{link} MsgHeartbeat{group}"
    print(f"\n{system}:")

    with monitor.rule(f"{link} MsgSnap accept optional"):  # the link's streams are followed from here on
        beats.change(0, "accept")
        with monitor.rule(f"{where} delay {DELAY_MS}ms"):
            lags = eventually(lambda: (found := beats.lags_ms("delay"))[2:] and found, "three delayed answers", 20.0)
        assert min(lags) >= DELAY_MS
        print(f"  delay: answers after {min(lags):.0f} ms and more")
        beats.change(0, "delay")
        with monitor.rule(f"{where} hold count 1") as rule:
            eventually(monitor.held, "a message held", 20.0)
            if codec.in_order:  # what follows is held back too, so time tells
                time.sleep(HELD_MS / 1000)
            else:
                beats.change(1, "hold")
            monitor.release(rule)
            beats.change(0 if codec.in_order else -1, "release")
            if codec.in_order:
                (lag,) = beats.lags_ms("hold")
                assert lag >= HELD_MS
                print(f"  hold: its answer came after {lag:.0f} ms")
        if "drop" not in codec.refuses:
            with monitor.rule(f"{where} drop count 1"):
                if codec.instead_of:  # in its place the follower refuses something stale
                    eventually(beats.refused, "a refusal", 20.0)
                    print("  drop: refused")
                else:
                    beats.change(1, "drop")
        if "duplicate" not in codec.refuses:
            with monitor.rule(f"{where} duplicate count 1"):
                beats.change(-1, "duplicate")
            monitor.deliver(beats.newest()["id"])
            beats.change(-1, "deliver")
            with monitor.rule(f"{where} replay last 1 when MsgHeartbeat -> {beats.follower} nth 3"):
                beats.fewer("replay")  # each third heartbeat, as long as the rule is in force
            beats.settle()
        if system.startswith("etcd") or "MsgHeartbeat" in codec.forges:
            _forge(beats, monitor, link, system)


def _forge(beats, monitor, link, system):
    last = beats.newest()
    log = f"index {last['log_index']} log_term {last['log_term']}"
    with monitor.rule(f"{link} forge MsgHeartbeat term {last['term']} {log} commit {last['commit_index']}"):
        beats.change(-1, "forge MsgHeartbeat")
    if system.startswith(FOLLOWS_ANY_TERM):
        later, rule = last["term"] + TERMS_AHEAD, f"{link} forge MsgVote term {last['term'] + TERMS_AHEAD} {log}"
    else:
        later, rule = last["term"] + 1, f"{link} forge MsgTimeoutNow term {last['term']} {log}"
    sql = "SELECT kind, term FROM messages WHERE source = ? AND term >= ? AND grp = ? AND id > ? ORDER BY id LIMIT 1"
    values = beats.follower, later, beats.group, last["id"]
    with monitor.rule(rule):
        said = eventually(lambda: beats.rows(sql, *values), f"{beats.follower} in term {later}", 30.0)[0]
    print(f"  {rule}: {beats.follower} says {said['kind']} in term {said['term']}, after {last['term']}")
