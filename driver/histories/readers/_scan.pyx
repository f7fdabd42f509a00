# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""``raftmon.driver.histories.readers.scanning`` compiled: lines of JSON or EDN straight into the columns of ``Events``.

A line is taken only if every part of it is of the plain kind: a map whose names are text, whole numbers below 2**62,
text without escapes, nested values at most DEEPEST deep. Before any other line the scanner stops. Text that comes again
(keys, functions, nodes) is recognised by its bytes in a table, without making a Python object.
"""

import orjson

from raftmon.driver.histories.readers.events import PLAIN_FUNCTIONS, are_micro_operations

from cpython cimport array
from libc.stdint cimport int8_t, int32_t, int64_t, uint64_t, uint8_t
from libc.string cimport memchr, memcmp, memset, strlen

ctypedef const uint8_t *Text

cdef enum:
    JSON_SYNTAX = 0
    SLOTS = 8192  # of a table of texts; a power of two
    DEEPEST = 60  # the readers in Python draw the line exactly (model.MAX_DEPTH)
    MOST_DIGITS = 19  # times of day in nanoseconds have that many
    # what one field of an event is
    F_RARE = 0
    F_TYPE = 1
    F_PROCESS = 2
    F_F = 3
    F_TIME = 4
    F_TIME_NS = 5
    F_INDEX = 6
    F_KEY = 7
    F_VALUE = 8
    F_NODE = 9
    F_HOST = 10
    # shapes of values (events.py)
    NOTHING = 0
    PLAIN = 1
    NESTED = 2
    OF_LISTS = 3

cdef int64_t MISSING = -(<int64_t> 1 << 62) * 2
cdef uint64_t MOST = <uint64_t> 1 << 62
cdef const char *TYPES[4]
TYPES[0], TYPES[1], TYPES[2], TYPES[3] = b"invoke", b"ok", b"fail", b"info"


cdef class _Texts:
    """Texts, by their bytes, to codes that the scanner gives the first time. A slot holds the latest of its hash."""

    cdef uint64_t hashes[SLOTS]
    cdef int32_t sizes[SLOTS]
    cdef int32_t codes[SLOTS]
    cdef list tokens

    def __cinit__(self):
        memset(self.sizes, 255, sizeof(self.sizes))  # -1: a free slot
        self.tokens = [b""] * SLOTS

    cdef int code(self, Scanner scanner, int kind, Text at, Py_ssize_t size) except -1:
        cdef uint64_t hashed = 14695981039346656037U
        cdef Py_ssize_t i
        for i in range(size):
            hashed = (hashed ^ at[i]) * 1099511628211U
        cdef int slot = <int> ((hashed ^ (hashed >> 29)) & (SLOTS - 1))
        cdef bytes token
        if self.hashes[slot] == hashed and self.sizes[slot] == size:
            token = <bytes> self.tokens[slot]
            if memcmp(<const char *> token, at, size) == 0:
                return self.codes[slot]
        token = (<const char *> at)[:size]
        cdef int code = scanner.made(kind, token)
        if size < 1 << 20:
            self.hashes[slot], self.sizes[slot], self.codes[slot] = hashed, <int32_t> size, code
            self.tokens[slot] = token
        return code


cdef inline bint _is_space(uint8_t c) noexcept:
    return c == 32 or c == 9 or c == 13 or c == 10


cdef inline bint _is_edn_space(uint8_t c) noexcept:
    return c == 32 or c == 44 or (9 <= c <= 13) or (28 <= c <= 31)


cdef inline bint _ends_atom(uint8_t c) noexcept:
    return _is_edn_space(c) or c in (40, 41, 91, 93, 123, 125, 34, 59)


cdef class Scanner:
    """What ``ScannerInPython`` says, fast."""

    cdef object events
    cdef list values
    cdef dict rare
    cdef array.array line, time, process, type, f, key, shape, index, place
    cdef Py_ssize_t size, room
    cdef bint edn
    cdef _Texts f_texts, key_texts, name_texts, value_texts
    cdef list names, strings
    cdef dict places, name_codes
    cdef int last_node, last_host, last_place
    cdef list plain_f

    def __init__(self, events, int syntax):
        self.events = events
        self.edn = syntax != JSON_SYNTAX
        self.values, self.rare = events.value, events.rare
        self.line, self.time, self.process, self.type = events.line, events.time, events.process, events.type
        self.f, self.key, self.shape, self.index = events.f, events.key, events.shape, events.index
        self.place = events.place
        self.f_texts, self.key_texts, self.name_texts, self.value_texts = _Texts(), _Texts(), _Texts(), _Texts()
        self.names, self.strings, self.places, self.name_codes = [None], [], {}, {}
        self.last_node = self.last_host = self.last_place = 0
        self.plain_f = []

    # What a text that was not met yet stands for. A token is what stands in the file, quotes and colons included.

    def _scalar(self, bytes token):
        if not self.edn:
            return orjson.loads(token)
        if token[:1] == b'"':
            return token[1 : len(token) - 1].decode()
        if token[:1] == b":":
            return token[1:].decode("ascii")
        return {b"nil": None, b"true": True, b"false": False}[token] if token.isalpha() else int(token)

    cdef int made(self, int kind, bytes token) except -1:
        """The code of a text that a table did not have."""
        cdef object found = self._scalar(token)
        cdef int code
        if kind == F_F:
            code = self.events.f_names.code(found)
            while len(self.plain_f) <= code:
                self.plain_f.append(self.events.f_names.objects[len(self.plain_f)] in PLAIN_FUNCTIONS)
        elif kind == F_KEY:
            code = self.events.keys.code(found)
        elif kind == F_VALUE:
            code = <int> len(self.strings)
            self.strings.append(found)
        else:
            code = self.name_codes.setdefault(found, len(self.names))
            if code == len(self.names):
                self.names.append(found)
        return code

    # The rows.

    def scan(self, bytes data, Py_ssize_t position, int64_t line):
        """Add lines from ``position``. Return where it stopped, and that line's number."""
        return self._events(data, position, line, True)

    def scan_values(self, bytes data, Py_ssize_t position, int64_t line):
        """Add events like ``scan``, but they need not be on separate lines."""
        return self._events(data, position, line, False)

    cdef tuple _events(self, bytes data, Py_ssize_t position, int64_t line, bint by_line):
        cdef Text begin = <Text> <const char *> data
        cdef Text end = begin + len(data)
        cdef Text at = begin + position
        cdef Text stop = end
        cdef Text after
        self.size = self.room = len(self.type)
        try:
            while True:
                while at < end and (_is_edn_space(at[0]) if self.edn else _is_space(at[0]) or (at[0] == 44 and not by_line)):
                    line += at[0] == 10
                    at += 1
                if at == end:
                    line += by_line and position < len(data) and end[-1] != 10  # the last line has ended, too
                    break
                if by_line:
                    stop = <Text> memchr(at, 10, end - at)
                    if stop == NULL:
                        stop = end
                try:
                    after = self._row(at, stop, line)
                except (ValueError, RecursionError):
                    break
                if after != NULL and by_line and self._skip(after, stop) != stop:
                    self.size -= 1  # something follows the event: take its row back
                    self.values.pop()
                    self.rare.pop(self.size, None)
                    break
                if after == NULL:
                    break
                while at < after and not by_line:
                    line += at[0] == 10
                    at += 1
                at = after
        finally:
            self._resize(self.size)
        return at - begin, line

    cdef int _resize(self, Py_ssize_t size) except -1:
        cdef array.array column
        for column in (
            self.line, self.time, self.process, self.type, self.f, self.key, self.shape, self.index, self.place
        ):
            array.resize_smart(column, size)
        self.room = size
        return 0

    cdef inline Text _skip(self, Text at, Text end):
        if self.edn:
            while at < end and _is_edn_space(at[0]):
                at += 1
        else:
            while at < end and _is_space(at[0]):
                at += 1
        return at

    cdef Text _row(self, Text at, Text end, int64_t line) except? NULL:
        """Add the event that begins at ``at``; what is behind it, or NULL where it is not of the plain kind."""
        cdef int64_t parsed[F_HOST + 1]
        cdef bint has_process = False, has_time_ns = False, more = True
        cdef int field, shape = NOTHING
        cdef object value = None, other
        cdef dict rare = None
        cdef Text name
        cdef Text token
        cdef Py_ssize_t name_size
        memset(parsed, 0, sizeof(parsed))
        parsed[F_TYPE] = parsed[F_F] = -1
        parsed[F_TIME] = parsed[F_INDEX] = MISSING
        if self.edn and at[0] == 35:  # '#': a tag, as records are printed with
            token = at + 1
            if token == end or not (65 <= token[0] <= 90 or 97 <= token[0] <= 122):
                return NULL
            while at < end and not _ends_atom(at[0]):
                if at[0] >= 128:
                    return NULL
                at += 1
            if at == end:
                return NULL
        if at[0] != 123:
            return NULL
        at = self._skip(at + 1, end)
        if at < end and at[0] == 125:
            return NULL  # an empty map: an event of no type, which is reported
        while more:
            name = at
            if self.edn:
                if at == end or at[0] != 58:
                    return NULL
                at = self._atom(at, end)
                if at == NULL:
                    return NULL
                name, name_size = name + 1, at - name - 1
            else:
                if at == end or at[0] != 34:
                    return NULL
                at = self._string(at, end)
                if at == NULL:
                    return NULL
                name, name_size = name + 1, at - name - 2
                at = self._skip(at, end)
                if at == end or at[0] != 58:
                    return NULL
                at += 1
            field = _field(name, name_size)
            at = self._skip(at, end)
            if at == end:
                return NULL
            token = at
            if field == F_VALUE:
                value = self._value(&at, end, &shape)
                if at == NULL:
                    return NULL
            elif field == F_RARE:
                other = self._value(&at, end, NULL)
                if at == NULL:
                    return NULL
                if not (self.edn and other is None and name_size == 5 and memcmp(name, b"error", 5) == 0):
                    if rare is None:
                        rare = {}
                    rare[(<const char *> name)[:name_size].decode()] = other
            else:
                at = self._plain(at, end)
                if at == NULL:
                    return NULL
                has_process |= field == F_PROCESS
                has_time_ns |= field == F_TIME_NS
                if field == F_TYPE:
                    parsed[field] = self._kind(token, at - token)
                    if parsed[field] < 0:
                        return NULL
                elif field == F_F:
                    if token[0] != (58 if self.edn else 34):
                        return NULL
                    parsed[field] = self.f_texts.code(self, F_F, token, at - token)
                elif field == F_KEY:
                    parsed[field] = self.key_texts.code(self, F_KEY, token, at - token)
                elif field != F_PROCESS and self._is_nil(token, at - token):
                    parsed[field] = 0 if field in (F_NODE, F_HOST) else MISSING
                elif field in (F_NODE, F_HOST):
                    if token[0] != 34:
                        return NULL
                    parsed[field] = self.name_texts.code(self, F_NODE, token, at - token)
                elif not self._number(token, at - token, &parsed[field]):
                    return NULL
            at = self._skip(at, end)
            if at == end:
                return NULL
            if at[0] == 125:
                more = False
                at += 1
            elif not self.edn:
                if at[0] != 44:
                    return NULL
                at = self._skip(at + 1, end)
        if parsed[F_TYPE] < 0 or parsed[F_F] < 0 or not has_process:
            return NULL
        if shape == OF_LISTS and self.plain_f[parsed[F_F]] and are_micro_operations(value):
            parsed[F_F] = self.made(F_F, b":txn" if self.edn else b'"txn"')
        if parsed[F_NODE] != self.last_node or parsed[F_HOST] != self.last_host:
            self.last_node, self.last_host = <int> parsed[F_NODE], <int> parsed[F_HOST]
            other = self.places.get((self.last_node, self.last_host))
            if other is None:
                other = self.events.places.code((self.names[self.last_node], self.names[self.last_host]))
                self.places[(self.last_node, self.last_host)] = other
            self.last_place = other
        if self.size == self.room:
            self._resize(self.room + max(256, self.room // 8))
        cdef Py_ssize_t row = self.size
        self.values.append(value)
        if rare is not None:
            self.rare[row] = rare
        self.line.data.as_longlongs[row] = line
        self.time.data.as_longlongs[row] = parsed[F_TIME_NS if has_time_ns else F_TIME]
        self.process.data.as_longlongs[row] = parsed[F_PROCESS]
        self.type.data.as_schars[row] = <int8_t> parsed[F_TYPE]
        self.f.data.as_ints[row] = <int32_t> parsed[F_F]
        self.key.data.as_ints[row] = <int32_t> parsed[F_KEY]
        self.shape.data.as_schars[row] = <int8_t> shape
        self.index.data.as_longlongs[row] = parsed[F_INDEX]
        self.place.data.as_ints[row] = self.last_place
        self.size += 1
        return at

    # Tokens. Each returns what is behind it, NULL where it is of another kind.

    cdef Text _string(self, Text at, Text end):
        """Text in quotes without escapes, in one line."""
        at += 1
        while at < end:
            if at[0] == 34:
                return at + 1
            if at[0] == 92 or at[0] < 32:
                return NULL
            at += 1
        return NULL

    cdef Text _atom(self, Text at, Text end):
        """What stands up to the next space or bracket."""
        while at < end and not (_ends_atom(at[0]) if self.edn else (_is_space(at[0]) or at[0] in (44, 58, 93, 125))):
            if at[0] >= 127 or at[0] < 32:
                return NULL
            at += 1
        return at

    cdef Text _plain(self, Text at, Text end):
        """Text, a keyword, a whole number, nil or null, true or false."""
        cdef Text behind
        cdef int64_t number
        if at[0] == 34:
            return self._string(at, end)
        behind = self._atom(at, end)
        if behind == NULL or behind == at:
            return NULL
        if self.edn and at[0] == 58:
            return behind
        if self._is_word(at, behind - at) or self._number(at, behind - at, &number):
            return behind
        return NULL

    cdef bint _is_nil(self, Text at, Py_ssize_t size):
        return size == 3 and memcmp(at, b"nil", 3) == 0 if self.edn else size == 4 and memcmp(at, b"null", 4) == 0

    cdef bint _is_word(self, Text at, Py_ssize_t size):
        if size == 4 and memcmp(at, b"true", 4) == 0 or size == 5 and memcmp(at, b"false", 5) == 0:
            return True
        return self._is_nil(at, size)

    cdef bint _number(self, Text at, Py_ssize_t size, int64_t *number):
        """A whole number as both syntaxes write it; ``number`` is set where it is one."""
        cdef bint negative = size > 0 and at[0] == 45
        cdef uint64_t total = 0
        cdef Py_ssize_t i
        if negative:
            at, size = at + 1, size - 1
        if size < 1 or size > MOST_DIGITS or (at[0] == 48 and (size > 1 or negative)):
            return False
        for i in range(size):
            if not 48 <= at[i] <= 57:
                return False
            total = total * 10 + <uint64_t> (at[i] - 48)
        if total >= MOST:
            return False
        number[0] = -<int64_t> total if negative else <int64_t> total
        return True

    cdef int _kind(self, Text token, Py_ssize_t size):
        """The number of an event's type, -1 for any other word."""
        cdef int kind
        if token[0] != (58 if self.edn else 34):
            return -1
        size -= 1 if self.edn else 2
        for kind in range(4):
            if size == <Py_ssize_t> strlen(TYPES[kind]) and memcmp(token + 1, TYPES[kind], size) == 0:
                return kind
        return -1

    # Values, as Python objects.

    cdef object _value(self, Text *place, Text end, int *shape):
        """The value at ``place``, which moves behind it, to NULL where it is of another kind."""
        cdef Text at = place[0]
        cdef Text behind
        cdef int64_t number
        cdef int found = PLAIN
        cdef object value = None
        if at[0] == 34:
            behind = self._string(at, end)
            if behind != NULL:
                value = self.strings_of(at, behind - at)
        elif at[0] == 91 or at[0] == 123 or (self.edn and (at[0] == 40 or at[0] == 35)):
            if self.edn:
                behind = at
                value = self._edn(&behind, end, 0)
            else:
                behind = self._json_end(at, end)
                if behind != NULL:
                    value = orjson.loads((<const char *> at)[:behind - at])
            found = NESTED
            if behind != NULL and isinstance(value, list) and value and isinstance((<list> value)[0], list):
                found = OF_LISTS
        else:
            behind = self._atom(at, end)
            if behind == NULL or behind == at:
                behind = NULL
            elif self._number(at, behind - at, &number):
                value = number
            elif self._is_nil(at, behind - at):
                found = NOTHING
            elif self.edn:
                if at[0] == 58:
                    value = self.strings_of(at, behind - at)
                elif self._is_word(at, behind - at):
                    value = at[0] == 116
                else:
                    behind = NULL
            else:
                value = orjson.loads((<const char *> at)[:behind - at])
        place[0] = behind
        if shape != NULL:
            shape[0] = found
        return value

    cdef object strings_of(self, Text at, Py_ssize_t size):
        cdef int code
        if size > 256:
            return self._scalar((<const char *> at)[:size])
        if len(self.strings) >= 8 * SLOTS:  # a text that is made twice is two equal objects, no more
            self.strings, self.value_texts = [], _Texts()
        code = self.value_texts.code(self, F_VALUE, at, size)
        return (<list> self.strings)[code]

    cdef Text _json_end(self, Text at, Text end):
        """The end of a list or object, by its brackets: what is inside is for orjson to judge."""
        cdef int depth = 0
        while at < end:
            if at[0] == 34:
                at += 1
                while at < end and at[0] != 34:
                    at += 2 if at[0] == 92 else 1
                if at >= end:
                    return NULL
            elif at[0] == 91 or at[0] == 123:
                depth += 1
                if depth > DEEPEST:
                    return NULL
            elif at[0] == 93 or at[0] == 125:
                depth -= 1
                if depth == 0:
                    return at + 1
            at += 1
        return NULL

    cdef object _edn(self, Text *place, Text end, int depth):
        """An EDN value as ``edn.forms`` makes it: sets and lists are lists, keywords text."""
        cdef Text at = place[0]
        cdef uint8_t close
        cdef list items
        cdef bint is_map = False
        cdef int shape
        if at[0] == 35:
            at += 1
            if at == end or at[0] != 123:
                place[0] = NULL
                return None
            close = 125
        elif at[0] == 123:
            close, is_map = 125, True
        elif at[0] == 40:
            close = 41
        elif at[0] == 91:
            close = 93
        else:
            return self._value(place, end, &shape)
        place[0] = NULL
        if depth > DEEPEST:
            return None
        items = []
        at = self._skip(at + 1, end)
        while at < end and at[0] != close:
            items.append(self._edn(&at, end, depth + 1))
            if at == NULL:
                return None
            at = self._skip(at, end)
        if at >= end or (is_map and len(items) % 2):
            return None
        place[0] = at + 1
        if not is_map:
            return items
        return {
            (name if isinstance(name, str) else repr(name)): value
            for name, value in zip(items[::2], items[1::2])
        }


cdef int _field(Text name, Py_ssize_t size) noexcept:
    """Which field of an event a name stands for."""
    if size == 1:
        return F_F if name[0] == 102 else F_RARE
    if size == 3:
        return F_KEY if memcmp(name, b"key", 3) == 0 else F_RARE
    if size == 4:
        if memcmp(name, b"type", 4) == 0:
            return F_TYPE
        if memcmp(name, b"time", 4) == 0:
            return F_TIME
        if memcmp(name, b"node", 4) == 0:
            return F_NODE
        return F_HOST if memcmp(name, b"host", 4) == 0 else F_RARE
    if size == 5:
        if memcmp(name, b"value", 5) == 0:
            return F_VALUE
        return F_INDEX if memcmp(name, b"index", 5) == 0 else F_RARE
    if size == 7:
        if memcmp(name, b"process", 7) == 0:
            return F_PROCESS
        return F_TIME_NS if memcmp(name, b"time_ns", 7) == 0 else F_RARE
    return F_RARE
