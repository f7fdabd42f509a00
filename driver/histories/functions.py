"""Defines the vocabulary of histories: what each function does, its arguments, and the meaning of its results."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import NamedTuple

_TABLE = """
read                read      0  value     readbalance getbalance balance | load find lookup retrieve select fetch
get                 read      0  value     getdata hget
r                   read      0  value
write               write     1  previous  | store save upsert
put                 write     1  previous
set                 write     1  previous  setdata hset
w                   write     1  previous
cas                 swap      2  changed   compareandswap compareandset compareandexchange cmpxchg
compare-and-set     swap      2  changed
delete              delete    0  found     hdel
del                 delete    0  found
remove              remove    1  found     srem
exists              exists    0  found     exist containskey haskey hexists
contains            contains  1  found     contain includes has ismember sismember
add                 add       1  found     sadd
append              append    1  text
inc                 raise     1  number    credit deposit
incr                raise     1  number    incrby
increment           raise     1  number
dec                 lower     1  number    debit withdraw
decr                lower     1  number    decrby
decrement           lower     1  number
add-and-get         count     1  number    addandget
increment-and-get   count     1  number    incrementandget
decrement-and-get   count     1  number    decrementandget
fetch-and-add       fetch-add 1  number    fetchadd getandadd getandincrement fetchandincrement
get-and-set         replace   1  previous  getset getandput swap exchange xchg
get-and-delete      take-out  0  previous  getdel getandremove
put-if-absent       create    1  changed   setifabsent setnx writeifabsent insertifabsent createifabsent
compare-and-delete  withdraw  1  changed   compareandremove deleteifequal deleteif removeif
enqueue             enqueue   1  changed   enq
dequeue             dequeue   0  value     deq
push                push      1  changed
pop                 pop       0  value
poll                pop       0  value
take                pop       0  value
extract-max         pop       0  value
insert              insert    1  changed
drain               drain     0  value
acquire             lock      0  changed   tryacquire
lock                lock      0  changed   trylock
release             unlock    0  changed
unlock              unlock    0  changed
transfer            transfer  1  changed
txn                 txn       1  value
"""
"""Name, effect, number of arguments besides a key, meaning of the result, other names.

Names after a bar are only used for records whose fields have their own names, since a ``store`` may belong to a node.
"""


class Function(NamedTuple):
    """What a function does, how many arguments it takes besides a key, and the meaning of its result."""

    does: str
    takes: int
    answers: str


_ROWS = [row.split(None, 4) for row in _TABLE.strip().splitlines()]
VOCABULARY = {name: Function(does, int(takes), answers) for name, does, takes, answers, *_ in _ROWS}
_OTHER_NAMES = {name.replace("-", ""): name for name in VOCABULARY if "-" in name and name != "compare-and-set"}
_OTHER_NAMES |= {other: row[0] for row in _ROWS for other in "".join(row[4:]).partition("|")[0].split()}
_LOOSE_NAMES = {other: row[0] for row in _ROWS for other in "".join(row[4:]).partition("|")[2].split()}


def words(text: str) -> frozenset[str]:
    """Return the words of ``text``."""
    return frozenset(text.split())


def functions_with_effect(*deeds: str) -> frozenset[str]:
    """Return the names of the functions with one of these effects."""
    return frozenset(name for name, function in VOCABULARY.items() if function.does in deeds)


READS = functions_with_effect("read")
"""Functions that return a register's value."""
READING = READS | {"dequeue"}
"""Functions that are called without a value and return one."""
TAKING = READS | functions_with_effect("dequeue", "pop")
"""Functions that may return that there is nothing."""
WRITES = functions_with_effect("write")
SWAPPING = functions_with_effect("swap")
REMOVALS = functions_with_effect("delete", "remove")
AND_GET = "-and-get"
"""Suffix of functions that change a counter and return ``[difference, value]``."""
COUNTING = dict.fromkeys(functions_with_effect("raise"), 1) | dict.fromkeys(functions_with_effect("lower"), -1)
"""Functions that change a counter, with the sign of the change. They return its old or new value."""
FILLED_IN = WRITES | SWAPPING | {"append", "add", "remove", "enqueue"}
"""Functions whose value is in the invocation, or else in the completion."""
MUTATING = FILLED_IN | functions_with_effect("delete") | COUNTING.keys()
"""Functions whose value is in the invocation. For all others the value of the completion counts.

(A delete may return the deleted value, and a counter its new one.)
"""

STORING = FILLED_IN - {"remove"} | COUNTING.keys() | words("txn transact transfer send create update grant attach")
"""Functions that need room for new data. A full database may still delete."""

_QUEUE_FUNCTION_PAIRS = (
    "put take", "offer poll", "offer take", "send receive", "send recv", "produce consume", "publish consume",
    "publish receive", "publish deliver", "publish next-message", "lpush rpop", "rpush lpop",
)  # fmt: skip
"""Names of the two functions of a queue, in histories without reads."""
_NAMESPACE = re.compile(r".*[/.:]")


def function_named(name: str, *, loosely: bool = True) -> str:
    """Return the usual name of a function: ``cas`` for ``CompareAndSwap``. Others are unchanged.

    ``loosely`` also accepts ambiguous synonyms, such as ``store`` for ``write``.
    """
    name = name.strip().removeprefix(":")  # a keyword of Clojure's
    lower = name.lower()
    plain = re.sub(r"[\s_-]+", "", name).lower()
    if lower in VOCABULARY:
        return lower
    if plain in _OTHER_NAMES:
        return _OTHER_NAMES[plain]
    return _LOOSE_NAMES.get(plain, name) if loosely else name


def normalize_functions(names: Sequence[str]) -> list[str]:
    """Return the usual names of a history's functions, without a common prefix (``:register/read``)."""
    matches = [_NAMESPACE.match(name) for name in names]
    prefixes = {match[0] for match in matches if match}
    if all(matches) and len(prefixes) == 1:
        unprefixed = [function_named(_NAMESPACE.sub("", name), loosely=False) for name in names]
        if all(name in VOCABULARY for name in unprefixed):
            names = unprefixed

    return _rename_queue_functions([function_named(name, loosely=False) for name in names])


def _rename_queue_functions(names: list[str]) -> list[str]:
    """Rename a pair such as ``put`` and ``take`` to ``enqueue`` and ``dequeue``, unless the history has reads."""
    present = {name.lower() for name in names}
    if READS & present:
        return names

    for pair in _QUEUE_FUNCTION_PAIRS:
        producing, consuming = pair.split()
        if producing in present and consuming in present:
            queue_names = {producing: "enqueue", consuming: "dequeue"}
            return [queue_names.get(name.lower(), name) for name in names]
    return names
