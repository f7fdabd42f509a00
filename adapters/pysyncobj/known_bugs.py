"""The known bugs of PySyncObj that runs and searches recognize."""

from raftmon.driver.analysis.anomalies.known_bugs import (
    CLIENT_CHECKERS,
    RAFT_CHECKERS,
    KnownBug,
    Precondition,
    Signature,
)

KNOWN_BUGS = (
    KnownBug(
        "https://github.com/bakwc/PySyncObj/issues/110",
        name="pysyncobj-figure8",
        title="a leader commits entries of an earlier term by counting replicas",
        since="0.3",
        fixed_in=("0.3.12",),
        fixed_source="https://github.com/bakwc/PySyncObj/pull/170",
        signature=Signature(RAFT_CHECKERS, ("commit_own_term",)),
    ),
    KnownBug(
        "https://github.com/bakwc/PySyncObj/issues/84",
        name="pysyncobj-term",
        title="the term is forgotten after a restart",
        since="0.3",
        fixed_in=("0.3.16",),
        fixed_source="https://pypi.org/project/pysyncobj/0.3.16/",
        signature=Signature(RAFT_CHECKERS, ("term_remembered",)),
    ),
    KnownBug(
        "https://github.com/bakwc/PySyncObj/issues/84",
        name="pysyncobj-vote",
        title="term and vote are forgotten after a restart",
        since="0.3",
        fixed_in=("0.3.16",),
        fixed_source="https://pypi.org/project/pysyncobj/0.3.16/",
        signature=Signature(RAFT_CHECKERS, ("election_safety", "one_vote")),
    ),
    KnownBug(
        "https://github.com/bakwc/PySyncObj/issues/84",
        name="pysyncobj-journal",
        title="acknowledged writes are lost in a power cut",
        since="0.3",
        newest_affected="0.3.17",
        after=[Precondition.POWER_CUT],
        signature=Signature(CLIENT_CHECKERS),
    ),
    KnownBug(
        "",
        name="pysyncobj-repair",
        title="a deposed leader's log is not repaired until the next snapshot",
        since="0.3.15",  # the oldest release on which the scenario could be set up
        newest_affected="0.3.17",
        symptoms=["no repair"],
    ),
)
